//! Streams that Java's libraries cannot read. Producers must not send them, but they stay readable in a log.

use std::io::Write;

use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};

use super::{Codec, EMPTY_STREAMS_MAX, compress, decompress};
use crate::records::{
    BATCH_OVERHEAD_BYTES, BatchBuilder, BatchHeader, BatchOptions, HEADER_BYTES, ProduceRules, RefusalReason,
    TimestampType, set_max_timestamp, validate_produce,
};

/// Whether a producer may send a record with a value of this size, compressed by `pack`.
fn is_accepted(codec: Codec, value_bytes: usize, pack: impl Fn(&[u8]) -> Vec<u8>) -> bool {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.add(0, None, Some(&vec![7; value_bytes]), &[]).unwrap();
    let plain = builder.finish().unwrap();
    let compressed = pack(&plain[HEADER_BYTES..]);
    assert_eq!(decompress(codec, &compressed, plain.len()).unwrap(), plain[HEADER_BYTES..]);

    let header = BatchHeader {
        batch_length: i32::try_from(HEADER_BYTES + compressed.len() - BATCH_OVERHEAD_BYTES).unwrap(),
        attributes: codec.id(),
        ..BatchHeader::parse(&plain).unwrap()
    };
    let mut batch = [&header.to_bytes()[..], &compressed].concat();
    // This renews the checksum.
    set_max_timestamp(&mut batch, TimestampType::CreateTime, 0).unwrap();
    let Err(refusal) = validate_produce(&batch, &ProduceRules::default()) else { return true };
    assert_eq!(refusal.reason, RefusalReason::InvalidRecord);
    assert!(refusal.message.contains("Java clients cannot read"), "{refusal}");
    false
}

fn lz4(info: FrameInfo, plain: &[u8]) -> Vec<u8> {
    let mut encoder = FrameEncoder::with_frame_info(info.block_size(BlockSize::Max64KB), Vec::new());
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn an_lz4_frame_needs_independent_blocks() {
    for value_bytes in [10, 100_000] {
        let accepted = [BlockMode::Independent, BlockMode::Linked].map(|mode| {
            is_accepted(Codec::Lz4, value_bytes, |plain| lz4(FrameInfo::new().block_mode(mode), plain))
        });
        assert_eq!(accepted, [true, false]);
    }
}

#[test]
fn an_lz4_frame_needs_its_end_mark() {
    for options in 0..8 {
        let (has_block_checksums, has_checksum, has_size) =
            (options & 1 != 0, options & 2 != 0, options & 4 != 0);
        let whole = |plain: &[u8]| {
            let info = FrameInfo::new().block_checksums(has_block_checksums).content_checksum(has_checksum);
            lz4(info.content_size(has_size.then_some(plain.len() as u64)), plain)
        };
        assert!(is_accepted(Codec::Lz4, 100_000, whole));
        assert!(is_accepted(Codec::Lz4, 100_000, |plain| [whole(plain), vec![1; 3]].concat()));
        for missing in [1, 4] {
            let cut = |plain: &[u8]| {
                let mut frame = whole(plain);
                frame.truncate(frame.len() - missing - usize::from(has_checksum) * 4);
                frame
            };
            assert!(!is_accepted(Codec::Lz4, 100_000, cut), "{options} {missing}");
        }
    }
}

#[test]
fn only_a_few_streams_may_be_empty() {
    for codec in [Codec::Gzip, Codec::Snappy] {
        let empty = compress(codec, None, b"").unwrap();
        let accepted = [EMPTY_STREAMS_MAX, EMPTY_STREAMS_MAX + 1].map(|count| {
            is_accepted(codec, 100_000, |plain| {
                [compress(codec, None, plain).unwrap(), empty.repeat(count)].concat()
            })
        });
        assert_eq!(accepted, [true, false], "{codec:?}");
    }
}

#[test]
fn a_later_snappy_header_needs_its_magic_and_a_version() {
    let with = |at: usize, byte: u8| {
        is_accepted(Codec::Snappy, 10, |plain| {
            let mut second = compress(Codec::Snappy, None, &plain[5..]).unwrap();
            second[at] = byte;
            [compress(Codec::Snappy, None, &plain[..5]).unwrap(), second].concat()
        })
    };
    assert_eq!([with(11, 1), with(11, 0), with(5, 0)], [true, false, false]);
}

#[test]
fn even_a_small_zstd_frame_may_not_ask_for_a_huge_window() {
    let accepted = [17 << 3, 18 << 3].map(|window| {
        is_accepted(Codec::Zstd, 10, |plain| {
            let length = u8::try_from(plain.len()).unwrap();
            // The header states the size of the content, which is in one raw block.
            [&[0x28, 0xb5, 0x2f, 0xfd, 0x80, window, length, 0, 0, 0, (length << 3) | 1, 0, 0][..], plain]
                .concat()
        })
    });
    assert_eq!(accepted, [true, false]);
}
