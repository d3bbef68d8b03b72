//! Streams that take long without giving output, and those of real encoders that come closest to them.

use std::io::{self, Write};

use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};

use super::{Codec, CompressionError, Reader, compress, decompress};

const GZIP_HEADER_BYTES: usize = 10;
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

fn setup_bytes(codec: Codec, compressed: &[u8]) -> Result<u64, CompressionError> {
    let mut reader = Reader::new(codec, compressed)?;
    io::copy(&mut reader, &mut io::sink()).map_err(CompressionError::from_read)?;
    Ok(reader.setup_bytes())
}

/// Random text with so many different letters.
fn text(length: usize, letters: u8) -> Vec<u8> {
    let mut state = 1u32;
    let letter = |_| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        255 - state.to_be_bytes()[0] % letters
    };
    (0..length).map(letter).collect()
}

/// Eight deflate blocks, so that they end with a byte. Each has tables in which only the end of the block has a code.
fn empty_deflate_blocks() -> Vec<u8> {
    // Pairs of a value and its bits. Not the last block, dynamic, 257 + 1 code lengths, which 18 codes describe.
    let mut fields = vec![(0, 1), (2, 2), (0, 5), (0, 5), (14, 4)];
    // Only "many zeros" and "1" have a code.
    fields.extend((0..18).map(|index| (u8::from(index == 2 || index == 17), 3)));
    // 138 + 118 zeros, twice 1, and the end of the block.
    fields.extend([(1, 1), (127, 7), (1, 1), (107, 7), (0, 1), (0, 1), (0, 1)]);
    let bits = |(value, bits): (u8, u8)| (0..bits).map(move |bit| (value >> bit) & 1);
    let bits: Vec<u8> = fields.repeat(8).into_iter().flat_map(bits).collect();
    bits.chunks(8).map(|byte| byte.iter().rfold(0, |byte, bit| (byte << 1) | bit)).collect()
}

/// A member with `plain`, followed by one that has only `blocks`.
fn gzip_with(plain: &[u8], blocks: &[u8]) -> Vec<u8> {
    let empty = compress(Codec::Gzip, None, b"").unwrap();
    let (header, end) = empty.split_at(GZIP_HEADER_BYTES);
    [&compress(Codec::Gzip, None, plain).unwrap(), header, blocks, end].concat()
}

/// A frame with these blocks and an empty last one.
fn zstd_with(window: u8, blocks: &[u8]) -> Vec<u8> {
    [&ZSTD_MAGIC[..], &[0, window], blocks, &[1, 0, 0]].concat()
}

/// One literal with a Huffman table of its own, and no sequences.
const ZSTD_HUFFMAN_BLOCK: [u8; 10] = [0x3c, 0, 0, 0x12, 0xc0, 0, 0x80, 0x10, 0x02, 0];

#[test]
fn many_blocks_without_content_are_refused() {
    let check = |codec: Codec, stream: &dyn Fn(usize) -> Vec<u8>| {
        assert_eq!(setup_bytes(codec, &stream(1)).err(), None);
        assert_eq!(setup_bytes(codec, &stream(10_000)), Err(CompressionError::TooManyBlocks));
    };
    check(Codec::Gzip, &|count| gzip_with(&text(50, 4), &empty_deflate_blocks().repeat(count)));
    // Four empty blocks with the fixed tables.
    check(Codec::Gzip, &|count| gzip_with(b"", &[0x02, 0x08, 0x20, 0x80, 0].repeat(count)));
    check(Codec::Gzip, &|count| gzip_with(b"", &[]).repeat(count));
    check(Codec::Zstd, &|count| zstd_with(0, &ZSTD_HUFFMAN_BLOCK.repeat(count)));
    check(Codec::Zstd, &|count| zstd_with(0, &[0, 0, 0].repeat(count)));
    check(Codec::Zstd, &|count| zstd_with(0, &[]).repeat(count));
}

#[test]
fn output_pays_for_a_limited_number_of_tables() {
    let tables = |count: usize| {
        setup_bytes(Codec::Gzip, &gzip_with(&vec![0; 1 << 20], &empty_deflate_blocks().repeat(count / 8)))
    };
    assert!(tables(8_000).unwrap() > 8_000 * 2_000);
    assert_eq!(tables(40_000), Err(CompressionError::TooManyBlocks));
}

#[test]
fn a_changing_zstandard_window_counts() {
    let frames = |windows: [u8; 2]| {
        setup_bytes(Codec::Zstd, &windows.map(|window| zstd_with(window, &[])).concat().repeat(5))
    };
    assert_eq!(frames([0x88, 0x88]).err(), None);
    assert_eq!(frames([0x80, 0x88]), Err(CompressionError::TooManyBlocks));
}

