//! Invalid bytes: in the files of a log, in data from a leader, and in every type of file that a starting node reads.

#![allow(clippy::unwrap_used, reason = "a step that fails is a failed test")]

mod common;

use bytes::{Bytes, BytesMut};
use common::{abort, create, pairs, path, plain, transactional};
use ottla_ids::{LeaderEpoch, Offset};
use ottla_log::{Log, LogConfig, LogError, OpenOptions, TimeQuery, directory, snapshot};
use ottla_wire::records::set_base_offset;
use proptest::prelude::*;

fn config() -> LogConfig {
    LogConfig { segment_bytes: 1_000, index_interval_bytes: 100, ..LogConfig::default() }
}

/// A log with every kind of file, and its records.
fn filled(root: &std::path::Path) -> Vec<(i64, Vec<u8>, Option<Vec<u8>>)> {
    filled_with(root, config())
}

fn filled_with(root: &std::path::Path, config: LogConfig) -> Vec<(i64, Vec<u8>, Option<Vec<u8>>)> {
    let mut log = create(root, config);
    for n in 0..12 {
        log.append_as_leader(&transactional(9, n, b"k", b"v"), LeaderEpoch(n / 4)).unwrap();
    }
    log.append_as_leader(&abort(9), LeaderEpoch(3)).unwrap();
    log.append_as_leader(&plain(2, 9), LeaderEpoch(3)).unwrap();
    let all = pairs(&log);
    log.close().unwrap();
    all
}

/// I29: what was on disk once is not cut off in silence.
#[test]
fn damage_before_the_recovery_point_is_said_and_nothing_is_changed() {
    let root = tempfile::tempdir().unwrap();
    let mut log = create(root.path(), LogConfig::default());
    for n in 0..10 {
        log.append_as_leader(&plain(1, n), LeaderEpoch(0)).unwrap();
    }
    drop(log);
    let data = path(root.path()).join("00000000000000000000.log");
    let good = std::fs::read(&data).unwrap();
    let options = |recovery_point| OpenOptions { recovery_point, keeps_damage: true, ..Default::default() };
    let open = |recovery_point| Log::open(&path(root.path()), LogConfig::default(), options(recovery_point));
    // The sixth batch.
    let mut bad = good.clone();
    bad[good.len() / 10 * 5 + 80] ^= 1;
    for (bytes, at) in [(bad.clone(), 5), (good[..good.len() / 2].to_vec(), 5), (Vec::new(), 0)] {
        std::fs::write(&data, &bytes).unwrap();
        let Err(LogError::Damaged { offset, recovery_point, .. }) = open(Offset(8)) else {
            panic!("cut at {at}")
        };
        assert_eq!((offset, recovery_point), (Offset(at), Offset(8)));
        assert_eq!(std::fs::read(&data).unwrap(), bytes);
    }
    std::fs::write(&data, &bad).unwrap();
    assert_eq!(open(Offset(5)).unwrap().0.end_offset(), Offset(5), "a torn tail");
}

/// For several segments.
fn small() -> LogConfig {
    LogConfig { segment_bytes: 400, ..config() }
}

/// I29: without its first data files a log would look like one whose old records were deleted, and its followers would delete
/// theirs. Without one in the middle, readers would skip records.
#[test]
fn a_missing_data_file_is_said_and_nothing_is_changed() {
    for (missing, clean_shutdown, has_indexes) in
        [(0, false, true), (0, true, true), (0, true, false), (1, false, true), (1, true, false)]
    {
        let root = tempfile::tempdir().unwrap();
        let all = filled_with(root.path(), small());
        let data = data_files(root.path());
        assert!(data.len() > 2, "{data:?}");
        let end_offset = all.last().unwrap().0 + 1;
        let open = |keeps_damage| {
            let options = OpenOptions {
                recovery_point: Offset(end_offset),
                clean_shutdown,
                keeps_damage,
                ..OpenOptions::default()
            };
            Log::open(&path(root.path()), small(), options)
        };
        let (lost, base) = &data[missing];
        let gone: Vec<_> =
            files(root.path()).into_iter().filter(|file| file.file_stem() == lost.file_stem()).collect();
        let gone = if has_indexes { vec![lost.clone()] } else { gone };
        let aside = tempfile::tempdir().unwrap();
        let aside = |file: &std::path::Path| aside.path().join(file.file_name().unwrap());
        for file in &gone {
            std::fs::copy(file, aside(file)).unwrap();
            std::fs::remove_file(file).unwrap();
        }
        let left = files(root.path());
        for _ in 0..2 {
            let damage = open(true).map(|(log, _)| (log.log_start_offset(), log.end_offset()));
            let Err(LogError::Damaged { offset, .. }) = damage else { panic!("{missing}: {damage:?}") };
            assert_eq!((offset, files(root.path())), (Offset(*base), left.clone()));
        }
        for file in &gone {
            std::fs::copy(aside(file), file).unwrap();
        }
        assert_eq!(pairs(&open(true).unwrap().0), all, "the file is back");
        // Where another replica has everything, the log is cut there and gets the rest again.
        std::fs::remove_file(lost).unwrap();
        let (mut log, report) = open(false).unwrap();
        assert_eq!(
            (log.end_offset(), report.cut_at, report.is_short),
            (Offset(*base), Some(Offset(*base)), true)
        );
        let kept: Vec<_> = all.iter().filter(|record| record.0 < *base).cloned().collect();
        assert_eq!(pairs(&log), kept);
        log.append_as_leader(&plain(1, 50), LeaderEpoch(9)).unwrap();
        log.close().unwrap();
        let options = OpenOptions { clean_shutdown, keeps_damage: true, ..OpenOptions::default() };
        let log = Log::open(&path(root.path()), small(), options).unwrap().0;
        assert_eq!(log.end_offset(), Offset(base + 1), "nothing is missing any more");
    }
}

