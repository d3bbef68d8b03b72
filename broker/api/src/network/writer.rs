//! Writes answers to a socket. Small pieces go out in one vectored write. Ranges of log files go out with
//! `sendfile(2)`, straight from the page cache to the socket. For an encrypted socket, this process has to read the
//! file, one piece at a time. On systems other than Linux, it always does.

use std::collections::VecDeque;
use std::io;
use std::io::IoSlice;
use std::os::unix::fs::FileExt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use ottla_files::waits::read_cached;
use ottla_security::fetch_budgets::Held;
use ottla_security::recipient::AnswerCharge;
use ottla_wire::encode::Segment;
use tokio::io::AsyncWrite;
use tokio::net::TcpStream;

use super::stream::{TlsWriter, WriteSide};
use crate::{FileRange, Response};

/// Shorter ranges are read into memory and sent with the pieces around them: one system call instead of three.
#[cfg(target_os = "linux")]
const SENDFILE_BYTES_MIN: u64 = 32 * 1024;
/// Most pieces of memory in one `sendmsg(2)`; the kernel accepts up to 1024.
const SLICES_MAX: usize = 64;
/// Most bytes for one `sendfile(2)`.
#[cfg(target_os = "linux")]
const SENDFILE_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Before `sendfile(2)`, one byte in so many is looked up in the page cache.
#[cfg(target_os = "linux")]
const SAMPLE_BYTES: u64 = 512 * 1024;

/// Bytes of a file to read at a time, for an encrypted socket or from the disk. They stay in memory until the client takes them.
const CHUNK_BYTES: u64 = 256 * 1024;

enum Piece {
    Memory(Bytes),
    File(FileRange),
}

/// What to write to one connection, in order.
#[derive(Default)]
pub(crate) struct Outbox {
    pieces: VecDeque<Piece>,
    bytes: u64,
    /// Bytes that were written so far.
    written_bytes: u64,
    /// Memory of answers, each with the number of written bytes at which it is free.
    charges: VecDeque<(u64, AnswerCharge)>,
    /// The same for their files.
    open_files: VecDeque<(u64, Held)>,
    /// The number of written bytes up to which the file range at the front was looked up, and whether it was in the page cache. Asking
    /// again would mislead, because each miss makes the kernel read that page.
    #[cfg(target_os = "linux")]
    looked_up: (u64, bool),
}

impl Outbox {
    /// Queues an answer, with the memory that it holds.
    pub(crate) fn push(&mut self, response: Response, charge: Option<AnswerCharge>) {
        let Response { segments, files, open_files, .. } = response;
        for segment in segments {
            match segment {
                Segment::Bytes(bytes) if bytes.is_empty() => {}
                Segment::Bytes(bytes) => {
                    self.bytes += bytes.len() as u64;
                    self.pieces.push_back(Piece::Memory(bytes));
                }
                Segment::External { token, .. } => {
                    if let Some(range) = files.get(token as usize) {
                        self.bytes += range.length;
                        self.pieces.push_back(Piece::File(range.clone()));
                    }
                }
            }
        }
        self.charges.extend(charge.map(|charge| (self.written_bytes + self.bytes, charge)));
        self.open_files.extend(open_files.map(|files| (self.written_bytes + self.bytes, files)));
    }

    /// Whether it holds memory that is counted.
    pub(crate) fn holds_memory(&self) -> bool {
        !self.charges.is_empty()
    }

    /// Whether the next write can wait for a disk.
    pub(crate) fn has_file(&self) -> bool {
        self.pieces.iter().any(|piece| matches!(piece, Piece::File(_)))
    }

    /// Bytes that the client took so far.
    pub(crate) fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    /// Bytes that are not written yet.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Writes until everything is sent or the socket accepts no more. In the second case it returns `Ok(false)`, and
    /// [`Outbox::wait`] continues. For an encrypted socket, it only reads the next bytes from a file.
    pub(crate) async fn write(&mut self, socket: &mut WriteSide<'_>) -> io::Result<bool> {
        match socket {
            WriteSide::Plain(half) => self.write_plain(half.as_ref()).await,
            WriteSide::Tls(writer) => {
                self.load_front().await?;
                Ok(self.is_empty() && !writer.unflushed)
            }
        }
    }

