//! Hands Zstandard frames to the decoder block by block, to count their [`Setup`]. RFC 8878 describes the headers.

use std::io::{self, BufRead, Read};

use super::setup::Setup;
use super::{ZSTD_WINDOW_LOG_MAX, damaged};

const MAGIC: usize = 0xfd2f_b528;
/// With any value in the lowest four bits.
const SKIPPABLE_MAGIC: usize = 0x184d_2a50;

/// Setup for the decoder itself.
pub(super) const DECODER_BYTES: u64 = 8 << 10;
/// Setup for a frame, for a block, for the Huffman table of its literals, and for each of the three tables of its sequences.
const FRAME_BYTES: u64 = 256;
const BLOCK_BYTES: u64 = 64;
const HUFFMAN_TABLE_BYTES: u64 = 2 << 10;
const SEQUENCE_TABLE_BYTES: u64 = 2 << 10;
/// Setup for a frame with another large window than the last one: the decoder may get new memory from the system for it.
const WINDOW_BYTES: u64 = 16 << 10;
/// The descriptors of windows of 128 KiB and of 8 MiB. Up to that size, the first window is part of [`DECODER_BYTES`].
const LARGE_WINDOW_MIN: usize = 7 << 3;
const USUAL_WINDOW_MAX: usize = 13 << 3;
/// The descriptor of the largest window. The decoder does not check it if a whole frame fits into the room that is left in the
/// caller's buffer, and a consumer may have less room.
const WINDOW_MAX: usize = (ZSTD_WINDOW_LOG_MAX as usize - 10) << 3;

/// The compressed bytes, of which the decoder sees only those that are counted.
pub(super) struct Blocks<B> {
    compressed: B,
    at: usize,
    counted: usize,
    /// Within a frame: the length of the checksum after its last block.
    checksum_bytes: Option<usize>,
    /// The descriptor of the last large window.
    window: Option<usize>,
    pub(super) setup: Setup,
    pub(super) flaw_for_java: Option<&'static str>,
}

impl<B: AsRef<[u8]>> Blocks<B> {
    pub(super) fn new(compressed: B, setup: Setup) -> Self {
        Self { compressed, at: 0, counted: 0, checksum_bytes: None, window: None, setup, flaw_for_java: None }
    }

    /// Passes the next block, with the header and the checksum of its frame: the decoder is faster if it sees a small frame whole.
    /// Returns their setup, or `None` if they are damaged.
    fn count_block(&mut self) -> Option<u64> {
        let all = self.compressed.as_ref();
        let rest = &mut all.get(self.counted..)?;
        let mut setup = BLOCK_BYTES;
        if self.checksum_bytes.is_none() {
            let magic = number(rest, 4)?;
            if magic & !0xf == SKIPPABLE_MAGIC {
                let length = number(rest, 4)?;
                self.counted = all.len() - rest.get(length..)?.len();
                return Some(FRAME_BYTES);
            }
            let flags = number(rest, 1).filter(|_| magic == MAGIC)?;
            let is_single_segment = flags & 0x20 != 0;
            let window = if is_single_segment { 0 } else { number(rest, 1)? };
            if window > WINDOW_MAX {
                self.flaw_for_java = Some("the window of a zstd frame is larger than 128 MiB");
            }
            if window >= LARGE_WINDOW_MIN
                && self.window.replace(window).map_or(window > USUAL_WINDOW_MAX, |last| last != window)
            {
                setup += WINDOW_BYTES;
            }
            let dictionary_id_bytes = [0, 1, 2, 4][flags & 3];
            let content_size_bytes = [usize::from(is_single_segment), 2, 4, 8][flags >> 6];
            rest.split_off(..dictionary_id_bytes + content_size_bytes)?;
            self.checksum_bytes = Some(if flags & 4 == 0 { 0 } else { 4 });
            setup += FRAME_BYTES;
        }
        let header = number(rest, 3)?;
        let (is_last, kind, length) = (header & 1 != 0, (header >> 1) & 3, header >> 3);
        // Kind 1 repeats a single byte, and kind 2 is compressed.
        let content = rest.split_off(..if kind == 1 { 1 } else { length })?;
        if kind == 2 && !content.is_empty() {
            setup += tables(content)?;
        }
        if is_last {
            rest.split_off(..self.checksum_bytes.take()?)?;
        }
        self.counted = all.len() - rest.len();
        Some(setup)
    }
}

/// The setup for the new tables of a compressed block.
fn tables(mut block: &[u8]) -> Option<u64> {
    let rest = &mut block;
    let first = usize::from(*rest.first()?);
    // Literals are raw (0), one repeated byte (1), or coded with a new table (2) or with the last one (3).
    let (kind, size_format) = (first & 3, (first >> 2) & 3);
    let length = match (kind, size_format) {
        (0 | 1, 0 | 2) => number(rest, 1)? >> 3,
        (0 | 1, 1) => number(rest, 2)? >> 4,
        (0 | 1, _) => number(rest, 3)? >> 4,
        (_, 0 | 1) => number(rest, 3)? >> 14,
        (_, 2) => number(rest, 4)? >> 18,
        _ => number(rest, 5)? >> 22,
    };
    rest.split_off(..if kind == 1 { 1 } else { length })?;
    let sequences = match number(rest, 1)? {
        few @ 0..128 => few,
        255 => number(rest, 2)? + 0x7f00,
        high => ((high - 128) << 8) + number(rest, 1)?,
    };
    let modes = if sequences == 0 { 0 } else { number(rest, 1)? };
    let new_tables = [2, 4, 6].into_iter().filter(|shift| (modes >> shift) & 3 == 2).count() as u64;
    Some(u64::from(kind == 2) * HUFFMAN_TABLE_BYTES + new_tables * SEQUENCE_TABLE_BYTES)
}

/// Takes a little-endian number.
fn number(rest: &mut &[u8], bytes: usize) -> Option<usize> {
    Some(rest.split_off(..bytes)?.iter().rfold(0, |number, byte| (number << 8) | usize::from(*byte)))
}

impl<B: AsRef<[u8]>> BufRead for Blocks<B> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.at == self.counted && self.at < self.compressed.as_ref().len() {
            let setup = self.count_block().ok_or_else(|| damaged("a zstd frame is truncated or invalid"))?;
            self.setup.charge(setup)?;
        }
        Ok(&self.compressed.as_ref()[self.at..self.counted])
    }

    fn consume(&mut self, bytes: usize) {
        self.at += bytes;
    }
}

impl<B: AsRef<[u8]>> Read for Blocks<B> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(buffer)?;
        self.consume(read);
        Ok(read)
    }
}