/// Readers would skip the records that were in the rest of the file.
#[test]
fn a_data_file_that_has_lost_its_end_counts_as_missing() {
    for (short, clean_shutdown, kept_part) in
        [(0, true, 0), (1, true, 0), (1, false, 0), (1, true, 1), (1, false, 1)]
    {
        let root = tempfile::tempdir().unwrap();
        let all = filled_with(root.path(), small());
        let open = |keeps_damage| {
            let recovery_point = all.last().unwrap().0 + 1;
            let options = OpenOptions {
                recovery_point: Offset(recovery_point),
                clean_shutdown,
                keeps_damage,
                ..OpenOptions::default()
            };
            Log::open(&path(root.path()), small(), options)
        };
        let (file, base) = data_files(root.path()).remove(short);
        let bytes = std::fs::read(&file).unwrap();
        std::fs::write(&file, &bytes[..bytes.len() / 2 * kept_part]).unwrap();
        assert!(matches!(open(true), Err(LogError::Damaged { offset, .. }) if offset == Offset(base)));
        let (log, report) = open(false).unwrap();
        assert_eq!(
            (log.end_offset(), report.cut_at, report.is_short),
            (Offset(base), Some(Offset(base)), true)
        );
    }
}

/// Apache Kafka's cleaner removes the last batches of a segment, or all of them. Without a checkpoint, recovery reads those segments too.
#[test]
fn gaps_that_kafka_has_left_are_kept_and_lost_tails_are_not() {
    for (kept_batches, is_from_kafka) in [(0, true), (1, true), (0, false), (1, false)] {
        let root = tempfile::tempdir().unwrap();
        let all = filled_with(root.path(), small());
        let data = data_files(root.path());
        let ((file, base), next) = (&data[1], data[2].1);
        let bytes = std::fs::read(file).unwrap();
        std::fs::write(file, &bytes[..kept_batches * transactional(9, 0, b"k", b"v").len()]).unwrap();
        let gap = base + i64::try_from(kept_batches).unwrap()..next;
        assert!(!gap.is_empty());
        if is_from_kafka {
            std::fs::remove_file(path(root.path()).join("segment-list.deleted")).unwrap();
            common::open(root.path(), small(), true).close().unwrap();
        }
        let options = OpenOptions { keeps_damage: true, ..OpenOptions::default() };
        let (log, _) = Log::open(&path(root.path()), small(), options).unwrap();
        let is_left = |offset: &i64| *offset < gap.start || (is_from_kafka && *offset >= gap.end);
        let left: Vec<_> = all.into_iter().filter(|(offset, ..)| is_left(offset)).collect();
        assert_eq!(pairs(&log), left, "{kept_batches} {is_from_kafka}");
    }
}

