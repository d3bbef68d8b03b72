//! Tracks which coordinators are reading their partitions, for health checks and for the log.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::PartitionId;

/// Partitions that coordinators are reading.
#[derive(Debug, Default)]
pub struct Loads(Mutex<HashMap<PartitionId, usize>>);

/// How long loaded coordinators are counted before the log reports them.
const REPORT_DELAY: Duration = Duration::from_secs(2);

/// Coordinators that have loaded their partitions since the log last reported them. A broker that starts loads dozens of them, so
/// one line covers all that finish at about the same time.
#[derive(Debug, Default)]
pub struct LoadReport(Mutex<Loaded>);

#[derive(Debug, Default, PartialEq, Eq)]
struct Loaded {
    partitions: u64,
    records: u64,
}

impl LoadReport {
    /// A coordinator has loaded its partition.
    pub fn add(self: &Arc<Self>, records: u64) {
        if self.count(records) {
            let report = Arc::clone(self);
            tokio::spawn(async move {
                tokio::time::sleep(REPORT_DELAY).await;
                let Loaded { partitions, records } = report.take();
                tracing::info!(partitions, records, "coordinators loaded");
            });
        }
    }

    /// True for the first one since the last report.
    fn count(&self, records: u64) -> bool {
        let mut loaded = self.0.lock();
        loaded.partitions += 1;
        loaded.records += records;
        loaded.partitions == 1
    }

    fn take(&self) -> Loaded {
        std::mem::take(&mut *self.0.lock())
    }
}

/// A coordinator reads its partition as long as this is held.
#[derive(Debug)]
pub struct Load<'a> {
    loads: &'a Loads,
    id: PartitionId,
}

impl Loads {
    /// A load begins. The one of an earlier leadership may not have ended yet.
    pub fn begin(&self, id: PartitionId) -> Load<'_> {
        *self.0.lock().entry(id).or_default() += 1;
        Load { loads: self, id }
    }

    pub(crate) fn contains(&self, id: PartitionId) -> bool {
        self.0.lock().contains_key(&id)
    }
}

impl Drop for Load<'_> {
    fn drop(&mut self) {
        let mut loads = self.loads.0.lock();
        if let Some(count) = loads.get_mut(&self.id) {
            *count -= 1;
            if *count == 0 {
                loads.remove(&self.id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coordinators_that_load_together_are_reported_once() {
        let report = LoadReport::default();
        let reports = (0..50).filter(|records| report.count(*records)).count();
        assert_eq!((reports, report.take()), (1, Loaded { partitions: 50, records: 1225 }));
        assert!(report.count(7), "the next one begins another report");
    }
}
