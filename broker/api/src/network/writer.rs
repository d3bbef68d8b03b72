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
                Piece::File(range) if range.length >= SENDFILE_BYTES_MIN && is_cached(range) => {
                    self.send_file(socket)
                }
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
        let length = usize::try_from(range.length.min(SENDFILE_BYTES_MAX)).unwrap_or(usize::MAX);
        let written = socket.try_io(tokio::io::Interest::WRITABLE, || {
            Ok(rustix::fs::sendfile(socket, &*range.file, Some(&mut position), length)?)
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

/// Other systems cannot tell, so every read goes to a thread that may block.
#[cfg(not(target_os = "linux"))]
fn is_cached(_range: &FileRange) -> bool {
    false
}

/// Returns whether the end of a range is in the page cache, with a read that does not wait. If it is not, `sendfile`
/// would block the worker.
#[cfg(target_os = "linux")]
fn is_cached(range: &FileRange) -> bool {
    let mut byte = [0u8; 1];
    let last = range.position + range.length - 1;
    match rustix::io::preadv2(
        &*range.file,
        &mut [io::IoSliceMut::new(&mut byte)],
        last,
        rustix::io::ReadWriteFlags::NOWAIT,
    ) {
        Ok(_) => true,
        Err(rustix::io::Errno::AGAIN) => false,
        // The file system has no RWF_NOWAIT, so there is no way to know.
        Err(_) => true,
    }
}

async fn read_range(range: FileRange) -> io::Result<Bytes> {
    let length = usize::try_from(range.length).map_err(io::Error::other)?;
    if range.length <= CHUNK_BYTES && is_cached(&range) {
        return read_now(&range, length);
    }
    tokio::task::spawn_blocking(move || read_now(&range, length)).await.map_err(io::Error::other)?
}

fn read_now(range: &FileRange, length: usize) -> io::Result<Bytes> {
    let mut buffer = vec![0; length];
    range.file.read_exact_at(&mut buffer, range.position)?;
    Ok(buffer.into())
}
