//! Property tests of batches: whatever is built can be read back, and no input can cause a panic or use more memory than it
//! should.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test, in helpers too")]

use bytes::Bytes;
use ottla_wire::compression::{Codec, decompress};
use ottla_wire::records::inspect::{Field, Inspector};
use ottla_wire::records::validate::validate_inspected;
use ottla_wire::records::{
    Batch, BatchBuilder, BatchOptions, BatchSlices, Batches, ProduceRules, RecordHead, TimestampType,
    validate_produce, verify_crc,
};
use proptest::collection::vec;
use proptest::option::of;
use proptest::prelude::*;

type Header = (Vec<u8>, Option<Vec<u8>>);
type Row = (i64, Option<Vec<u8>>, Option<Vec<u8>>, Vec<Header>);

fn rows() -> impl Strategy<Value = Vec<Row>> {
    let bytes = || vec(any::<u8>(), 0..200);
    vec((any::<i64>(), of(bytes()), of(bytes()), vec((vec(any::<u8>(), 0..9), of(bytes())), 0..4)), 1..20)
}

fn codec() -> impl Strategy<Value = Codec> {
    proptest::sample::select(&Codec::ALL[..])
}

fn built(codec: Codec, rows: &[Row]) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions { codec, ..BatchOptions::default() });
    for (timestamp, key, value, headers) in rows {
        let headers: Vec<_> = headers.iter().map(|(key, value)| (&key[..], value.as_deref())).collect();
        builder.add(*timestamp, key.as_deref(), value.as_deref(), &headers).unwrap();
    }
    builder.finish().unwrap()
}

/// Reads everything there is to read; must end without a panic.
fn read_all(bytes: &Bytes) {
    for item in BatchSlices::new(bytes) {
        let Ok((_, batch)) = item else { break };
        let _ = verify_crc(batch);
    }
    for batch in Batches::new(bytes.clone()) {
        let Ok(batch) = batch else { break };
        if let Ok(records) = batch.records_limited(1 << 20) {
            for record in records {
                let _ = record;
            }
        }
        if let Ok(heads) = batch.heads(100) {
            heads.for_each(drop);
        }
    }
    let _ = validate_produce(bytes, &ProduceRules { decompressed_bytes_max: 1 << 20, ..Default::default() });
}

/// Makes the checksum right, so that the checks behind it are reached.
fn seal(batch: &mut [u8]) {
    if batch.len() > 21 {
        let crc = crc_fast::crc32_iscsi(&batch[21..]);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
    }
}

/// Makes the validation read every record field by field.
struct AcceptsAll;

impl Inspector for AcceptsAll {
    fn field(&mut self, _: Field, _: Option<&[u8]>) {}

    fn record(&mut self) -> Result<(), String> {
        Ok(())
    }
}

/// Rules that most records from [`ordinary_rows`] follow, and some just break.
fn narrow_rules() -> impl Strategy<Value = ProduceRules> {
    (any::<(bool, bool)>(), 90..110i64, 90..110i64, 5..60u64, 15..60u64).prop_map(
        |((keys_required, has_log_time), before_ms, after_ms, items_max, record_bytes_max)| ProduceRules {
            keys_required,
            timestamp_type: if has_log_time {
                TimestampType::LogAppendTime
            } else {
                TimestampType::CreateTime
            },
            timestamp_before_max_ms: before_ms,
            timestamp_after_max_ms: after_ms,
            items_max,
            record_bytes_max,
            ..ProduceRules::default()
        },
    )
}

