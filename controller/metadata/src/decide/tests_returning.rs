//! Which replica can lead after processes have ended and disks have lost data.

use std::collections::BTreeMap;

use ottla_proto::controller as proto;
use ottla_proto::controller::command::Command;
use ottla_proto::metadata::metadata_record::Record;
use ottla_proto::metadata::{LastStop, ResourceType};

use super::tests::{
    SET, alter, alter_partition, alteration, assigned, created, fenced, ids, partition, run, three,
};
use super::tests_brokers::{elect, registered, registration};
use super::tests_reassign::{four, in_sync, reassign, reassign_within, shape};
use super::*;
use crate::image::{BrokerId, MetadataImage, PartitionImage};

/// What a broker tells of its log: epoch of the last record, end, nothing missing.
type Told = (i32, i64, bool);

fn t(image: &MetadataImage) -> &PartitionImage {
    partition(image, "t", 0)
}

/// Its process is started again; the one before ended in order, or not.
fn start(image: &MetadataImage, id: i32, was_clean: bool) -> MetadataImage {
    let epoch = image.broker(BrokerId(id)).unwrap().epoch.0;
    let incarnation = u8::try_from(image.index().0 % 250).unwrap();
    let mut request = registration(id, incarnation, if was_clean { epoch } else { -1 });
    request.registration.as_mut().unwrap().set_last_stop(LastStop::Unclean);
    super::tests::unfenced(&registered(image, &request), id)
}

fn tell_in(
    image: &MetadataImage,
    id: i32,
    leader_epoch: i32,
    (last_epoch, log_end, is_whole): Told,
) -> MetadataImage {
    let topic_id = bytes::Bytes::copy_from_slice(image.topic_by_name("t").unwrap().id.0.as_bytes());
    let log = proto::ReplicaLog { topic_id, partition: 0, leader_epoch, last_epoch, log_end, is_whole };
    let broker_epoch = image.broker(BrokerId(id)).unwrap().epoch.0;
    run(image, Command::ReportLogs(proto::ReportLogs { broker_id: id, broker_epoch, logs: vec![log] })).1
}

fn tell(image: &MetadataImage, id: i32, told: Told) -> MetadataImage {
    tell_in(image, id, t(image).leader_epoch.0, told)
}

/// A topic on these brokers with records, the first leading.
fn written(replicas: &[i32], min_isr: &str) -> MetadataImage {
    let image = created(&three(), assigned("t", &[(0, replicas)]));
    let (_, image) =
        alter(&image, ResourceType::Topic, "t", false, &[(SET, "min.insync.replicas", Some(min_isr))]);
    assert!(!t(&image).has_records);
    let image = tell(&image, replicas[0], (0, 7, true));
    assert!(t(&image).has_records);
    image
}

fn leads(image: &MetadataImage) -> Option<i32> {
    t(image).leader.map(|leader| leader.0)
}

/// Broker 3 was down while the others took more records. Then retention deleted them all.
#[test]
fn a_log_whose_records_are_all_deleted_loses_only_to_a_longer_one() {
    for (of_second, expected) in
        [((-1, 200, true), 1), ((0, 200, true), 1), ((0, 150, true), 1), ((0, 201, true), 2)]
    {
        let mut image = fenced(&written(&[1, 2, 3], "2"), 3);
        for id in [1, 2, 3] {
            image = start(&image, id, false);
        }
        for (id, told) in [(3, (0, 100, true)), (2, of_second), (1, (-1, 200, true))] {
            image = tell(&image, id, told);
        }
        assert_eq!(leads(&image), Some(expected), "{of_second:?}");
    }
}

/// Broker 3 has led, and has records that it never replicated. Whether they are needed depends on what the others may have lost.
#[test]
fn a_longer_log_outside_the_isr_does_not_lead_if_kafka_stopped_a_member_cleanly() {
    for (has_flushed_member, expected) in [(true, 1), (false, 3)] {
        let mut image = fenced(&written(&[1, 2, 3], "2"), 3);
        for id in [1, 2, 3] {
            image = start(&image, id, false);
        }
        let partition_epoch = crate::image::PartitionEpoch(t(&image).partition_epoch.0 + 1);
        let marked = PartitionImage { partition_epoch, has_flushed_member, ..t(&image).clone() };
        let marked = marked.to_record(image.topic_by_name("t").unwrap().id, 0);
        image = super::tests::after(&image, &[record(Record::Partition(marked))]);
        for (id, log_end) in [(3, 700), (2, 200), (1, 200)] {
            image = tell(&image, id, (0, log_end, true));
        }
        assert_eq!((leads(&image), t(&image).has_flushed_member), (Some(expected), false));
    }
}

