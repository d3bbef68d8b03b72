//! The credentials that SASL checks besides the property file: SCRAM credentials and delegation tokens from the metadata.
//!
//! They are a snapshot that is replaced as a whole. When the metadata changes, the next handshake uses the new one.

use std::collections::HashMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::num::NonZeroU32;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use bytes::Bytes;
use ottla_link::log_limit::LogLimit;
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};

use super::principal::Principal;
use super::sasl::scram::{ITERATIONS_MIN, ScramCredential, ScramMechanism};

/// Bytes of the salt of a token's credential.
const SALT_BYTES: usize = 24;
/// Kafka's tools write a random number of 130 bits in base 36 as the salt.
const BASE_36: &[u8] = b"0123456789abcdefghijklmnopqrstuvwxyz";
/// Digits of the largest of these numbers. If one has as many, the first is a 1.
const KAFKA_SALT_DIGITS_MAX: usize = 26;
/// Real users of a mechanism that invented ones are like.
const MODELS_MAX: usize = 32;

/// A delegation token, as authentication needs it.
pub struct TokenCredential {
    /// Whose rights it carries.
    pub owner: Principal,
    /// Milliseconds since 1970 after which it is no longer taken.
    pub expires_at_ms: i64,
    /// The token's HMAC in base64: the password.
    password: String,
    derived: [OnceLock<ScramCredential>; 2],
}

impl TokenCredential {
    /// `password` is the token's HMAC in base64.
    pub fn new(owner: Principal, expires_at_ms: i64, password: impl Into<String>) -> Self {
        Self { owner, expires_at_ms, password: password.into(), derived: Default::default() }
    }

    /// The credential of a mechanism; made at the first use, some milliseconds of work.
    fn credential(&self, mechanism: ScramMechanism) -> ScramCredential {
        let at = match mechanism {
            ScramMechanism::Sha256 => 0,
            ScramMechanism::Sha512 => 1,
        };
        let make = || {
            let mut salt = [0; SALT_BYTES];
            // A salt that is not random is no fault here: the password is a random key.
            if SystemRandom::new().fill(&mut salt).is_err() {
                static FAILED: LogLimit = LogLimit::of_troubles();
                if let Some(left_out) = FAILED.line(&()) {
                    tracing::warn!(left_out, "cannot get random bytes for the salt of a token");
                }
            }
            let iterations = NonZeroU32::new(ITERATIONS_MIN).unwrap_or(NonZeroU32::MIN);
            mechanism.credential(self.password.as_bytes(), Bytes::copy_from_slice(&salt), iterations)
        };
        self.derived[at].get_or_init(make).clone()
    }
}

impl fmt::Debug for TokenCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenCredential").field("owner", &self.owner).finish_non_exhaustive()
    }
}

/// All credentials at one moment.
#[derive(Debug, Default)]
pub struct CredentialSnapshot {
    /// SCRAM credentials by user and mechanism.
    pub scram: Arc<HashMap<(String, ScramMechanism), ScramCredential>>,
    /// Delegation tokens by id. If a token stays the same, keep the same `Arc`, because it caches derived keys.
    pub tokens: Arc<HashMap<String, Arc<TokenCredential>>>,
    /// Made of `scram`: begin with an empty one whenever that changes.
    pub decoys: Decoys,
}

/// What invented credentials are made of. Worked out when a snapshot is published, so that the answer to a user who does not exist
/// takes no longer than any other, however many users there are.
#[derive(Debug, Clone, Default)]
pub struct Decoys(OnceLock<Arc<[Models; 2]>>);

/// What the invented credentials of a mechanism are made of.
#[derive(Debug)]
struct Models {
    key: hmac::Key,
    /// Name, salt and iterations of some real users.
    users: Vec<(String, Bytes, u32)>,
}

impl Models {
    fn new(users: &HashMap<(String, ScramMechanism), ScramCredential>, mechanism: ScramMechanism) -> Self {
        let mut known: Vec<_> = users
            .iter()
            .filter(|((_, of), _)| *of == mechanism)
            .map(|((name, _), known)| (name, known))
            .collect();
        // Made of a secret that all nodes have and that stays, where there is one.
        let first = known.iter().min_by_key(|(name, _)| *name).map(|(_, known)| &known.server_key);
        let key = hmac::Key::new(hmac::HMAC_SHA256, first.unwrap_or_else(|| own_key()));
        // All nodes choose the same, and most of them stay when users come and go.
        if known.len() > MODELS_MAX {
            known.select_nth_unstable_by_key(MODELS_MAX, |(name, _)| (distance("", name), *name));
            known.truncate(MODELS_MAX);
        }
        let model =
            |(name, known): (&String, &ScramCredential)| (name.clone(), known.salt.clone(), known.iterations);
        Self { key, users: known.into_iter().map(model).collect() }
    }
}