/// Without them, consumers with `read_committed` would get aborted records.
#[test]
fn lost_transaction_indexes_are_built_again() {
    type Loss = fn(&std::path::Path, &str);
    let losses: [Loss; 3] = [
        |file, name| {
            if name.ends_with(".txnindex") {
                std::fs::remove_file(file).unwrap();
            }
        },
        |file, name| {
            if name.ends_with(".txnindex") {
                std::fs::write(file, []).unwrap();
            }
        },
        |file, name| {
            if name.ends_with("index") || name.starts_with("segment-list") {
                std::fs::remove_file(file).unwrap();
            }
        },
    ];
    for (config, clean_shutdown) in [(small(), true), (small(), false), (LogConfig::default(), true)] {
        for (number, lose) in losses.iter().enumerate() {
            let root = tempfile::tempdir().unwrap();
            let mut log = create(root.path(), config.clone());
            for sequence in 0..10 {
                log.append_as_leader(&transactional(9, sequence, b"k", b"v"), LeaderEpoch(0)).unwrap();
                log.append_as_leader(&abort(9), LeaderEpoch(0)).unwrap();
            }
            let options =
                OpenOptions { recovery_point: log.end_offset(), clean_shutdown, ..OpenOptions::default() };
            log.close().unwrap();
            let indexes = || {
                let found = files(root.path())
                    .into_iter()
                    .filter(|file| file.extension().is_some_and(|it| it == "txnindex"));
                found.map(|file| (std::fs::read(&file).unwrap(), file)).collect::<Vec<_>>()
            };
            let before = indexes();
            assert!(!before.is_empty());
            for file in files(root.path()) {
                lose(&file, file.file_name().unwrap().to_str().unwrap());
            }
            Log::open(&path(root.path()), config.clone(), options).unwrap();
            assert_eq!(indexes(), before, "loss {number}, clean: {clean_shutdown}");
        }
    }
}

/// The data files of a log and their first offsets.
fn data_files(root: &std::path::Path) -> Vec<(std::path::PathBuf, i64)> {
    let base = |file: &std::path::Path| file.file_stem()?.to_str()?.parse().ok();
    let data = files(root).into_iter().filter(|file| file.extension().is_some_and(|it| it == "log"));
    data.filter_map(|file| base(&file).map(|base| (file, base))).collect()
}

/// The disk that cannot read the list may have lost data files as well.
#[test]
fn a_log_whose_list_of_files_cannot_be_read_is_not_opened() {
    let root = tempfile::tempdir().unwrap();
    let all = filled(root.path());
    let open = || Log::open(&path(root.path()), config(), OpenOptions::default());
    let list = path(root.path()).join("segment-list.deleted");
    let aside = root.path().join("aside");
    std::fs::rename(&list, &aside).unwrap();
    std::fs::create_dir(&list).unwrap();
    assert!(matches!(open(), Err(LogError::Io { .. })));
    std::fs::remove_dir(&list).unwrap();
    std::fs::rename(&aside, &list).unwrap();
    assert_eq!(pairs(&open().unwrap().0), all);
}

/// A healthy replica must not go offline: whatever the log removes itself, and whatever others have removed that know nothing of the
/// list of its files, is not missing.
#[test]
fn files_that_were_removed_on_purpose_are_not_missing() {
    type Change = fn(Log, &std::path::Path);
    let retention: Change = |mut log, _| {
        log.set_config(LogConfig { retention_bytes: 1, ..small() });
        assert!(!log.delete_old_segments(10, log.end_offset()).unwrap().is_empty());
    };
    let deleted_records: Change = |mut log, _| {
        log.increment_log_start_offset(Offset(6)).unwrap();
        assert!(!log.delete_old_segments(10, log.end_offset()).unwrap().is_empty());
    };
    let truncation: Change = |mut log, _| {
        log.truncate_to(Offset(5)).unwrap();
        for _ in 0..20 {
            log.append_as_leader(&plain(2, 50), LeaderEpoch(9)).unwrap();
        }
    };
    let new_start: Change = |mut log, _| {
        log.truncate_fully_and_start_at(Offset(1_000)).unwrap();
        for _ in 0..20 {
            log.append_as_leader(&plain(2, 50), LeaderEpoch(9)).unwrap();
        }
    };
    let compaction: Change = |mut log, _| {
        log.set_config(LogConfig { segment_bytes: 1 << 20, compacts: true, ..small() });
        log.update_high_watermark(log.end_offset());
        common::compact_all(&mut log, None, 10, 1 << 10);
    };
    // Apache Kafka, and versions of Ottla without the list, remove such files when they open a log.
    let another_program: Change = |log, root| {
        log.close().unwrap();
        let first = data_files(root).remove(0).0;
        for file in files(root) {
            if file.to_str().unwrap().ends_with(".deleted") || file == first {
                std::fs::remove_file(file).unwrap();
            }
        }
    };
    for (number, change) in [retention, deleted_records, truncation, new_start, compaction, another_program]
        .into_iter()
        .enumerate()
    {
        let root = tempfile::tempdir().unwrap();
        filled_with(root.path(), small());
        let log = common::open(root.path(), small(), true);
        change(log, root.path());
        let options = OpenOptions {
            recovery_point: Offset::MAX,
            clean_shutdown: true,
            keeps_damage: true,
            ..Default::default()
        };
        let opened = Log::open(&path(root.path()), small(), options);
        assert!(opened.is_ok(), "{number}: {opened:?}");
    }
}

