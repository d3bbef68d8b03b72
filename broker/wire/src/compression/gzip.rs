//! Reads gzip members (RFC 1952) block by block, to count their [`Setup`].
//!
//! The decoder does not say which blocks have Huffman tables of their own. So it begins each block without room for output, and
//! stops after the header and the first symbol. The number of bytes that it has taken until then tells the kind of block.

use std::io::{self, BufRead, Cursor, Read};

use flate2::Crc;
use zlib_rs::{Inflate, InflateFlush, Status};

use super::setup::Setup;
use super::{EMPTY_STREAMS_MAX, damaged};

/// With the method, which is always deflate.
const MAGIC: [u8; 3] = [0x1f, 0x8b, 8];
const HEADER_BYTES_MIN: usize = 10;
const HAS_CHECKSUM: u8 = 2;
const HAS_EXTRA: u8 = 4;
const HAS_NAME: u8 = 8;
const HAS_COMMENT: u8 = 16;
const RESERVED_FLAGS: u8 = 0xe0;
const WINDOW_BITS: u8 = 15;

/// A stored or fixed block begins with at most 5 bytes. Tables take at least 9.
const TABLES_HEADER_BYTES_MIN: u64 = 7;

/// Setup for a member, for one call of the decoder, and for the tables of a block.
const MEMBER_BYTES: u64 = 512;
const STEP_BYTES: u64 = 48;
const TABLES_BYTES: u64 = 2 << 10;

pub(super) struct Reader<B> {
    input: Cursor<B>,
    decoder: Inflate,
    /// Of the output of the current member; `None` between members.
    checksum: Option<Crc>,
    empty_members: usize,
    pub(super) setup: Setup,
}

impl<B: AsRef<[u8]>> Reader<B> {
    pub(super) fn new(compressed: B, setup: Setup) -> Self {
        Self {
            input: Cursor::new(compressed),
            decoder: Inflate::new(false, WINDOW_BITS),
            checksum: None,
            empty_members: 0,
            setup,
        }
    }

    pub(super) fn flaw_for_java(&self) -> Option<&'static str> {
        (self.empty_members > EMPTY_STREAMS_MAX).then_some("it has too many empty gzip members")
    }

    /// Fills `buffer`, unless the member ends before. Returns the bytes written, and whether it has ended.
    fn inflate(&mut self, buffer: &mut [u8]) -> io::Result<(usize, bool)> {
        let (mut filled, mut needs_room) = (0, false);
        while filled < buffer.len() {
            let end = if needs_room { buffer.len() } else { filled };
            let before = (self.decoder.total_in(), self.decoder.total_out());
            let status = self
                .decoder
                .decompress(self.input.fill_buf()?, &mut buffer[filled..end], InflateFlush::Block)
                .map_err(|error| damaged(self.decoder.error_message().unwrap_or(error.as_str())))?;
            let taken = self.decoder.total_in() - before.0;
            let written = usize::try_from(self.decoder.total_out() - before.1).map_err(io::Error::other)?;
            self.input.set_position(self.input.position() + taken);
            filled += written;

            let has_tables = !needs_room && taken >= TABLES_HEADER_BYTES_MIN;
            self.setup.count_output(written);
            self.setup.charge(if has_tables { TABLES_BYTES } else { STEP_BYTES })?;
            needs_room = match status {
                Status::StreamEnd => return Ok((filled, true)),
                Status::Ok => false,
                // It has neither taken nor written a byte.
                Status::BufError if needs_room => return Err(damaged("the gzip data is truncated")),
                Status::BufError => true,
            };
        }
        Ok((filled, false))
    }
}

impl<B: AsRef<[u8]>> Read for Reader<B> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            if self.checksum.is_none() {
                if self.input.position() > 0 && self.input.fill_buf()?.is_empty() {
                    return Ok(0);
                }
                let header = header_bytes(self.input.fill_buf()?);
                self.input.consume(header.ok_or_else(|| damaged("the gzip header is invalid"))?);
                self.setup.charge(MEMBER_BYTES)?;
                self.decoder.reset(false);
            }
            let (written, has_ended) = self.inflate(buffer)?;
            let checksum = self.checksum.get_or_insert_with(Crc::new);
            checksum.update(&buffer[..written]);
            if has_ended {
                let trailer = [checksum.sum().to_le_bytes(), checksum.amount().to_le_bytes()];
                if !self.input.fill_buf()?.starts_with(trailer.as_flattened()) {
                    return Err(damaged("the gzip checksum is wrong or missing"));
                }
                self.input.consume(size_of_val(&trailer));
                self.empty_members += usize::from(checksum.amount() == 0);
                self.checksum = None;
            }
            if written > 0 || !has_ended {
                return Ok(written);
            }
        }
    }
}

/// The length of the header of a member, if it is valid.
fn header_bytes(member: &[u8]) -> Option<usize> {
    let (fixed, mut rest) = member.split_at_checked(HEADER_BYTES_MIN)?;
    let flags = fixed[MAGIC.len()];
    if !fixed.starts_with(&MAGIC) || flags & RESERVED_FLAGS != 0 {
        return None;
    }
    if flags & HAS_EXTRA != 0 {
        let (length, extra) = rest.split_first_chunk()?;
        rest = extra.get(usize::from(u16::from_le_bytes(*length))..)?;
    }
    for text in [HAS_NAME, HAS_COMMENT] {
        if flags & text != 0 {
            rest = &rest[rest.iter().position(|byte| *byte == 0)? + 1..];
        }
    }
    if flags & HAS_CHECKSUM != 0 {
        let mut checksum = Crc::new();
        checksum.update(&member[..member.len() - rest.len()]);
        rest = rest.strip_prefix(&checksum.sum().to_le_bytes()[..2])?;
    }
    Some(member.len() - rest.len())
}
