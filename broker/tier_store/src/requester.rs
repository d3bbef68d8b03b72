//! The user who causes a download. Users take turns, and a download counts for the user's quota however little of it the user reads.

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

/// Limits how many bytes are downloaded for a client.
pub struct DownloadQuota(Box<dyn Fn(u64) -> bool + Send + Sync>);

impl DownloadQuota {
    /// `try_count` counts so many bytes, or returns `false` if the client has to wait. It runs under the lock of the cache.
    pub fn new(try_count: impl Fn(u64) -> bool + Send + Sync + 'static) -> Self {
        Self(Box::new(try_count))
    }
}

impl fmt::Debug for DownloadQuota {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DownloadQuota")
    }
}

/// Who reads. The default is the broker itself.
#[derive(Debug, Clone, Copy, Default)]
pub struct Requester<'a> {
    /// The user's name.
    pub user: &'a str,
    /// `None`: there is no limit.
    pub quota: Option<&'a DownloadQuota>,
}

impl Requester<'_> {
    pub(crate) fn user_id(self) -> u64 {
        static NAMES: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        NAMES.hash_one(self.user)
    }

    pub(crate) fn try_count(self, bytes: u64) -> bool {
        self.quota.is_none_or(|quota| quota.0(bytes))
    }
}
