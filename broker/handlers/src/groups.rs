//! Shared code of the handlers for groups.

use ottla_coordinator::group::{Client as GroupClient, GroupCoordinator};
use ottla_coordinator_runtime::groups::GroupService;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

use super::Call;

/// Estimated bytes after which a response takes no more groups. One short request can name all groups of a broker.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// A partition in a response, without its texts.
pub(super) const PARTITION_BYTES: usize = 64;

/// Counts what a response says about groups.
#[derive(Debug, Default)]
pub(super) struct ResponseBudget {
    used_bytes: usize,
}

impl ResponseBudget {
    /// Whether there is room for another group. After this error, clients ask again for the groups that got it.
    pub(super) fn check(&self) -> Result<(), ErrorCode> {
        if self.used_bytes < RESPONSE_BYTES_MAX { Ok(()) } else { Err(ErrorCode::CoordinatorLoadInProgress) }
    }

    pub(super) fn spend(&mut self, bytes: usize) {
        self.used_bytes += bytes;
    }

    /// Reads the description of a group and its members, if there is room.
    pub(super) fn describe<T>(
        &mut self,
        groups: &GroupService,
        group_id: &str,
        read: impl FnOnce(&GroupCoordinator) -> Result<T, ErrorCode>,
    ) -> Result<T, ErrorCode> {
        self.check()?;
        groups
            .query(group_id, |machine| read(machine).inspect(|_| self.spend(machine.members_bytes(group_id))))
    }
}

/// The client as groups show it.
pub(super) fn client_of(call: &Call) -> GroupClient {
    GroupClient {
        id: call.client_id.clone().unwrap_or_default(),
        host: Text::from(format!("/{}", call.client_host)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_response_takes_no_more_groups() {
        let mut budget = ResponseBudget::default();
        budget.spend(RESPONSE_BYTES_MAX - 1);
        assert_eq!(budget.check(), Ok(()));
        budget.spend(1);
        assert_eq!(budget.check(), Err(ErrorCode::CoordinatorLoadInProgress));
    }
}