/// I49: a follower takes only sound batches, and a leader's damage does not take it offline.
#[test]
fn a_follower_refuses_a_batch_with_a_flipped_byte() {
    let root = tempfile::tempdir().unwrap();
    let mut log = create(root.path(), config());
    let good = plain(2, 5);
    for at in 0..good.len() {
        // Offset and leader epoch lie outside of the checksum: they are checked by what they say.
        if at < 8 || (12..16).contains(&at) {
            continue;
        }
        let mut bad = good.clone();
        bad[at] ^= 0x10;
        match log.append_as_follower(&bad.freeze(), LeaderEpoch(0)) {
            Err(LogError::Malformed { .. } | LogError::NotContiguous { .. }) => {}
            // A length beyond the end is a batch that has not come whole.
            Ok(info) => assert!(info.last_offset < info.first_offset && (8..12).contains(&at), "byte {at}"),
            other => panic!("byte {at}: {other:?}"),
        }
    }
    assert_eq!(log.append_as_follower(&good.freeze(), LeaderEpoch(0)).unwrap().last_offset, Offset(1));
}

/// The names of all files of the log.
fn files(root: &std::path::Path) -> Vec<std::path::PathBuf> {
    let mut found: Vec<_> =
        std::fs::read_dir(path(root)).unwrap().map(|entry| entry.unwrap().path()).collect();
    found.sort();
    found
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    /// I26, I28: whatever a file of a log contains, opening the log does not panic. It keeps a prefix of the old log or reports
    /// what is wrong, and the log can then continue.
    #[test]
    fn whatever_a_file_holds_a_prefix_is_kept(
        which in any::<prop::sample::Index>(),
        noise in prop::collection::vec(any::<u8>(), 0..400),
        at in any::<prop::sample::Index>(),
        clean_shutdown in any::<bool>(),
        replaces in any::<bool>(),
    ) {
        let root = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let expected = filled(root.path());
        let all = files(root.path());
        let file = which.get(&all);
        let is_data = file.extension().is_some_and(|extension| extension == "log");
        let mut content = std::fs::read(file).unwrap();
        let from = if replaces || content.is_empty() { 0 } else { at.index(content.len()) };
        content.truncate(from);
        content.extend(&noise);
        std::fs::write(file, content).unwrap();
        let options = OpenOptions { clean_shutdown, recovery_point: Offset(0), ..Default::default() };
        let Ok((mut log, _)) = Log::open(&path(root.path()), config(), options) else { return Ok(()) };
        // A clean stop vouches for the closed segments: their damage is met by who reads them.
        if !(clean_shutdown && is_data) {
            let found = pairs(&log);
            prop_assert!(expected.starts_with(&found), "{}: {found:?}", file.display());
            prop_assert!(is_data || found.len() == expected.len(), "{}: {found:?}", file.display());
        }
        let end = log.end_offset();
        let mut next = BytesMut::from(&plain(1, 50)[..]);
        set_base_offset(&mut next, end.0);
        prop_assert_eq!(log.append_as_leader(&next, LeaderEpoch(9)).unwrap().first_offset, end);
        let _ = log.segments().find_time(TimeQuery::AtOrAfter(3));
        let _ = log.segments().find_time(TimeQuery::Newest);
        let _ = log.segments().aborted_transactions(Offset(0), end);
        let _ = log.read(log.log_start_offset(), 10_000, end, true);
        let _ = log.truncate_to(Offset(end.0 / 2));
    }

    /// The files of a whole log directory, and snapshots, read from noise.
    #[test]
    fn noise_is_no_checkpoint(noise in prop::collection::vec(any::<u8>(), 0..300), is_text in any::<bool>()) {
        let root = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let noise: Vec<u8> = if is_text { noise.iter().map(|byte| b"0123 -\nabc="[usize::from(*byte) % 11]).collect() } else { noise };
        let file = root.path().join("meta.properties");
        std::fs::write(&file, &noise).unwrap();
        let _ = directory::read_owner(root.path());
        let _ = directory::read_checkpoint(&file);
        let _ = snapshot::read(&file);
        std::fs::write(root.path().join("partition.metadata"), &noise).unwrap();
        let _ = directory::read_topic_id(root.path());
        std::fs::write(root.path().join(".kafka_cleanshutdown"), &noise).unwrap();
        let _ = directory::read_clean_shutdown(root.path());
    }

    /// What a leader sends may be anything.
    #[test]
    fn noise_is_no_batch(noise in prop::collection::vec(any::<u8>(), 0..300), at in any::<prop::sample::Index>()) {
        let root = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let mut log = create(root.path(), config());
        let mut sent = plain(3, 5).to_vec();
        let from = at.index(sent.len());
        sent.truncate(from);
        sent.extend(noise);
        if let Ok(info) = log.append_as_follower(&Bytes::from(sent), LeaderEpoch(0)) {
            prop_assert!(info.last_offset < info.first_offset);
        }
        prop_assert_eq!(log.end_offset(), Offset(0));
    }
}