/// How far two names are apart: a number that is the same on all nodes and otherwise means nothing.
fn distance(one: &str, other: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    (one, other).hash(&mut hasher);
    hasher.finish()
}

impl CredentialSnapshot {
    fn models(&self, mechanism: ScramMechanism) -> &Models {
        let make = || {
            Arc::new(
                [ScramMechanism::Sha256, ScramMechanism::Sha512].map(|one| Models::new(&self.scram, one)),
            )
        };
        let [sha256, sha512] = &**self.decoys.0.get_or_init(make);
        match mechanism {
            ScramMechanism::Sha256 => sha256,
            ScramMechanism::Sha512 => sha512,
        }
    }

    /// The credential of a user.
    pub fn user(&self, user: &str, mechanism: ScramMechanism) -> Option<ScramCredential> {
        self.scram.get(&(user.to_owned(), mechanism)).cloned()
    }

    /// Invented credentials for a user who does not exist. They look like real ones and are always the same, so that nobody can
    /// find out which users exist. No password matches them.
    pub fn decoy(&self, user: &str, mechanism: ScramMechanism) -> ScramCredential {
        let Models { key, users } = self.models(mechanism);
        let drawn = |what: &str| hmac::sign(key, format!("{what} {user}").as_bytes());
        // Tools make salts of different kinds. Each invented user is like one real user, and stays so when most others come and go.
        let like = users.iter().min_by_key(|(other, _, _)| distance(user, other));
        let like = like.map(|(_, salt, iterations)| (salt, *iterations));
        let (one, two) = (drawn("one"), drawn("two"));
        let mut salt: Vec<u8> = one.as_ref().iter().chain(two.as_ref()).copied().collect();
        salt.truncate(like.map_or(SALT_BYTES, |(known, _)| known.len()));
        if like.is_some_and(|(known, _)| known.iter().all(|byte| BASE_36.contains(byte))) {
            for byte in &mut salt {
                *byte = BASE_36[usize::from(*byte) % BASE_36.len()];
            }
            if salt.len() == KAFKA_SALT_DIGITS_MAX {
                salt[0] = b'1';
            }
        }
        ScramCredential {
            salt: salt.into(),
            iterations: like.map_or(ITERATIONS_MIN, |(_, iterations)| iterations),
            stored_key: Bytes::copy_from_slice(drawn("stored").as_ref()),
            server_key: Bytes::copy_from_slice(drawn("server").as_ref()),
        }
    }

    /// The credential of a token that has not expired, whose it is, and until when it is good.
    pub fn token(
        &self,
        id: &str,
        mechanism: ScramMechanism,
        now_ms: i64,
    ) -> Option<(ScramCredential, Principal, i64)> {
        let token = self.tokens.get(id).filter(|token| token.expires_at_ms > now_ms)?;
        let owner = Principal { by_token: true, ..token.owner.clone() };
        Some((token.credential(mechanism), owner, token.expires_at_ms))
    }
}

/// A secret of this process, for as long as there is no user at all.
fn own_key() -> &'static Bytes {
    static KEY: OnceLock<Bytes> = OnceLock::new();
    KEY.get_or_init(|| {
        let mut key = [0; SALT_BYTES];
        if SystemRandom::new().fill(&mut key).is_err() {
            tracing::warn!("cannot get random bytes for the salts of unknown users");
        }
        Bytes::copy_from_slice(&key)
    })
}

/// The credentials as they are now. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Credentials(Arc<ArcSwap<CredentialSnapshot>>);

impl Credentials {
    /// The snapshot to check one authentication against.
    pub fn current(&self) -> Arc<CredentialSnapshot> {
        self.0.load_full()
    }

