//! Lists the users that have SCRAM passwords, and changes their passwords.

use ottla_api::operations::controller::outcome;
use ottla_api::operations::permissions;
use ottla_metadata::credentials::ScramMechanism;
use ottla_metadata::decide::describe_scram_users;
use ottla_proto::admin as proto;
use ottla_proto::controller;
use ottla_proto::metadata as records;

use super::acls::meaning;
use super::{AdminError, Node, Requester};

/// Every user with its mechanisms, and with their salts and keys if asked.
pub async fn list(node: &Node, by: &Requester, with_keys: bool) -> Result<Vec<proto::User>, AdminError> {
    node.ready().await?;
    // Keys let somebody pretend to be a node, and try passwords at leisure.
    node.rights
        .check_cluster(by, if with_keys { permissions::ALTER_USERS } else { permissions::DESCRIBE_USERS })?;
    let image = node.image.current();
    let described = |name: &str, mechanism: ScramMechanism, iterations: i32| {
        let mut described =
            proto::UserMechanism { mechanism: mechanism.name().to_owned(), iterations, ..Default::default() };
        if let Some(known) = image.scram_credential(name, mechanism).filter(|_| with_keys) {
            described.salt = known.salt.clone();
            described.stored_key = known.stored_key.clone();
            described.server_key = known.server_key.clone();
        }
        described
    };
    let user = |user: ottla_metadata::decide::DescribedScramUser| {
        let mechanisms = user.credentials.into_iter();
        let mechanisms =
            mechanisms.map(|(mechanism, iterations)| described(&user.user, mechanism, iterations)).collect();
        proto::User { name: user.user, mechanisms }
    };
    Ok(describe_scram_users(&image, &[]).into_iter().map(user).collect())
}

/// Sets and removes credentials of one user.
pub async fn alter(node: &Node, by: &Requester, request: proto::AlterUserRequest) -> Result<(), AdminError> {
    node.rights.check_cluster(by, permissions::ALTER_USERS)?;
    let name = request.name;
    let upsertion = |given: proto::UserCredential| {
        Ok(controller::ScramUpsertion {
            user: name.clone(),
            mechanism: mechanism(&given.mechanism)?.code().into(),
            salt: given.salt,
            stored_key: given.stored_key,
            server_key: given.server_key,
            iterations: given.iterations,
        })
    };
    let deletion = |given: &String| {
        let mechanism = mechanism(given)?.code().into();
        Ok(records::RemoveScramCredentialRecord { user: name.clone(), mechanism })
    };
    let command = controller::AlterScramCredentials {
        deletions: request.remove.iter().map(deletion).collect::<Result<_, AdminError>>()?,
        upsertions: request.set.into_iter().map(upsertion).collect::<Result<_, AdminError>>()?,
    };
    let reply = node.changes.submit(&by.principal, command).await?;
    Ok(reply.users.into_iter().try_for_each(|altered| outcome(altered.error_code, altered.message))?)
}

fn mechanism(name: &str) -> Result<ScramMechanism, AdminError> {
    let words = [("SCRAM-SHA-256", ScramMechanism::Sha256), ("SCRAM-SHA-512", ScramMechanism::Sha512)];
    meaning(&words, "mechanism", name)
}
