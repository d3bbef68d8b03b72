//! Computes the HMAC of a delegation token (KIP-48) from its id and `delegation.token.secret.key`, so that nobody has to store
//! it.
//!
//! In base64, it is the password of the token, and clients send it to identify the token that they want to renew.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD as BASE64, URL_SAFE_NO_PAD};
use bytes::Bytes;
use ottla_metadata::credentials::DelegationToken;
use ottla_metadata::image::MetadataImage;
use parking_lot::Mutex;
use ring::hmac;

use super::credentials::TokenCredential;
use super::principal::Principal;

/// A random ID for a new token. People pass it on command lines, so it never begins with a dash, as in Kafka.
pub fn new_id() -> String {
    loop {
        let id = URL_SAFE_NO_PAD.encode(rand::random::<[u8; 16]>());
        if !id.starts_with('-') {
            return id;
        }
    }
}

/// The secret that all brokers of a cluster share. Clones share what they have computed.
#[derive(Clone)]
pub struct TokenSecret {
    key: hmac::Key,
    known: Arc<Mutex<Known>>,
}

/// The tokens of the metadata when a token was last looked for.
#[derive(Default)]
struct Known {
    tokens: Arc<BTreeMap<String, Arc<DelegationToken>>>,
    /// Their ids, by the HMAC of their HMAC. Nobody without the secret can guess such a key, not even a part of it, so the time of a search
    /// tells nothing about the HMACs.
    ids: HashMap<Vec<u8>, String>,
}

impl fmt::Debug for TokenSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenSecret")
    }
}

impl TokenSecret {
    /// `delegation.token.secret.key`; `None` when it is not set: tokens are not offered.
    pub fn new(secret: &str) -> Option<Self> {
        let key = || hmac::Key::new(hmac::HMAC_SHA512, secret.as_bytes());
        (!secret.is_empty()).then(|| Self { key: key(), known: Arc::default() })
    }

    /// The HMAC of a token.
    pub fn hmac(&self, token_id: &str) -> Bytes {
        Bytes::copy_from_slice(hmac::sign(&self.key, token_id.as_bytes()).as_ref())
    }

    /// The id of the token with an HMAC; `None`: there is none. Takes the same time however many tokens there are, and computes the HMAC of
    /// each token once.
    pub fn find(&self, hmac: &[u8], image: &MetadataImage) -> Option<String> {
        let place = |hmac: &[u8]| hmac::sign(&self.key, hmac).as_ref().to_vec();
        let tokens = image.delegation_tokens_by_id();
        let mut known = self.known.lock();
        if !Arc::ptr_eq(&known.tokens, tokens) {
            let before = std::mem::replace(&mut known.tokens, Arc::clone(tokens));
            known.ids.retain(|_, id| tokens.contains_key(id));
            let new = tokens.keys().filter(|id| !before.contains_key(*id));
            known.ids.extend(new.map(|id| (place(&self.hmac(id)), id.clone())));
        }
        known.ids.get(&place(hmac)).cloned()
    }

    /// What an authentication with a token is checked against.
    pub fn credential(&self, token_id: &str, owner: Principal, expires_at_ms: i64) -> TokenCredential {
        TokenCredential::new(owner, expires_at_ms, BASE64.encode(self.hmac(token_id)))
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::image::LogIndex;
    use ottla_proto::metadata as records;
    use ottla_proto::metadata::metadata_record::Record;

    use super::*;

    #[test]
    fn the_id_of_a_token_does_not_look_like_an_option() {
        assert!((0..2_000).map(|_| new_id()).all(|id| id.len() == 22 && !id.starts_with('-')));
    }

    #[test]
    fn the_hmac_follows_from_the_id_and_the_secret() {
        let secret = TokenSecret::new("cluster-secret").unwrap();
        let hmac = secret.hmac("AbCdEf-token");
        assert_eq!(
            BASE64.encode(&hmac),
            "IQMNy7/+RUFxZ5TGzmtrtQVvQwQ7YG5fbmU5L/7uZApFQ+6xUsubznSKoU8AIJFridLLnM6AYegphZ9q1ZXSwA=="
        );
        assert!(TokenSecret::new("").is_none());
        assert!(!format!("{secret:?}").contains("cluster"));
    }

    #[test]
    fn a_token_is_found_by_its_hmac_as_long_as_it_exists() {
        let secret = TokenSecret::new("cluster-secret").unwrap();
        let mut image = MetadataImage::default();
        let mut apply = |index, id: &str, expiry_ms| {
            let owner = records::Principal { r#type: "User".to_owned(), name: "alice".to_owned() };
            let token = records::DelegationTokenRecord {
                token_id: id.to_owned(),
                owner: Some(owner),
                expiry_ms,
                max_ms: expiry_ms,
                ..Default::default()
            };
            let record = records::MetadataRecord { record: Some(Record::DelegationToken(token)) };
            image = image.apply(LogIndex(index), &[record]).unwrap().0;
            image.clone()
        };
        let first = apply(0, "one", 10);
        let second = apply(1, "two", 10);
        // Also when a question comes with an older image.
        for (image, ids) in [(&first, &["one"][..]), (&second, &["one", "two"]), (&first, &["one"])] {
            for id in ["one", "two"] {
                let found = secret.find(&secret.hmac(id), image);
                assert_eq!(found.as_deref(), Some(id).filter(|id| ids.contains(id)));
            }
        }
        for wrong in [&b""[..], b"one", &secret.hmac("three")[..]] {
            assert_eq!(secret.find(wrong, &second), None);
        }
    }
}
