//! Compares the password of an HTTP Basic login with those of the PLAIN and SCRAM users of this node's Kafka listeners.

use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use ottla_security::sasl::plain::message;
use ottla_security::sasl::{Mechanism, SaslSettings};
use ottla_security::{CredentialSnapshot, NodeSecurity};
use subtle::ConstantTimeEq;

use super::guesses::{Guesses, Seal};

/// Bytes of an Authorization header with a password.
const HEADER_BYTES_MAX: usize = 2_048;

/// `Basic base64(user:password)`.
pub(super) fn basic(header: &str) -> Option<(String, String)> {
    let (scheme, encoded) = header.split_once(' ')?;
    if header.len() > HEADER_BYTES_MAX || !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let text = String::from_utf8(BASE64.decode(encoded.trim()).ok()?).ok()?;
    let (user, password) = text.split_once(':')?;
    (!user.is_empty() && !password.is_empty()).then(|| (user.to_owned(), password.to_owned()))
}

/// How long a login with a password lasts on a listener. HTTP names no mechanism, so the strictest one counts. `None`: for ever.
pub(super) fn lifetime_ms(sasl: &SaslSettings) -> Option<i64> {
    let with_passwords = sasl.mechanisms.iter().filter(|(mechanism, _)| *mechanism != Mechanism::OauthBearer);
    with_passwords.map(|(_, reauth_ms)| *reauth_ms).filter(|reauth_ms| *reauth_ms > 0).min()
}

/// Stands for a login and everything that [`is_right`] compares it with, so that it changes when the answer could.
pub(super) fn seal(guesses: &Guesses, security: &NodeSecurity, user: &str, password: &str) -> Option<Seal> {
    let snapshot = security.credentials.current();
    let mut parts =
        vec![Bytes::copy_from_slice(user.as_bytes()), Bytes::copy_from_slice(password.as_bytes())];
    for sasl in security.listeners().iter().filter_map(|listener| listener.sasl()) {
        for (mechanism, _) in &sasl.mechanisms {
            parts.push(Bytes::from_static(mechanism.name().as_bytes()));
            parts.push(match mechanism.scram() {
                Some(hash) => snapshot.user(user, hash).map(|known| known.stored_key).unwrap_or_default(),
                None if *mechanism == Mechanism::Plain => {
                    let is_right = sasl.plain.authenticate(&message(user, password)).is_ok();
                    Bytes::from_static(if is_right { b"right" } else { b"wrong" })
                }
                None => Bytes::new(),
            });
        }
    }
    guesses.seal(parts.iter().map(|part| &**part))
}

/// Whether a listener would take this user with this password.
pub(super) fn is_right(security: &NodeSecurity, user: &str, password: &str) -> bool {
    let snapshot = security.credentials.current();
    let mut is_right = false;
    let mut hashes = Vec::new();
    for sasl in security.listeners().iter().filter_map(|listener| listener.sasl()) {
        for (mechanism, _) in &sasl.mechanisms {
            match mechanism.scram() {
                Some(hash) if !hashes.contains(&hash) => {
                    hashes.push(hash);
                    is_right |= scram(&snapshot, hash, user, password);
                }
                None if *mechanism == Mechanism::Plain => {
                    is_right |= sasl.plain.authenticate(&message(user, password)).is_ok();
                }
                _ => {}
            }
        }
    }
    is_right
}

/// A user who is not there takes as long as one who is.
fn scram(
    snapshot: &CredentialSnapshot,
    hash: ottla_security::sasl::scram::ScramMechanism,
    user: &str,
    password: &str,
) -> bool {
    let found = snapshot.user(user, hash);
    let is_there = found.is_some();
    let known = found.unwrap_or_else(|| snapshot.decoy(user, hash));
    let Some(iterations) = NonZeroU32::new(known.iterations) else { return false };
    let given = hash.credential(password.as_bytes(), known.salt.clone(), iterations);
    bool::from(given.stored_key.ct_eq(&known.stored_key)) && is_there
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn only_basic_logins_with_user_and_password_are_read() {
        let header = |text: &str| basic(&format!("Basic {}", BASE64.encode(text)));
        assert_eq!(header("alice:se:cret"), Some(("alice".to_owned(), "se:cret".to_owned())));
        for wrong in ["alice", ":x", "alice:", ""] {
            assert_eq!(header(wrong), None, "{wrong}");
        }
        for wrong in ["", "Basic", "Basic !!!", "Bearer YTpi", "Basic /w=="] {
            assert_eq!(basic(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_scram_password_is_checked_by_its_stored_key() {
        use ottla_security::sasl::scram::ScramMechanism::{Sha256, Sha512};
        let iterations = NonZeroU32::new(4096).unwrap();
        let known = Sha512.credential(b"secret", bytes::Bytes::from_static(b"salt"), iterations);
        let users = std::collections::HashMap::from([(("alice".to_owned(), Sha512), known)]);
        let snapshot = CredentialSnapshot { scram: Arc::new(users), ..Default::default() };
        assert!(scram(&snapshot, Sha512, "alice", "secret"));
        assert!(!scram(&snapshot, Sha512, "alice", "Secret"));
        assert!(!scram(&snapshot, Sha256, "alice", "secret"));
        assert!(!scram(&snapshot, Sha512, "bob", "secret"));
    }
}
