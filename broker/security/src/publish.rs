//! Updates the credentials of this node with each metadata image.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use ottla_metadata::credentials;
use ottla_metadata::image::MetadataImage;
use parking_lot::Mutex;

use super::credentials::{CredentialSnapshot, Credentials, Decoys, TokenCredential};
use super::principal::Principal;
use super::sasl::scram::{ScramCredential, ScramMechanism};
use super::tokens::TokenSecret;

/// Publishes what images say of credentials.
pub struct Publisher {
    credentials: Credentials,
    secret: Option<TokenSecret>,
    /// `None`: nothing has been published.
    published: Mutex<Option<Published>>,
}

/// What was last published, as its image had it. To publish it again would copy every user.
struct Published {
    users: Arc<BTreeMap<(String, credentials::ScramMechanism), credentials::ScramCredential>>,
    tokens: Arc<BTreeMap<String, Arc<credentials::DelegationToken>>>,
}

impl Publisher {
    /// `secret` is that of delegation tokens; without it tokens are no credentials.
    pub fn new(credentials: Credentials, secret: Option<TokenSecret>) -> Self {
        Self { credentials, secret, published: Mutex::new(None) }
    }

    /// Takes the next image. If it has the credentials of the last one, this costs nothing.
    pub fn apply_image(&self, image: &MetadataImage) {
        let mut published = self.published.lock();
        let (users, tokens) = (image.scram_credentials_by_user(), image.delegation_tokens_by_id());
        let known = published.as_ref();
        let users_changed = known.is_none_or(|known| !Arc::ptr_eq(&known.users, users));
        let tokens_changed = known.is_none_or(|known| !Arc::ptr_eq(&known.tokens, tokens));
        if !users_changed && !tokens_changed {
            return;
        }
        let before = self.credentials.current();
        self.credentials.publish(CredentialSnapshot {
            scram: if users_changed { scram(image) } else { Arc::clone(&before.scram) },
            tokens: if tokens_changed {
                self::tokens(self.secret.as_ref(), image, &before)
            } else {
                Arc::clone(&before.tokens)
            },
            decoys: if users_changed { Decoys::default() } else { before.decoys.clone() },
        });
        *published = Some(Published { users: Arc::clone(users), tokens: Arc::clone(tokens) });
    }
}

/// A token that has not changed keeps its derived keys.
fn tokens(
    secret: Option<&TokenSecret>,
    image: &MetadataImage,
    before: &CredentialSnapshot,
) -> Arc<HashMap<String, Arc<TokenCredential>>> {
    let Some(secret) = secret else { return Arc::default() };
    let credential = |token: &credentials::DelegationToken| {
        let owner = principal(&token.owner);
        let kept = before
            .tokens
            .get(&token.id)
            .filter(|known| known.owner == owner && known.expires_at_ms == token.expiry_ms);
        let credential = match kept {
            Some(known) => Arc::clone(known),
            None => Arc::new(secret.credential(&token.id, owner, token.expiry_ms)),
        };
        (token.id.clone(), credential)
    };
    Arc::new(image.delegation_tokens().map(credential).collect())
}

/// The secret that the HMACs of tokens are made with, if tokens are offered.
pub fn token_secret(properties: &BTreeMap<String, String>) -> Option<TokenSecret> {
    TokenSecret::new(properties.get("delegation.token.secret.key")?)
}

/// A principal of the metadata.
pub fn principal(principal: &credentials::Principal) -> Principal {
    Principal {
        principal_type: principal.kind.as_str().into(),
        name: principal.name.as_str().into(),
        by_token: false,
    }
}

fn scram(image: &MetadataImage) -> Arc<HashMap<(String, ScramMechanism), ScramCredential>> {
    let credential =
        |(user, mechanism, kept): (&str, credentials::ScramMechanism, &credentials::ScramCredential)| {
            let mechanism = match mechanism {
                credentials::ScramMechanism::Sha256 => ScramMechanism::Sha256,
                credentials::ScramMechanism::Sha512 => ScramMechanism::Sha512,
            };
            let credential = ScramCredential {
                salt: kept.salt.clone(),
                iterations: kept.iterations.unsigned_abs(),
                stored_key: kept.stored_key.clone(),
                server_key: kept.server_key.clone(),
            };
            ((user.to_owned(), mechanism), credential)
        };
    Arc::new(image.scram_credentials().map(credential).collect())
}

#[cfg(test)]
mod tests {
    use ottla_metadata::image::LogIndex;
    use ottla_proto::metadata::metadata_record::Record;
    use ottla_proto::metadata::{self as records, MetadataRecord};

    use super::*;

    fn token(id: &str, expiry_ms: i64) -> Record {
        let owner = records::Principal { r#type: "User".to_owned(), name: "alice".to_owned() };
        Record::DelegationToken(records::DelegationTokenRecord {
            token_id: id.to_owned(),
            owner: Some(owner),
            expiry_ms,
            max_ms: 10_000,
            ..Default::default()
        })
    }

    fn scram(user: &str) -> Record {
        Record::ScramCredential(records::ScramCredentialRecord {
            user: user.to_owned(),
            mechanism: 1,
            salt: vec![1].into(),
            stored_key: vec![2; 32].into(),
            server_key: vec![3; 32].into(),
            iterations: 4096,
        })
    }

    struct Node {
        publisher: Publisher,
        image: MetadataImage,
    }

    impl Node {
        fn new() -> Self {
            let secret = TokenSecret::new("secret");
            Self {
                publisher: Publisher::new(Credentials::default(), secret),
                image: MetadataImage::default(),
            }
        }

        fn apply(&mut self, index: i64, record: Record) -> Arc<CredentialSnapshot> {
            let records = [MetadataRecord { record: Some(record) }];
            self.image = self.image.apply(LogIndex(index), &records).unwrap().0;
            self.publisher.apply_image(&self.image);
            self.publisher.credentials.current()
        }
    }

    #[test]
    fn what_goes_on_keeps_what_was_derived_of_it() {
        let mut node = Node::new();
        let first = node.apply(0, token("one", 1_000));
        let second = node.apply(1, token("two", 1_000));
        assert!(Arc::ptr_eq(&first.tokens["one"], &second.tokens["one"]));
        let third = node.apply(2, token("one", 2_000));
        assert!(!Arc::ptr_eq(&second.tokens["one"], &third.tokens["one"]));
        assert_eq!(third.tokens["one"].expires_at_ms, 2_000);
        let fourth = node.apply(3, scram("alice"));
        assert!(Arc::ptr_eq(&third.tokens, &fourth.tokens));
        assert_eq!(fourth.user("alice", ScramMechanism::Sha256).unwrap().iterations, 4096);
        assert!(fourth.user("alice", ScramMechanism::Sha512).is_none());
    }

    /// On the gRPC port, a control thread does this for each caller.
    #[test]
    fn other_changes_of_the_metadata_do_not_copy_the_users() {
        let mut node = Node::new();
        let users = node.apply(0, scram("alice"));
        let topic = records::TopicRecord { topic_id: vec![1; 16].into(), name: "t".to_owned() };
        assert!(Arc::ptr_eq(&users, &node.apply(1, Record::Topic(topic))));
        let with_token = node.apply(2, token("one", 1_000));
        assert!(Arc::ptr_eq(&users.scram, &with_token.scram) && !with_token.tokens.is_empty());
        assert!(!Arc::ptr_eq(&users.scram, &node.apply(3, scram("bob")).scram));
    }
}