/// Their fields are short, so that a changed byte is often a length.
fn ordinary_rows() -> impl Strategy<Value = Vec<Row>> {
    let bytes = || vec(0..4u8, 0..4);
    let key = proptest::option::weighted(0.95, bytes());
    vec((-100..100i64, key, of(bytes()), vec((bytes(), of(bytes())), 0..4)), 1..8)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(5_000))]

    #[test]
    fn the_fast_check_of_ordinary_records_changes_no_verdict(
        rows in ordinary_rows(),
        rules in narrow_rules(),
        changes in vec((any::<prop::sample::Index>(), prop_oneof![0..6u8, any::<u8>()]), 0..3),
        is_compressed in any::<bool>(),
    ) {
        let mut bytes = built(if is_compressed { Codec::Lz4 } else { Codec::None }, &rows).to_vec();
        for (at, to) in changes {
            *at.get_mut(&mut bytes[61..]) = to;
        }
        seal(&mut bytes);
        prop_assert_eq!(validate_produce(&bytes, &rules), validate_inspected(&bytes, &rules, Some(&mut AcceptsAll)));
    }
}

proptest! {
    #[test]
    fn what_is_built_is_read_back(rows in rows(), codec in codec()) {
        let bytes = built(codec, &rows);
        let batch = Batch::parse(&bytes).unwrap();
        batch.verify_crc().unwrap();
        let read: Vec<Row> = batch.records().unwrap().map(|record| {
            let record = record.unwrap();
            let headers = record.headers.iter().map(|h| (h.key.to_vec(), h.value.as_ref().map(|v| v.to_vec())));
            (record.timestamp, record.key.map(|k| k.to_vec()), record.value.map(|v| v.to_vec()), headers.collect())
        }).collect();
        prop_assert_eq!(read, rows);
    }

    #[test]
    fn heads_are_the_records_without_what_follows_the_key(rows in rows(), codec in codec(), key_bytes_max in 0usize..250) {
        let batch = Batch::parse(&built(codec, &rows)).unwrap();
        let heads: Vec<_> = batch.heads(key_bytes_max).unwrap().map(Result::unwrap).collect();
        let expected: Vec<_> = batch.records().unwrap().map(Result::unwrap).map(|record| RecordHead {
            offset: record.offset,
            timestamp: record.timestamp,
            key: record.key.filter(|key| key.len() <= key_bytes_max),
        }).collect();
        prop_assert_eq!(heads, expected);
    }

    #[test]
    fn a_partial_batch_at_the_end_is_reported(rows in rows(), cut in 1usize..60) {
        let bytes = built(Codec::None, &rows);
        let two = Bytes::from([&bytes[..], &bytes[..bytes.len() - cut]].concat());
        let mut batches = BatchSlices::new(&two);
        prop_assert_eq!(batches.by_ref().count(), 1);
        prop_assert_eq!(batches.position(), bytes.len());
        prop_assert_eq!(batches.tail().len(), bytes.len() - cut);
    }

    #[test]
    fn random_bytes_never_panic(bytes in vec(any::<u8>(), 0..300)) {
        read_all(&bytes.into());
    }

    #[test]
    fn random_records_behind_a_good_header_never_panic(records in vec(any::<u8>(), 0..300), codec in 0u8..8, count in any::<i32>()) {
        let mut bytes = built(Codec::None, &[(0, None, None, vec![])])[..61].to_vec();
        bytes.extend_from_slice(&records);
        let length = i32::try_from(bytes.len() - 12).unwrap();
        bytes[8..12].copy_from_slice(&length.to_be_bytes());
        bytes[22] = codec;
        bytes[57..61].copy_from_slice(&count.to_be_bytes());
        bytes[23..27].copy_from_slice(&count.wrapping_sub(1).to_be_bytes());
        seal(&mut bytes);
        read_all(&bytes.into());
    }

    #[test]
    fn changed_bytes_never_panic_and_the_checksum_notices(rows in rows(), codec in codec(), at in any::<prop::sample::Index>(), to in 1u8..) {
        let mut bytes = built(codec, &rows).to_vec();
        let at = at.index(bytes.len());
        bytes[at] ^= to;
        if at >= 17 {
            prop_assert!(verify_crc(&bytes).is_err());
        }
        read_all(&bytes.clone().into());
        seal(&mut bytes);
        read_all(&bytes.into());
    }

    #[test]
    fn random_bytes_never_panic_a_codec(bytes in vec(any::<u8>(), 0..300), codec in codec()) {
        let _ = decompress(codec, &bytes, 1 << 20);
    }
}