    /// Waits until a plain socket accepts more, or writes to an encrypted one. Safe to cancel.
    pub(crate) async fn wait(&mut self, socket: &mut WriteSide<'_>) -> io::Result<()> {
        match socket {
            WriteSide::Plain(half) => half.writable().await,
            WriteSide::Tls(writer) => std::future::poll_fn(|task| self.poll_tls(writer, task)).await,
        }
    }

    /// Writes everything, however long it takes.
    pub(crate) async fn write_all(&mut self, socket: &mut WriteSide<'_>) -> io::Result<()> {
        while !self.write(socket).await? {
            self.wait(socket).await?;
        }
        Ok(())
    }

    /// Writes memory until it is sent, a file is next, or the socket accepts no more.
    fn poll_tls(&mut self, writer: &mut TlsWriter<'_>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(Piece::Memory(bytes)) = self.pieces.front() {
            let written = ready!(Pin::new(&mut writer.half).poll_write(task, bytes))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            writer.unflushed = true;
            self.advance(written as u64);
        }
        if self.is_empty() {
            ready!(Pin::new(&mut writer.half).poll_flush(task))?;
            writer.unflushed = false;
        }
        Poll::Ready(Ok(()))
    }

    /// Reads the beginning of a file range that is next.
    async fn load_front(&mut self) -> io::Result<()> {
        let Some(Piece::File(range)) = self.pieces.front_mut() else { return Ok(()) };
        let length = range.length.min(CHUNK_BYTES);
        let chunk = FileRange { length, ..range.clone() };
        let bytes = read_range(chunk).await?;
        range.position += length;
        range.length -= length;
        if range.length == 0 {
            self.pieces.pop_front();
        }
        self.pieces.push_front(Piece::Memory(bytes));
        Ok(())
    }

    async fn write_plain(&mut self, socket: &TcpStream) -> io::Result<bool> {
        while let Some(front) = self.pieces.front_mut() {
            let result = match front {
                Piece::Memory(_) => self.write_memory(socket),
                #[cfg(target_os = "linux")]
                Piece::File(range) if range.length >= SENDFILE_BYTES_MIN => self.send_file(socket),
                Piece::File(_) => {
                    self.load_front().await?;
                    continue;
                }
            };
            match result {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    fn write_memory(&mut self, socket: &TcpStream) -> io::Result<()> {
        let mut slices = [IoSlice::new(&[]); SLICES_MAX];
        let mut count = 0;
        for piece in &self.pieces {
            match piece {
                Piece::Memory(bytes) if count < SLICES_MAX => {
                    slices[count] = IoSlice::new(bytes);
                    count += 1;
                }
                _ => break,
            }
        }
        let written = send_slices(socket, &slices[..count], count < self.pieces.len())?;
        self.advance(written as u64);
        Ok(())
    }

    #[cfg(target_os = "linux")]
    fn send_file(&mut self, socket: &TcpStream) -> io::Result<()> {
        let Some(Piece::File(range)) = self.pieces.front() else { return Ok(()) };
        let mut position = range.position;
        if self.looked_up.0 <= self.written_bytes {
            let length = range.length.min(SENDFILE_BYTES_MAX);
            let has_byte = |at| read_cached(&range.file, &mut [0], at) != Some(0);
            self.looked_up = (self.written_bytes + length, is_cached(position, length, has_byte));
        }
        let (until, is_cached) = self.looked_up;
        let length = usize::try_from(until - self.written_bytes).unwrap_or(usize::MAX);
        let written = socket.try_io(tokio::io::Interest::WRITABLE, || {
            let mut send = || rustix::fs::sendfile(socket, &*range.file, Some(&mut position), length);
            Ok(if is_cached { send() } else { ottla_link::control_runtime::aside(send) }?)
        })?;
        if written == 0 {
            // The file is shorter than the range, so the answer cannot be completed.
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.advance(written as u64);
        Ok(())
    }

    fn advance(&mut self, mut written: u64) {
        self.bytes -= written;
        self.written_bytes += written;
        while self.charges.front().is_some_and(|(end, _)| *end <= self.written_bytes) {
            self.charges.pop_front();
        }
        while self.open_files.front().is_some_and(|(end, _)| *end <= self.written_bytes) {
            self.open_files.pop_front();
        }
        while written > 0 {
            let Some(front) = self.pieces.front_mut() else { return };
            let length = match front {
                Piece::Memory(bytes) => bytes.len() as u64,
                Piece::File(range) => range.length,
            };
            if written >= length {
                written -= length;
                self.pieces.pop_front();
                continue;
            }
            match front {
                Piece::Memory(bytes) => bytes.advance(usize::try_from(written).unwrap_or(usize::MAX)),
                Piece::File(range) => {
                    range.position += written;
                    range.length -= written;
                }
            }
            return;
        }
    }
}

/// Writes without waiting. With `has_more`, the bytes that follow go out in the same packets.
#[cfg(target_os = "linux")]
fn send_slices(socket: &TcpStream, slices: &[IoSlice<'_>], has_more: bool) -> io::Result<usize> {
    use rustix::net::{SendAncillaryBuffer, SendFlags};
    let flags = if has_more { SendFlags::NOSIGNAL | SendFlags::MORE } else { SendFlags::NOSIGNAL };
    socket.try_io(tokio::io::Interest::WRITABLE, || {
        Ok(rustix::net::sendmsg(socket, slices, &mut SendAncillaryBuffer::default(), flags)?)
    })
}

/// A closed socket does no harm: Rust programs ignore SIGPIPE.
#[cfg(not(target_os = "linux"))]
fn send_slices(socket: &TcpStream, slices: &[IoSlice<'_>], _has_more: bool) -> io::Result<usize> {
    socket.try_write_vectored(slices)
}

/// Whether `sendfile` will probably find so many bytes of a file in the page cache. It has no flag that keeps it from waiting, so this
/// takes samples. The ends would prove nothing: the log has just read headers there to find the range.
#[cfg(target_os = "linux")]
fn is_cached(position: u64, length: u64, has_byte: impl Fn(u64) -> bool) -> bool {
    let samples = length.div_ceil(SAMPLE_BYTES);
    (0..samples).all(|sample| has_byte(position + length * (2 * sample + 1) / (2 * samples)))
}

/// What the page cache does not have is read on another thread.
async fn read_range(range: FileRange) -> io::Result<Bytes> {
    let mut buffer = vec![0; usize::try_from(range.length).map_err(io::Error::other)?];
    let cached = read_cached(&range.file, &mut buffer, range.position);
    if cached == Some(buffer.len()) {
        return Ok(buffer.into());
    }
    let count = cached.unwrap_or(0);
    let mut read_rest = move || {
        range.file.read_exact_at(&mut buffer[count..], range.position + count as u64)?;
        Ok(std::mem::take(&mut buffer).into())
    };
    // File systems that cannot tell, such as tmpfs, would otherwise change threads for every response.
    if cached.is_none() && cfg!(target_os = "linux") {
        return read_rest();
    }
    tokio::task::spawn_blocking(read_rest).await.map_err(io::Error::other)?
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_range_does_not_count_as_cached_because_its_ends_are() {
        for length in [SENDFILE_BYTES_MIN, SAMPLE_BYTES + 1, 1 << 20, SENDFILE_BYTES_MAX] {
            let range = 5_000..5_000 + length;
            assert!(is_cached(range.start, length, |at| range.contains(&at)));
            assert!(
                !is_cached(range.start, length, |at| !(range.start + 8_192..range.end - 8_192).contains(&at))
            );
        }
        for hole in (0..3 << 20).step_by(100_000) {
            assert!(!is_cached(0, 4 << 20, |at| !(hole..hole + SAMPLE_BYTES).contains(&at)), "{hole}");
        }
    }
}