    /// Publishes what the metadata now says.
    pub fn publish(&self, snapshot: CredentialSnapshot) {
        snapshot.models(ScramMechanism::Sha256);
        self.0.store(Arc::new(snapshot));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn an_expired_token_is_no_credential() {
        let token = Arc::new(TokenCredential::new(Principal::user("alice"), 1_000, "aG1hYw=="));
        let tokens = Arc::new(HashMap::from([("id".to_owned(), token)]));
        let snapshot = CredentialSnapshot { tokens, ..Default::default() };
        let (_, owner, expires) = snapshot.token("id", ScramMechanism::Sha256, 999).unwrap();
        assert!(owner.by_token && &*owner.name == "alice" && expires == 1_000);
        assert!(snapshot.token("id", ScramMechanism::Sha256, 1_000).is_none());
        assert!(snapshot.token("other", ScramMechanism::Sha256, 0).is_none());
    }

    #[test]
    fn a_user_who_is_not_there_looks_like_one_who_is() {
        let mechanism = ScramMechanism::Sha256;
        let iterations = NonZeroU32::new(8192).unwrap();
        let known = mechanism.credential(b"secret", Bytes::from_static(b"twelve bytes"), iterations);
        let scram = Arc::new(HashMap::from([(("alice".to_owned(), mechanism), known)]));
        let snapshot = CredentialSnapshot { scram, ..Default::default() };
        let (one, again) = (snapshot.decoy("bob", mechanism), snapshot.decoy("bob", mechanism));
        assert!(one == again && one.salt != snapshot.decoy("carol", mechanism).salt);
        assert_eq!((one.iterations, one.salt.len()), (8192, 12));
        let none = CredentialSnapshot::default().decoy("bob", mechanism);
        assert_eq!((none.iterations, none.salt.len()), (ITERATIONS_MIN, SALT_BYTES));
    }

    #[test]
    fn the_salts_of_users_who_are_not_there_are_as_different_as_real_ones() {
        let mechanism = ScramMechanism::Sha512;
        let iterations = NonZeroU32::new(4096).unwrap();
        let salts: [&[u8]; 3] = [b"1w0slz3dfnnq1jcx0uu5o3ahmn", b"9wsm1rzs4kzsn6u3uwpuqrgbu", &[200; 20]];
        let users = salts.iter().enumerate().map(|(at, salt)| {
            let credential = mechanism.credential(b"secret", Bytes::copy_from_slice(salt), iterations);
            ((format!("user-{at}"), mechanism), credential)
        });
        let snapshot = CredentialSnapshot { scram: Arc::new(users.collect()), ..Default::default() };
        let kind = |salt: &[u8]| {
            (salt.len(), salt.iter().all(u8::is_ascii_alphanumeric), salt.len() == 26 && salt[0] == b'1')
        };
        let decoys: BTreeSet<_> =
            (0..100).map(|at| kind(&snapshot.decoy(&format!("nobody-{at}"), mechanism).salt)).collect();
        assert_eq!(decoys, salts.map(kind).into());
    }

    #[test]
    fn users_who_are_not_there_cost_no_time_and_stay_the_same_among_many() {
        let mechanism = ScramMechanism::Sha256;
        let known = |number: u32| ScramCredential {
            salt: vec![200; 10 + number as usize % 20].into(),
            iterations: 4096 + number % 2,
            stored_key: Bytes::new(),
            server_key: Bytes::from_static(b"key"),
        };
        let among = |count: u32| {
            let users = (0..count).map(|number| ((format!("user-{number}"), mechanism), known(number)));
            CredentialSnapshot { scram: Arc::new(users.collect()), ..Default::default() }
        };
        let decoys = |snapshot: &CredentialSnapshot| -> Vec<_> {
            (0..1_000).map(|at| snapshot.decoy(&format!("nobody-{at}"), mechanism)).collect()
        };
        let before = Credentials::default();
        before.publish(among(30_000));
        // The CPU time of this thread: waiting for a busy machine does not count.
        let cpu = || {
            let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
            std::time::Duration::from_nanos(text.split(' ').next().unwrap().parse().unwrap())
        };
        let began = cpu();
        let first = decoys(&before.current());
        let took = cpu().saturating_sub(began);
        assert!(took < std::time::Duration::from_secs(1), "{took:?}");
        let kinds: BTreeSet<_> = first.iter().map(|decoy| (decoy.salt.len(), decoy.iterations)).collect();
        assert!(kinds.len() > 10, "{kinds:?}");
        let second = decoys(&among(30_100));
        let same = first.iter().zip(&second).filter(|(one, other)| one == other).count();
        assert!(same > 800, "{same} of 1,000 are as before");
    }

    #[test]
    fn secrets_are_not_shown() {
        let token = TokenCredential::new(Principal::user("a"), 0, "hunter2");
        assert!(!format!("{token:?}").contains("hunter2"));
    }
}