/// All processes end at once, and one machine loses what it had not synced. In whatever order they are back, one of those leads that
/// have everything.
#[test]
fn who_lost_the_end_of_its_log_does_not_lead_whatever_the_order() {
    for min_isr in ["1", "2", "3"] {
        for order in [[1, 2, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1], [1, 3, 2], [2, 1, 3]] {
            let mut image = written(&[1, 2, 3], min_isr);
            for id in order {
                image = start(&image, id, false);
            }
            assert_eq!(leads(&image), None, "{min_isr} {order:?}");
            for id in order {
                image = tell(&image, id, if id == 1 { (0, 3, true) } else { (0, 7, true) });
            }
            let now = t(&image);
            assert!(leads(&image) == Some(2), "{min_isr} {order:?}: {now:?}");
            assert!(now.isr == ids(&[2]) && !now.recovering && now.returning.is_empty(), "{now:?}");
        }
    }
}

/// The later epoch counts more than the longer log.
#[test]
fn the_log_with_the_later_epoch_has_more() {
    let mut image = written(&[1, 2], "1");
    for id in [1, 2] {
        image = start(&image, id, false);
    }
    let image = tell(&tell(&image, 1, (3, 90, true)), 2, (4, 20, true));
    assert_eq!(leads(&image), Some(2));
}

/// The last one in sync comes back with an empty disk. The others have all but the newest records, which are gone in any case: the one
/// that has most of them leads, when all have told.
#[test]
fn an_emptied_disk_never_leads_and_the_best_of_the_others_does() {
    for (was_clean, min_isr) in [(false, "1"), (true, "1")] {
        let image = written(&[1, 2, 3], min_isr);
        let (_, image) = alter_partition(&image, alteration(&image, &[(1, 1)]));
        let image = start(&fenced(&image, 1), 1, was_clean);
        let image = tell(&image, 1, (-1, 0, false));
        let image = tell(&image, 2, (0, 4, true));
        assert_eq!(leads(&image), None, "3 may have more");
        let image = tell(&image, 3, (0, 6, true));
        assert_eq!((leads(&image), t(&image).recovering), (Some(3), true));
    }
}

/// If there is no other replica, records are only given up when somebody asks for that.
#[test]
fn the_only_replica_with_an_emptied_disk_leads_when_somebody_asks_for_it() {
    let image = start(&written(&[1], "1"), 1, false);
    let image = tell(&image, 1, (-1, 0, false));
    let properties = BTreeMap::new();
    let situation = Situation { image: &image, properties: &properties, seed: 1 };
    assert_eq!((leads(&image), elect_leaderless(situation)), (None, Vec::new()));
    let (answers, image) = elect(&image, true, &[("t", 0)]);
    assert_eq!(answers, [ErrorCode::None]);
    assert_eq!((leads(&image), t(&image).recovering), (Some(1), true));
}

#[test]
fn the_loss_of_the_only_copy_is_remembered_until_the_records_are_back() {
    let image = tell(&start(&written(&[1], "1"), 1, false), 1, (-1, 0, false));
    let image = start(&image, 1, false);
    assert_eq!((leads(&image), t(&image).has_lost_only_copy()), (None, true));
    let image = tell(&image, 1, (0, 7, true));
    assert_eq!((leads(&image), t(&image).has_lost_only_copy()), (Some(1), false));
}

#[test]
fn records_that_were_given_up_are_not_missed_again() {
    for (log_end, has_records) in [(0, false), (3, true)] {
        let image = start(&fenced(&written(&[1, 2], "2"), 2), 1, false);
        let image = tell(&image, 1, (if log_end == 0 { -1 } else { 0 }, log_end, false));
        let (_, image) = elect(&image, true, &[("t", 0)]);
        assert_eq!((leads(&image), t(&image).has_records), (Some(1), has_records));
        assert!(t(&tell(&image, 1, (1, 9, true))).has_records, "new records count");
    }
}

/// A partition that nobody has written to has lost nothing.
#[test]
fn an_empty_log_of_a_new_partition_leads() {
    let image = created(&three(), assigned("t", &[(0, &[1])]));
    let image = tell(&start(&image, 1, false), 1, (-1, 0, true));
    assert_eq!((leads(&image), t(&image).recovering), (Some(1), false));
}

/// Files of one partition are missing after an ordinary stop: the replica that was under `min.insync.replicas` with it has all.
#[test]
fn missing_files_after_a_clean_stop_are_noticed() {
    let image = written(&[1, 2], "2");
    let image = fenced(&fenced(&image, 2), 1);
    assert_eq!((t(&image).isr.clone(), t(&image).eligible_leader_replicas.clone()), (ids(&[1]), ids(&[2])));
    let image = start(&start(&image, 1, true), 2, true);
    assert_eq!(leads(&image), None, "neither has shown its log");
    let image = tell(&image, 1, (-1, 0, false));
    let image = tell(&image, 2, (0, 7, true));
    let now = t(&image);
    assert_eq!(
        (leads(&image), now.recovering, now.eligible_leader_replicas.clone()),
        (Some(2), false, ids(&[]))
    );
}