#[test]
fn an_encoder_may_flush_or_begin_anew_after_each_record() {
    for (record_bytes, letters) in [(7, 200), (20, 2), (40, 4), (70, 16), (300, 4), (2_000, 1), (2_000, 60)] {
        let plain = text(record_bytes * 200, letters);
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
        let mut zstd = zstd::stream::write::Encoder::new(Vec::new(), 3).unwrap();
        zstd.include_checksum(true).unwrap();
        let (mut members, mut frames) = (Vec::new(), Vec::new());
        for record in plain.chunks(record_bytes) {
            for encoder in [&mut gzip as &mut dyn Write, &mut zstd] {
                encoder.write_all(record).unwrap();
                encoder.flush().unwrap();
            }
            members.extend(compress(Codec::Gzip, None, record).unwrap());
            frames.extend(compress(Codec::Zstd, None, record).unwrap());
        }
        for (codec, stream) in [
            (Codec::Gzip, gzip.finish().unwrap()),
            (Codec::Gzip, members),
            (Codec::Zstd, zstd.finish().unwrap()),
            (Codec::Zstd, frames),
        ] {
            assert_eq!(decompress(codec, &stream, plain.len()).unwrap(), plain, "{codec:?} {record_bytes}");
        }
    }
}

#[test]
fn ordinary_streams_need_little_setup() {
    let plain = text(500_000, 20);
    for codec in Codec::ALL {
        assert!(setup_bytes(codec, &compress(codec, None, &plain).unwrap()).unwrap() < 100_000, "{codec:?}");
    }
}

#[test]
fn streams_that_are_cut_off_or_followed_by_garbage_are_refused() {
    for codec in [Codec::Gzip, Codec::Zstd] {
        let whole = compress(codec, None, &text(300, 4)).unwrap();
        for length in 0..whole.len() {
            assert!(setup_bytes(codec, &whole[..length]).is_err(), "{codec:?} {length}");
        }
        assert!(setup_bytes(codec, &[&whole[..], &[0; 20]].concat()).is_err());
    }
}

#[test]
fn gzip_headers_and_checksums_are_checked() {
    let builder = flate2::GzBuilder::new().filename("name").comment("comment").extra(vec![1; 60_000]);
    let mut encoder = builder.write(Vec::new(), flate2::Compression::default());
    encoder.write_all(b"records").unwrap();
    let whole = encoder.finish().unwrap();
    assert_eq!(decompress(Codec::Gzip, &whole, 100).unwrap(), "records");
    for at in [0, 2, whole.len() - 8, whole.len() - 1] {
        let mut damaged = whole.clone();
        damaged[at] ^= 1;
        assert!(decompress(Codec::Gzip, &damaged, 100).is_err(), "{at}");
    }
    let plain_header = compress(Codec::Gzip, None, b"records").unwrap();
    let mut header = plain_header[..GZIP_HEADER_BYTES].to_vec();
    // The flag for a checksum of the header.
    header[3] = 2;
    let mut checksum = flate2::Crc::new();
    checksum.update(&header);
    for (sum, is_right) in [(checksum.sum(), true), (checksum.sum() ^ 1, false)] {
        let member = [&header[..], &sum.to_le_bytes()[..2], &plain_header[GZIP_HEADER_BYTES..]].concat();
        assert_eq!(decompress(Codec::Gzip, &member, 100).is_ok(), is_right);
    }
    let zlib = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::default());
    assert!(decompress(Codec::Gzip, &zlib.finish().unwrap(), 100).is_err());
}

#[test]
fn skippable_zstandard_frames_are_skipped() {
    let skippable = [0x53, 0x2a, 0x4d, 0x18, 2, 0, 0, 0, 7, 7];
    let stream = [&skippable[..], &compress(Codec::Zstd, None, b"records").unwrap(), &skippable].concat();
    assert_eq!(decompress(Codec::Zstd, &stream, 100).unwrap(), "records");
}

#[test]
fn a_small_lz4_frame_gets_a_small_buffer_whatever_it_announces() {
    let small = setup_bytes(Codec::Lz4, &compress(Codec::Lz4, None, b"records").unwrap()).unwrap();
    for (mode, has_size) in [(BlockMode::Independent, false), (BlockMode::Linked, true)] {
        for length in [100, 50_000, 66_000, 270_000, 1_100_000] {
            let plain = vec![0; length];
            let info = FrameInfo::new().block_size(BlockSize::Max4MB).block_mode(mode);
            let mut encoder = FrameEncoder::with_frame_info(
                info.content_size(has_size.then_some(length as u64)),
                Vec::new(),
            );
            encoder.write_all(&plain).unwrap();
            let mut frame = encoder.finish().unwrap();
            assert_eq!(decompress(Codec::Lz4, &frame, length).unwrap(), plain);
            assert_eq!(setup_bytes(Codec::Lz4, &frame).unwrap() == small, length <= 50_000, "{length}");
            frame[5] = 0x60;
            assert!(setup_bytes(Codec::Lz4, &frame).is_err(), "the checksum of the header is wrong");
        }
    }
    let legacy = [0x02, 0x21, 0x4c, 0x18, 2, 0, 0, 0, 0x10, 7];
    assert!(setup_bytes(Codec::Lz4, &legacy).is_err());
}
