//! The client that a coordinator works for.
//!
//! A coordinator can write thousands of times as much as a client sends: each record repeats the id of its group, and some contain the
//! whole group or transaction. So these bytes count for the client.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::group::{Append, CoordinatorRecord};
use ottla_security::asker::Asker;
use ottla_wire::error_code::ErrorCode;

/// Bytes of a batch in the log without its records.
const BATCH_BYTES: usize = ottla_wire::records::HEADER_BYTES;
/// How long a write that can wait does so before it looks at the client's rate again.
const RATE_CHECK: Duration = Duration::from_secs(1);

/// Measures what is written for a client. The quotas are in a crate above this one.
pub trait Account: Debug + Send + Sync {
    /// Who the client is.
    fn owner(&self) -> &Asker;

    /// So many bytes are written for it.
    fn count(&self, bytes: usize);

    /// How long it has to be quiet because it is above its rate, in milliseconds; mostly 0.
    fn pause_ms(&self) -> i32;

    /// Whether it is so far above its rate that it cannot have waited.
    fn is_overdrawn(&self) -> bool;

    /// The same client, for what it causes long after this request. It is small enough to keep one for each transactional id. `None`: this
    /// account will do.
    fn for_later(&self) -> Option<Caller> {
        None
    }
}

/// See the module. The default is a broker, which has no limits.
#[derive(Debug, Clone, Default)]
pub struct Caller(Option<Arc<dyn Account>>);

impl Caller {
    /// The client of this account.
    pub fn new(account: impl Account + 'static) -> Self {
        Self(Some(Arc::new(account)))
    }

    /// `None` for a broker.
    pub fn account(&self) -> Option<&Arc<dyn Account>> {
        self.0.as_ref()
    }

    pub(crate) fn owner(&self) -> Option<&Asker> {
        self.0.as_ref().map(|account| account.owner())
    }

    /// See [`Account::for_later`].
    pub(crate) fn for_later(&self) -> Self {
        self.0.as_ref().and_then(|account| account.for_later()).unwrap_or_else(|| self.clone())
    }

    /// Refuses an overdrawn client, with an error after which clients try again. A pause alone does not stop one that opens new connections.
    pub(crate) fn check(&self) -> Result<(), ErrorCode> {
        let is_overdrawn = self.0.as_ref().is_some_and(|account| account.is_overdrawn());
        if is_overdrawn { Err(ErrorCode::CoordinatorLoadInProgress) } else { Ok(()) }
    }

    /// Waits until the client is within its rate.
    pub(crate) async fn wait(&self) {
        while self.0.as_ref().is_some_and(|account| account.pause_ms() > 0) {
            tokio::time::sleep(RATE_CHECK).await;
        }
    }

    pub(crate) fn count(&self, bytes: usize) {
        if let Some(account) = self.0.as_ref().filter(|_| bytes > 0) {
            account.count(bytes);
        }
    }

    pub(crate) fn count_appends<'a>(&self, appends: impl Iterator<Item = &'a Append>) {
        let of_append = |append: &Append| {
            BATCH_BYTES + append.records.iter().map(CoordinatorRecord::bytes).sum::<usize>()
        };
        self.count(appends.map(of_append).sum());
    }
}