/// Who stopped in order and has all its files waits for nobody.
#[test]
fn the_last_one_that_stopped_in_order_leads_at_once() {
    let image = written(&[1, 2], "1");
    let (_, image) = alter_partition(&image, alteration(&image, &[(1, 1)]));
    let image = start(&fenced(&fenced(&image, 2), 1), 1, true);
    assert_eq!(leads(&tell(&image, 1, (0, 7, true))), Some(1));
}

/// A log may have been truncated after its report. So a report from another registration or leader epoch does not count.
#[test]
fn what_was_said_before_counts_for_nothing() {
    let mut image = written(&[1, 2], "1");
    for id in [1, 2] {
        image = start(&image, id, false);
    }
    let told = tell(&image, 1, (0, 9, true));
    let again = start(&told, 1, false);
    assert_eq!(leads(&tell(&again, 2, (0, 7, true))), None, "1 has to tell it again");
    let late = tell_in(&image, 1, t(&image).leader_epoch.0 - 1, (0, 9, true));
    assert!(t(&late).log_reports.is_empty());
}

/// All machines lose power during a reassignment, and only a replica that was being added still has every record. While the partition
/// has no leader, no cancellation and no other target takes that replica away.
#[test]
fn no_replica_leaves_a_partition_without_a_leader() {
    let image = created(&four(), assigned("t", &[(0, &[1, 2])]));
    let (_, image) =
        alter(&image, ResourceType::Topic, "t", false, &[(SET, "min.insync.replicas", Some("2"))]);
    let (_, image) = in_sync(&reassign(&tell(&image, 1, (0, 7, true)), &[3, 4]), &[1, 2, 3]);
    let image = fenced(&fenced(&fenced(&image, 3), 2), 1);
    let image = start(&start(&image, 1, false), 3, false);
    assert_eq!((leads(&image), t(&image).isr.clone()), (None, ids(&[2])));

    let (answer, same) = reassign_within(&image, None, true);
    assert_eq!((answer, t(&same)), (ErrorCode::LeaderNotAvailable, t(&image)));
    for target in [&[2][..], &[4, 1], &[1, 2]] {
        let mut replicas = shape(t(&reassign(&image, target))).0;
        replicas.sort_unstable();
        assert_eq!(replicas, [1, 2, 3, 4], "{target:?}");
    }

    let mut image = start(&reassign(&image, &[2]), 2, false);
    for (id, log_end) in [(1, 7), (2, 7), (3, 9)] {
        assert_eq!(leads(&image), None);
        image = tell(&image, id, (0, log_end, true));
    }
    assert_eq!(leads(&image), Some(3));
    let (_, image) = in_sync(&image, &[3, 2]);
    assert_eq!((leads(&image), shape(t(&image))), (Some(2), (vec![2], vec![], vec![])));
}

/// While somebody leads who was never away, nothing is compared, and who is gone again is not waited for later.
#[test]
fn a_leader_that_lives_makes_comparing_needless() {
    let image = written(&[1, 2, 3], "1");
    let image = start(&image, 2, false);
    assert_eq!((leads(&image), t(&image).returning.clone()), (Some(1), ids(&[2])));
    let gone = fenced(&image, 2);
    assert!(t(&gone).returning.is_empty());
    let epoch = image.broker(BrokerId(2)).unwrap().epoch.0;
    let (_, joined) = alter_partition(&image, alteration(&image, &[(1, 1), (3, 3), (2, epoch)]));
    assert!(t(&joined).returning.is_empty());
}

/// Software that does not tell of its logs is believed, as it was.
#[test]
fn older_software_leads_as_before() {
    let image = written(&[1], "1");
    let image = registered(&image, &registration(1, 9, -1));
    assert_eq!(leads(&super::tests::unfenced(&image, 1)), Some(1));
}

#[test]
fn only_the_present_registration_may_tell() {
    let command = proto::ReportLogs { broker_id: 1, broker_epoch: 77, logs: Vec::new() };
    let properties = BTreeMap::new();
    let image = three();
    let situation = Situation { image: &image, properties: &properties, seed: 1 };
    let refusal = decide(situation, &Command::ReportLogs(command)).unwrap_err();
    assert_eq!(refusal.code, ErrorCode::StaleBrokerEpoch);
}

/// The last replica in sync cannot open its log after a restart, for example because a file has the wrong owner.
#[test]
fn a_log_that_cannot_be_opened_is_not_taken_for_an_empty_one() {
    let image = written(&[1, 2], "1");
    let (_, image) = alter_partition(&image, alteration(&image, &[(1, 1)]));
    let image = start(&fenced(&image, 1), 1, false);
    let image = tell(&tell(&image, 1, (-1, -1, false)), 2, (0, 4, true));
    assert_eq!(leads(&image), None);
    let opened = tell(&image, 1, (0, 7, true));
    assert_eq!((leads(&opened), t(&opened).recovering), (Some(1), false));
    assert_eq!(leads(&tell(&image, 1, (-1, 0, false))), Some(2), "it was empty after all");
    assert_eq!(leads(&elect(&image, true, &[("t", 0)]).1), Some(2));
}
