//! Delegation tokens (KIP-48): who gets them, who sees them, and the commands for them.

use std::collections::HashSet;

use bytes::Bytes;
use ottla_link::Clock;
use ottla_metadata::credentials::{DelegationToken, Principal as Owner};
use ottla_metadata::decide::describe_delegation_tokens;
use ottla_metadata::image::MetadataImage;
use ottla_proto::controller as proto;
use ottla_security::{Principal, TokenSecret};
use ottla_wire::error_code::ErrorCode;

use super::OperationError;
use crate::authorization::{Access, Operation, Permitted};

/// Why a caller cannot work with tokens at all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoTokens {
    /// It has authenticated with a token.
    ByToken,
    /// It has not authenticated.
    Anonymous,
    /// The node has no secret for tokens.
    Disabled,
}

impl NoTokens {
    /// Kafka's code.
    pub fn code(self) -> ErrorCode {
        match self {
            Self::ByToken | Self::Anonymous => ErrorCode::DelegationTokenRequestNotAllowed,
            Self::Disabled => ErrorCode::DelegationTokenAuthDisabled,
        }
    }
}

/// A principal in the form that the metadata use.
pub fn owner(principal: &Principal) -> Owner {
    Owner { kind: principal.principal_type.to_string(), name: principal.name.to_string() }
}

/// The controller checks this too, but by then the request has counted against the caller's quota.
fn check_renewers(renewers: &[Owner]) -> Result<(), OperationError> {
    if renewers.iter().all(|renewer| renewer.kind == "User") {
        return Ok(());
    }
    let message = "a token's renewers must be principals of type User".to_owned();
    Err(OperationError::Refused(ErrorCode::InvalidPrincipalType, message))
}

/// The tokens, for a caller who may work with them.
pub struct Tokens<'a> {
    requester: Owner,
    secret: &'a TokenSecret,
}

impl<'a> Tokens<'a> {
    /// Checks that a caller may work with tokens.
    pub fn for_caller(caller: &Principal, secret: Option<&'a TokenSecret>) -> Result<Self, NoTokens> {
        if caller.by_token {
            return Err(NoTokens::ByToken);
        }
        if caller.is_anonymous() {
            return Err(NoTokens::Anonymous);
        }
        Ok(Self { secret: secret.ok_or(NoTokens::Disabled)?, requester: owner(caller) })
    }

    /// The password of a token.
    pub fn hmac(&self, token_id: &str) -> Bytes {
        self.secret.hmac(token_id)
    }

    /// A token for somebody else needs a right (KIP-373).
    pub fn check_owner(&self, access: &Access, owner: &Owner) -> Permitted {
        if *owner == self.requester {
            return Ok(());
        }
        access.user(Operation::CreateTokens, &owner.to_string())
    }

    /// The command for a token with a new id. Call [`Self::check_owner`] first.
    pub fn create(
        &self,
        owner: &Owner,
        renewers: &[Owner],
        lifetime_ms: i64,
    ) -> Result<proto::CreateDelegationToken, OperationError> {
        check_renewers(renewers)?;
        Ok(proto::CreateDelegationToken {
            token_id: ottla_security::tokens::new_id(),
            owner: Some(owner.to_proto()),
            requester: Some(self.requester.to_proto()),
            renewers: renewers.iter().map(Owner::to_proto).collect(),
            lifetime_ms,
            now_ms: Clock::wall_ms(),
        })
    }

    /// The command that renews a token. The controller checks that the caller may.
    pub fn renew(&self, image: &MetadataImage, hmac: &[u8], period_ms: i64) -> proto::RenewDelegationToken {
        proto::RenewDelegationToken {
            token_id: self.id_of(image, hmac),
            requester: Some(self.requester.to_proto()),
            renew_period_ms: period_ms,
            now_ms: Clock::wall_ms(),
        }
    }

    /// The command that ends a token. The controller checks that the caller may.
    pub fn expire(&self, image: &MetadataImage, hmac: &[u8], period_ms: i64) -> proto::ExpireDelegationToken {
        proto::ExpireDelegationToken {
            token_id: self.id_of(image, hmac),
            requester: Some(self.requester.to_proto()),
            expiry_period_ms: period_ms,
            now_ms: Clock::wall_ms(),
        }
    }

    /// The tokens that the caller manages or has the right to see. `owners`: `None` means all.
    pub fn describe<'b>(
        &'b self,
        image: &'b MetadataImage,
        access: &'b Access,
        owners: Option<&'b HashSet<Owner>>,
    ) -> impl Iterator<Item = &'b DelegationToken> {
        let requester = &self.requester;
        describe_delegation_tokens(image, None, Clock::wall_ms(), move |token| {
            // Kafka counts the tokens that somebody may renew among those of that owner.
            let is_asked_for = owners.is_none_or(|owners| token.managers().any(|one| owners.contains(one)));
            is_asked_for
                && (token.may_be_managed_by(requester)
                    || access.sees_token(&token.id, &token.owner.to_string()))
        })
    }

    /// Empty if there is no such token, as the controller will say.
    fn id_of(&self, image: &MetadataImage, hmac: &[u8]) -> String {
        self.secret.find(hmac, image).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_users_can_be_renewers() {
        let renewer = |kind: &str| Owner { kind: kind.to_owned(), name: "bob".to_owned() };
        assert!(check_renewers(&[renewer("User")]).is_ok());
        let refused = check_renewers(&[renewer("User"), renewer("Group")]).unwrap_err();
        assert_eq!(refused.code(), ErrorCode::InvalidPrincipalType);
    }
}
