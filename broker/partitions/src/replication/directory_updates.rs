//! Tells the controller about this broker's log directories (KIP-112, KIP-858, KIP-1066): which directory each replica is in,
//! which directories have failed, which accept no new replicas, and which are on a full disk, so that other brokers lead. If the log of a replica cannot be used although its directory
//! works, the replica is reported as being in no directory, so that another one leads.
//!
//! When a directory fails, this broker first takes its partitions offline. The next heartbeat tells the controller, which then
//! elects other leaders.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_link::{ControllerClient, DirectoryStates};
use ottla_proto::controller as proto;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::manager::ReplicaManager;

/// How often directories are looked at.
const CHECK_PAUSE: Duration = Duration::from_millis(500);
/// Replicas whose place is told in one command.
const ASSIGNMENTS_MAX: usize = 2_000;

/// Watches the directories until `stop`. `failed` is told when none is left.
pub async fn run(
    manager: Arc<ReplicaManager>,
    client: ControllerClient,
    states: watch::Sender<DirectoryStates>,
    failed: watch::Sender<Option<String>>,
    stop: CancellationToken,
) {
    let mut offline_seen = BTreeSet::new();
    // The image in which every replica was where it is.
    let mut settled_index = None;
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = manager.shared().placement_changed.notified() => settled_index = None,
            () = tokio::time::sleep(CHECK_PAUSE) => {}
        }
        let directories = manager.directories();
        let mut now = DirectoryStates::default();
        for log_dir in directories.all() {
            let Some(id) = directories.id_of(log_dir) else { continue };
            if log_dir.is_cordoned() {
                now.cordoned.push(id);
            }
            if log_dir.is_out_of_space() {
                now.full.push(id);
            }
            if log_dir.is_offline() {
                now.offline.push(id);
                if offline_seen.insert(id) {
                    manager.take_offline(log_dir);
                }
            }
        }
        if !directories.all().is_empty() && now.offline.len() == directories.all().len() {
            failed.send_replace(Some("every log directory has failed".to_owned()));
        }
        states.send_if_modified(|known| {
            let is_new = *known != now;
            if is_new {
                known.clone_from(&now);
            }
            is_new
        });
        let index = manager.image().index();
        // With one directory, there is only something to tell after the start, and when a replica is lost or is back.
        if settled_index.is_none() || directories.all().len() > 1 && settled_index != Some(index) {
            let is_settled = tokio::select! {
                () = stop.cancelled() => return,
                is_settled = tell_places(&manager, &client) => is_settled,
            };
            settled_index = is_settled.then_some(index);
        }
    }
}

/// Tells where replicas lie that the image has elsewhere; true: it has none so. What is refused is told again in the next
/// round.
async fn tell_places(manager: &ReplicaManager, client: &ControllerClient) -> bool {
    let assignments = misplaced(manager);
    if assignments.is_empty() {
        return true;
    }
    let command = proto::AssignReplicasToDirectories {
        broker_id: manager.shared().options.broker_id.0,
        broker_epoch: manager.shared().grant.broker_epoch(),
        assignments,
    };
    if let Err(error) = client.submit(command, CHECK_PAUSE * 4).await {
        tracing::debug!(%error, "cannot report replica locations to the controller");
    }
    false
}

