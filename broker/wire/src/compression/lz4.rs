//! Reads an LZ4 frame with a buffer that fits its size.
//!
//! The decoder clears a buffer as large as the blocks that the header announces, and some clients announce 4 MiB for any batch.
//! So the decoder gets a header with the smallest size that is enough. It stops at the end of the first frame, as Java's does.

use std::io::{Chain, Cursor, Read, Take};

use lz4_flex::frame::FrameDecoder;
use twox_hash::XxHash32;

use super::CompressionError;

const MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
/// The magic, flags, block size, content size, dictionary ID and checksum.
const HEADER_BYTES_MAX: usize = 19;
const FLAGS_AT: usize = 4;
const BLOCK_SIZE_AT: usize = 5;
const HAS_CONTENT_CHECKSUM: u8 = 4;
const HAS_BLOCK_CHECKSUMS: u8 = 0x10;
const HAS_INDEPENDENT_BLOCKS: u8 = 0x20;
/// In the length of a block.
const IS_UNCOMPRESSED: u32 = 1 << 31;

/// The values of the header's block size, and their bytes.
const BLOCK_SIZES: [(u8, u64); 4] = [(0x40, 64 << 10), (0x50, 256 << 10), (0x60, 1 << 20), (0x70, 4 << 20)];
/// A compressed byte adds at most this to the length of a match.
const EXPANSION_MAX: u64 = 255;
/// To clear so many bytes takes as long as to check one.
const CLEARED_PER_SETUP_BYTE: u64 = 64;

pub(super) type Reader<B> = FrameDecoder<Chain<Take<Cursor<[u8; HEADER_BYTES_MAX]>>, Cursor<B>>>;

/// Also returns the setup that the buffer takes.
pub(super) fn reader<B: AsRef<[u8]>>(compressed: B) -> Result<(Reader<B>, u64), CompressionError> {
    let damaged = || CompressionError::Damaged("the header of the lz4 frame is invalid".to_owned());
    let all = compressed.as_ref();
    // This also refuses LZ4's legacy format, with its blocks of 8 MiB. Kafka and its clients cannot read that.
    let flags = *all.get(FLAGS_AT).filter(|_| all.starts_with(&MAGIC)).ok_or_else(damaged)?;
    let checksum_at = checksum_at(flags);
    let mut header = [0; HEADER_BYTES_MAX];
    header[..=checksum_at].copy_from_slice(all.get(..=checksum_at).ok_or_else(damaged)?);

    let announced =
        BLOCK_SIZES.into_iter().find(|size| size.0 == header[BLOCK_SIZE_AT]).ok_or_else(damaged)?;
    let enough = BLOCK_SIZES.into_iter().find(|size| size.1 >= all.len() as u64 * EXPANSION_MAX);
    let (block_size, block_bytes) = enough.unwrap_or(announced).min(announced);
    let checksum = |header: &[u8]| XxHash32::oneshot(0, &header[FLAGS_AT..checksum_at]).to_le_bytes()[1];
    if checksum(&header) != header[checksum_at] {
        return Err(damaged());
    }
    header[BLOCK_SIZE_AT] = block_size;
    header[checksum_at] = checksum(&header);

    let header_bytes = checksum_at as u64 + 1;
    let mut blocks = Cursor::new(compressed);
    blocks.set_position(header_bytes);
    let frame = Cursor::new(header).take(header_bytes).chain(blocks);
    Ok((FrameDecoder::new(frame), block_bytes / CLEARED_PER_SETUP_BYTE))
}

/// Where the last byte of the header is. The content size and the dictionary ID are optional.
fn checksum_at(flags: u8) -> usize {
    BLOCK_SIZE_AT + 1 + usize::from(flags & 8 != 0) * 8 + usize::from(flags & 1 != 0) * 4
}

pub(super) fn flaw_for_java<B: AsRef<[u8]>>(reader: &Reader<B>) -> Option<&'static str> {
    let frame = reader.get_ref().get_ref().1.get_ref().as_ref();
    let flags = *frame.get(FLAGS_AT)?;
    if flags & HAS_INDEPENDENT_BLOCKS == 0 {
        return Some("the lz4 frame has linked blocks instead of independent ones");
    }
    after_frame(frame, flags).is_none().then_some("the lz4 frame has no end mark")
}

/// Goes from block to block by their lengths. `None`: the bytes end before the frame does.
fn after_frame(frame: &[u8], flags: u8) -> Option<&[u8]> {
    let checksum_bytes = |flag: u8| if flags & flag == 0 { 0 } else { 4 };
    let mut rest = frame.get(checksum_at(flags) + 1..)?;
    loop {
        let (length, block) = rest.split_first_chunk()?;
        match (u32::from_le_bytes(*length) & !IS_UNCOMPRESSED) as usize {
            0 => return block.get(checksum_bytes(HAS_CONTENT_CHECKSUM)..),
            length => rest = block.get(length + checksum_bytes(HAS_BLOCK_CHECKSUMS)..)?,
        }
    }
}
