//! Replicas and users for the tests of coordinators.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ottla_link::Grant;
use ottla_metadata::image::BrokerId;
use ottla_partitions::{ReplicaManager, ReplicaOptions};
use ottla_security::asker::Asker;
use ottla_test_images::image;

use crate::caller::{Account, Caller};

/// Replicas of broker 1, which leads in epoch 5, with broker 2, which never fetches, in the ISR. A follower that is not in the
/// ISR any more holds nothing up.
pub(crate) fn led(directory: &Path) -> (Arc<ReplicaManager>, Arc<Grant>) {
    let grant = Arc::new(Grant::new());
    grant.renew_lease(u64::MAX);
    let options = ReplicaOptions {
        replica_lag_time_ms_max: 1,
        ..ReplicaOptions::new(BrokerId(1), vec![directory.to_owned()])
    };
    let replicas = ReplicaManager::open(options, Arc::new(BTreeMap::new()), Arc::clone(&grant)).unwrap();
    replicas.apply_image(&image(1, 1, 1, (5, 0), &[1, 2]), None);
    (replicas, grant)
}

/// A user who is overdrawn once more than `bytes_max` are written for it. Also returns the count of those bytes.
pub(crate) fn user(name: &str, bytes_max: usize) -> (Caller, Arc<AtomicUsize>) {
    let (owner, counted) = (Asker::named(name), Arc::default());
    (Caller::new(User { owner, counted: Arc::clone(&counted), bytes_max }), counted)
}

#[derive(Debug)]
struct User {
    owner: Asker,
    counted: Arc<AtomicUsize>,
    bytes_max: usize,
}

impl Account for User {
    fn owner(&self) -> &Asker {
        &self.owner
    }

    fn count(&self, bytes: usize) {
        self.counted.fetch_add(bytes, Ordering::Relaxed);
    }

    fn pause_ms(&self) -> i32 {
        0
    }

    fn is_overdrawn(&self) -> bool {
        self.counted.load(Ordering::Relaxed) > self.bytes_max
    }
}