fn misplaced(manager: &ReplicaManager) -> Vec<proto::DirectoryAssignment> {
    let image = manager.image();
    let has_one = manager.directories().all().len() == 1;
    let own = manager.shared().options.broker_id;
    let mut found = Vec::new();
    for partition in manager.partitions() {
        let absence = partition.absence();
        let actual = if let Some(absence) = absence {
            absence.directory()
        } else {
            let Some(id) = manager.directories().id_of(&partition.log_dir()) else { continue };
            id
        };
        let known = image.partition(partition.topic_id().into(), partition.index());
        let known = known.filter(|known| known.replicas.contains(&own)).map(|known| known.directory(own));
        // The only directory needs no name. But the image may still name one that was removed from `log.dirs` or replaced, and the
        // controller takes a replica in it for offline.
        let needs_no_name = has_one && absence.is_none() && known.is_some_and(|known| known.is_nil());
        if known.is_some_and(|known| known != actual) && !needs_no_name {
            found.push(proto::DirectoryAssignment {
                directory: bytes::Bytes::copy_from_slice(actual.as_bytes()),
                topic_id: bytes::Bytes::copy_from_slice(partition.topic_id().as_bytes()),
                partition: partition.index(),
            });
            if found.len() == ASSIGNMENTS_MAX {
                break;
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use ottla_ids::{BrokerId, LeaderEpoch};
    use ottla_link::{Clock, Grant};
    use ottla_metadata::decide::{Situation, decide};
    use ottla_metadata::image::INTERRUPTED_DIRECTORY;
    use ottla_metadata::image::LogIndex;
    use ottla_proto::metadata::metadata_record::Record;
    use ottla_proto::metadata::{BrokerChangeRecord, DirectoryList, MetadataRecord, PartitionRecord};
    use ottla_test_images::{TOPIC, image, partition_record};
    use ottla_wire::records::{BatchBuilder, BatchOptions};

    use super::*;
    use crate::{Partition, ReplicaOptions};

    fn hears(manager: &ReplicaManager, records: &[MetadataRecord]) {
        let image = manager.image();
        let (next, news) = image.apply(LogIndex(image.index().0 + 1), records).unwrap();
        manager.apply_image(&Arc::new(next), Some(&news));
    }

    /// Tells the controller where replicas are, and applies what it decides.
    fn tell(manager: &ReplicaManager) {
        let command = proto::AssignReplicasToDirectories {
            broker_id: 1,
            broker_epoch: 10,
            assignments: misplaced(manager),
        };
        let image = manager.image();
        let situation = Situation { image: &image, properties: &BTreeMap::new(), seed: 0 };
        let command = proto::command::Command::AssignReplicasToDirectories(command);
        hears(manager, &decide(situation, &command).unwrap().records);
    }

    /// The controller learns that the directory of this replica is the only one of the broker.
    fn register_directory(manager: &ReplicaManager, partition: &Partition) {
        let directory = manager.directories().id_of(&partition.log_dir()).unwrap();
        let change = BrokerChangeRecord {
            broker_id: 1,
            broker_epoch: 10,
            log_directories: Some(DirectoryList {
                directories: vec![bytes::Bytes::copy_from_slice(directory.as_bytes())],
            }),
            ..Default::default()
        };
        hears(manager, &[MetadataRecord { record: Some(Record::BrokerChange(change)) }]);
    }

    fn append(partition: &Partition) -> bool {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.add(Clock::wall_ms(), None, Some(b"value"), &[]).unwrap();
        partition.as_leader().append(builder.finish().unwrap(), 1, Clock::wall_ms()).is_ok()
    }

    #[test]
    fn a_replica_of_a_removed_directory_is_online_in_the_last_one_but_does_not_lead_empty() {
        let dir = tempfile::tempdir().unwrap();
        let options = ReplicaOptions::new(BrokerId(1), vec![dir.path().to_owned()]);
        let manager = ReplicaManager::open(options, Arc::default(), Arc::new(Grant::new())).unwrap();
        manager.apply_image(&image(1, 1, -1, (5, 0), &[1]), None);
        let partition = manager.by_name(TOPIC, 0).unwrap();
        register_directory(&manager, &partition);
        assert!(misplaced(&manager).is_empty(), "the only directory needs no name");

        let in_removed = PartitionRecord {
            replicas: vec![1],
            directories: vec![vec![9; 16].into()],
            has_records: true,
            returning: vec![1],
            ..partition_record(-1, (5, 1), &[1])
        };
        hears(&manager, &[MetadataRecord { record: Some(Record::Partition(in_removed)) }]);
        let online_and_leader = || {
            let image = manager.image();
            let known = image.partition(partition.topic_id().into(), 0).unwrap();
            (image.is_replica_online(known, BrokerId(1)), known.leader)
        };
        assert_eq!(online_and_leader(), (false, None));
        tell(&manager);
        assert_eq!(online_and_leader(), (true, None));
        assert!(misplaced(&manager).is_empty());
        assert!(!manager.log_report(partition.id()).unwrap().is_whole);
    }

    /// Its log breaks, and can be opened again a moment later: before the controller hears of it, or after.
    #[test]
    fn a_leader_whose_log_broke_gives_way_or_leads_again_in_a_new_epoch() {
        for (isr, next, is_back_first) in [
            (&[1][..], (1, 7), true),
            (&[1], (1, 7), false),
            (&[1, 2], (2, 6), true),
            (&[1, 2], (2, 6), false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let grant = Arc::new(Grant::new());
            grant.renew_lease(u64::MAX);
            let options = ReplicaOptions::new(BrokerId(1), vec![dir.path().to_owned()]);
            let manager = ReplicaManager::open(options, Arc::default(), grant).unwrap();
            manager.apply_image(&image(1, 1, 1, (5, 0), isr), None);
            let partition = manager.by_name(TOPIC, 0).unwrap();
            register_directory(&manager, &partition);
            assert!(append(&partition));
            // Twice, and its files are closed.
            partition.maintenance().rest_if_idle();
            partition.maintenance().rest_if_idle();
            let data = dir.path().join(format!("{TOPIC}-0/00000000000000000000.log"));
            std::fs::rename(&data, dir.path().join("aside")).unwrap();
            assert!(!append(&partition));
            std::fs::rename(dir.path().join("aside"), &data).unwrap();
            if is_back_first {
                manager.bring_back();
            }
            assert!(!append(&partition), "the controller has not raised the epoch yet");
            assert_eq!(misplaced(&manager)[0].directory, INTERRUPTED_DIRECTORY.as_bytes()[..]);
            tell(&manager);
            manager.bring_back();
            tell(&manager);
            assert_eq!(manager.leader_of(partition.id()), (BrokerId(next.0), LeaderEpoch(next.1)), "{isr:?}");
            assert_eq!((append(&partition), misplaced(&manager).len()), (next.0 == 1, 0));
        }
    }
}
