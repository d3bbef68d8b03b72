//! Cuts a connection's bytes into frames: a 4-byte big-endian length, followed by that many bytes.
//!
//! The buffer grows only when bytes arrive. A length that a client sends does not reserve memory by itself, and an idle
//! connection has no buffer.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use ottla_security::holdings::Holding;
use ottla_security::memory::{Charge, Memory};
use ottla_security::recipient::Recipient;
use ottla_wire::api::ApiKey;

use super::stream::ReadSide;

/// Smallest space for one read; several small requests fit into it.
const READ_BYTES_MIN: usize = 16 * 1024;
/// Memory that a length may reserve before its bytes arrive. It stays untouched until then, so it is not resident.
const READ_BYTES_TRUSTED: usize = 1024 * 1024;

/// The same for a client that has not signed in: it says little before that.
const STRANGER_BYTES_TRUSTED: usize = 8 * 1024;

/// Every connection can have a buffer of this size. A larger one counts for its client.
const BUFFER_BYTES_FREE: usize = 2 * READ_BYTES_MIN;
/// A frame that fills less than this part of a large buffer does not keep the buffer.
const SMALL_PART: usize = 8;
/// A larger frame fills a good part of its buffer.
const COPIED_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A frame waits for memory as long as this.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(10);
/// How often it is looked whether there is some.
const MEMORY_LOOK: Duration = Duration::from_millis(20);

/// Why a connection's bytes cannot be cut into frames.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("a request has {length} bytes, more than the limit of {limit} (socket.request.max.bytes)")]
    TooLarge { length: i64, limit: usize },
    #[error("not enough memory for a request of {0} bytes (ottla.network.memory.bytes)")]
    NoMemory(usize),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Bytes of one connection that have not been processed yet.
pub(crate) struct FrameReader {
    buffer: BytesMut,
    /// The size of its allocation, with the frames that have been cut off.
    buffer_bytes: usize,
    frame_bytes_max: usize,
    /// See [`READ_BYTES_TRUSTED`].
    trusted_bytes: usize,
    /// Length of the last frame. The next one is probably as long, and then it arrives in one piece.
    last_frame_bytes: usize,
    memory: &'static Memory,
    /// Of a buffer that has more than twice the trusted size.
    charge: Option<Charge>,
    recipient: Arc<Recipient>,
    /// Of a buffer that is larger than [`BUFFER_BYTES_FREE`].
    holding: Option<Holding>,
    /// Since when there is no memory for the rest of a frame.
    waits_since: Option<Instant>,
    received_bytes: u64,
}

impl FrameReader {
    pub(crate) fn new(frame_bytes_max: usize, memory: &'static Memory, recipient: Arc<Recipient>) -> Self {
        Self { memory, trusted_bytes: READ_BYTES_TRUSTED, ..Self::of_stranger(frame_bytes_max, recipient) }
    }

    /// Of a client that has to sign in: what it sends before that counts from a few bytes on, and apart from the memory of the others.
    /// `recipient` is a [`Recipient::stranger`].
    pub(crate) fn of_stranger(frame_bytes_max: usize, recipient: Arc<Recipient>) -> Self {
        Self {
            buffer: BytesMut::new(),
            buffer_bytes: 0,
            frame_bytes_max,
            trusted_bytes: STRANGER_BYTES_TRUSTED,
            last_frame_bytes: 0,
            memory: Memory::of_strangers(),
            charge: None,
            recipient,
            holding: None,
            waits_since: None,
            received_bytes: 0,
        }
    }

    /// Whether it holds so much memory that its client must make progress.
    pub(crate) fn holds_memory(&self) -> bool {
        self.charge.is_some()
    }

    /// Bytes that came so far.
    pub(crate) fn received_bytes(&self) -> u64 {
        self.received_bytes
    }

    /// The client has signed in: it may send what others may.
    pub(crate) fn trust(
        &mut self,
        frame_bytes_max: usize,
        memory: &'static Memory,
        recipient: Arc<Recipient>,
    ) {
        (self.frame_bytes_max, self.memory, self.recipient) = (frame_bytes_max, memory, recipient);
        self.trusted_bytes = READ_BYTES_TRUSTED;
    }

    /// Waits for bytes and stores them; returns `false` when the client has closed the connection. Safe to cancel.
    pub(crate) async fn fill(&mut self, socket: &mut ReadSide<'_>) -> Result<bool, FrameError> {
        if self.buffer.is_empty() {
            self.release();
            socket.readable().await?;
        }
        if self.buffer.len() >= self.trusted_bytes {
            self.await_memory().await?;
        }
        let read = std::future::poll_fn(|task| {
            let is_new = self.make_room();
            let read = pin!(socket.read(&mut self.buffer)).poll(task);
            if self.buffer.is_empty() {
                self.release();
            } else if is_new {
                self.count_buffer();
            }
            read
        });
        let read = read.await?;
        self.received_bytes += read as u64;
        Ok(read > 0)
    }

    fn release(&mut self) {
        (self.buffer, self.buffer_bytes, self.charge, self.holding) = (BytesMut::new(), 0, None, None);
    }

    fn count_buffer(&mut self) {
        // The old ones first: it is the same memory.
        (self.charge, self.holding) = (None, None);
        if self.buffer_bytes > 2 * self.trusted_bytes {
            self.charge = self.memory.charge(self.buffer_bytes);
            self.holding = Some(self.recipient.hold_large_buffer(self.buffer_bytes));
        } else if self.buffer_bytes > BUFFER_BYTES_FREE {
            self.holding = Some(self.recipient.hold_buffer(self.buffer_bytes));
        }
    }

    /// A frame beyond what every connection may hold grows only while there is memory; who waits for too long gives back what it has.
    /// A client that has little goes on, or one user could block the large requests of all others by not completing its own.
    async fn await_memory(&mut self) -> Result<(), FrameError> {
        while self.memory.is_full_of_requests() && !self.recipient.has_little() {
            if self.waits_since.get_or_insert_with(Instant::now).elapsed() >= MEMORY_WAIT_MAX {
                return Err(FrameError::NoMemory(self.buffer.len()));
            }
            tokio::time::sleep(MEMORY_LOOK).await;
        }
        self.waits_since = None;
        Ok(())
    }

    /// Returns the next complete frame without its length; `None` if more bytes are needed.
    pub(crate) fn next(&mut self) -> Result<Option<Bytes>, FrameError> {
        let Some(length) = self.announced()? else { return Ok(None) };
        if self.buffer.len() < 4 + length {
            return Ok(None);
        }
        let mut frame = self.buffer.split_to(4 + length);
        let _ = frame.split_to(4);
        self.last_frame_bytes = length;
        // A request that waits would keep the whole buffer, which can be far larger. Records are usually in the log before their request waits.
        let is_small_part = self.buffer_bytes > BUFFER_BYTES_FREE.max(SMALL_PART * length);
        let is_produce = frame.starts_with(&ApiKey::Produce.code().to_be_bytes());
        let is_copied = length <= COPIED_BYTES_MAX && (is_small_part || !is_produce);
        Ok(Some(if is_copied { Bytes::copy_from_slice(&frame) } else { frame.freeze() }))
    }

    /// Whether the next frame is complete.
    pub(crate) fn has_frame(&self) -> bool {
        matches!(self.announced(), Ok(Some(length)) if self.buffer.len() >= 4 + length)
    }

    /// The API that the next frame is for, as far as it has come.
    pub(crate) fn next_api(&self) -> Option<i16> {
        self.buffer.get(4..6)?.try_into().ok().map(i16::from_be_bytes)
    }

    /// The length of the frame at the front, once its four bytes are here.
    fn announced(&self) -> Result<Option<usize>, FrameError> {
        let Some(head) = self.buffer.first_chunk::<4>() else { return Ok(None) };
        let length = i32::from_be_bytes(*head);
        match usize::try_from(length) {
            Ok(length) if length <= self.frame_bytes_max => Ok(Some(length)),
            _ => Err(FrameError::TooLarge { length: i64::from(length), limit: self.frame_bytes_max }),
        }
    }

    /// Space for the next read: the length of the last frame, or the rest of a frame that is arriving, but never more
    /// than the bytes that are already here or the trusted size, whichever is larger. Returns whether the buffer is a new one.
    fn make_room(&mut self) -> bool {
        let missing = match self.announced() {
            Ok(Some(length)) => (4 + length).saturating_sub(self.buffer.len()),
            _ => (4 + self.last_frame_bytes).min(self.trusted_bytes),
        };
        let wanted = missing.min(self.buffer.len().max(self.trusted_bytes)).max(1);
        let is_too_small = self.buffer.capacity() - self.buffer.len() < wanted;
        if is_too_small {
            self.buffer.reserve(wanted.max(READ_BYTES_MIN));
            self.buffer_bytes = self.buffer.capacity();
        }
        is_too_small
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpStream;

    use super::*;

    async fn pair() -> (TcpStream, TcpStream) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (near, listener.accept().await.unwrap().0)
    }

    fn reader(limit: usize, memory: &'static Memory) -> FrameReader {
        let (user, close) =
            (ottla_security::Principal::anonymous(), tokio_util::sync::CancellationToken::new());
        FrameReader::new(limit, memory, Arc::new(Recipient::new(memory, &user, [127, 0, 0, 1].into(), close)))
    }

    async fn frames(bytes: &[u8], limit: usize) -> Result<Vec<Bytes>, FrameError> {
        let (mut near, mut far) = pair().await;
        near.write_all(bytes).await.unwrap();
        drop(near);
        let mut far = ReadSide::Plain(far.split().0);
        let mut reader = reader(limit, Memory::of_process());
        let mut out = Vec::new();
        loop {
            while let Some(frame) = reader.next()? {
                out.push(frame);
            }
            if !reader.fill(&mut far).await? {
                return Ok(out);
            }
        }
    }

    #[tokio::test]
    async fn a_client_that_has_used_up_the_memory_waits_alone() {
        let memory: &'static Memory = Box::leak(Box::default());
        let reader = |user: &str, buffer_bytes| {
            let (user, close) =
                (ottla_security::Principal::user(user), tokio_util::sync::CancellationToken::new());
            let recipient = Recipient::new(memory, &user, [127, 0, 0, 1].into(), close);
            let mut reader =
                FrameReader { buffer_bytes, ..FrameReader::new(1 << 30, memory, Arc::new(recipient)) };
            reader.count_buffer();
            reader
        };
        let _incomplete = reader("eve", 256 << 20);
        let goes_on =
            |user| futures_util::FutureExt::now_or_never(reader(user, 4 << 20).await_memory()).is_some();
        assert!(goes_on("bob") && !goes_on("eve"));
    }

    #[tokio::test]
    async fn frames_come_out_in_order_however_they_arrive() {
        let mut bytes = Vec::new();
        for n in 0..100u8 {
            bytes.extend_from_slice(&(i32::from(n)).to_be_bytes());
            bytes.extend(std::iter::repeat_n(n, usize::from(n)));
        }
        let out = frames(&bytes, 1000).await.unwrap();
        assert_eq!(out.len(), 100);
        assert!(
            out.iter()
                .enumerate()
                .all(|(n, frame)| frame.len() == n && frame.iter().all(|b| usize::from(*b) == n))
        );
    }

    #[tokio::test]
    async fn a_large_frame_is_read_whole() {
        let mut bytes = 3_000_000i32.to_be_bytes().to_vec();
        bytes.resize(3_000_004, 7);
        let (mut near, mut far) = pair().await;
        let mut far = ReadSide::Plain(far.split().0);
        let writer = tokio::spawn(async move { near.write_all(&bytes).await });
        let mut reader = reader(4_000_000, Memory::of_process());
        let frame = loop {
            if let Some(frame) = reader.next().unwrap() {
                break frame;
            }
            reader.fill(&mut far).await.unwrap();
        };
        assert_eq!(frame.len(), 3_000_000);
        writer.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn a_length_beyond_the_limit_or_below_zero_is_refused() {
        assert!(matches!(
            frames(&101i32.to_be_bytes(), 100).await,
            Err(FrameError::TooLarge { length: 101, .. })
        ));
        assert!(matches!(
            frames(&(-1i32).to_be_bytes(), 100).await,
            Err(FrameError::TooLarge { length: -1, .. })
        ));
    }

    /// Thousands of half logins would fill the memory otherwise. Those of one address do not hold up another.
    #[tokio::test]
    async fn what_comes_before_the_login_is_counted_apart() {
        let (mut near, mut far) = pair().await;
        let mut far = ReadSide::Plain(far.split().0);
        near.write_all(&500_000_i32.to_be_bytes()).await.unwrap();
        near.write_all(&vec![0; 100_000]).await.unwrap();
        let stranger = |host: u8| {
            Recipient::stranger([10, 0, 0, host].into(), tokio_util::sync::CancellationToken::new())
        };
        let mut reader = FrameReader::of_stranger(524_288, Arc::new(stranger(1)));
        // Another address has used up all of that memory.
        let all = Memory::of_strangers().max();
        let taken = (Memory::of_strangers().charge(all), stranger(2).hold_large_buffer(all));
        while reader.buffer.len() < 100_004 {
            reader.fill(&mut far).await.unwrap();
        }
        assert!(!stranger(2).has_little());
        drop(taken);
        assert!(reader.holds_memory() && Memory::of_strangers().held() >= 100_000);
        drop(reader);
        assert!(Memory::of_strangers().held() < 100_000);
    }

    #[tokio::test]
    async fn a_buffer_counts_while_a_request_arrives_and_an_idle_connection_has_none() {
        const FRAME_BYTES: usize = 100_000;
        let memory: &'static Memory = Box::leak(Box::default());
        let (mut near, mut far) = pair().await;
        let (mut far, mut reader) = (ReadSide::Plain(far.split().0), reader(FRAME_BYTES, memory));
        let mut frame = u32::try_from(FRAME_BYTES).unwrap().to_be_bytes().to_vec();
        frame.resize(4 + FRAME_BYTES, 0);
        // The second one fills its buffer exactly, so the socket still seems to have bytes afterwards.
        for _ in 0..2 {
            for part in frame.chunks(60_000) {
                let expected_bytes = reader.received_bytes() + part.len() as u64;
                near.write_all(part).await.unwrap();
                while reader.received_bytes() < expected_bytes {
                    reader.fill(&mut far).await.unwrap();
                }
                assert!(memory.held() >= FRAME_BYTES);
            }
            assert!(reader.next().unwrap().is_some());
            assert!(futures_util::FutureExt::now_or_never(reader.fill(&mut far)).is_none());
            assert_eq!((memory.held(), reader.buffer.capacity()), (0, 0));
        }
    }

    #[tokio::test]
    async fn a_huge_announced_length_reserves_little() {
        let (mut near, mut far) = pair().await;
        let mut far = ReadSide::Plain(far.split().0);
        near.write_all(&100_000_000i32.to_be_bytes()).await.unwrap();
        let mut reader = reader(100_000_000, Memory::of_process());
        reader.fill(&mut far).await.unwrap();
        assert_eq!(reader.next().unwrap(), None);
        reader.make_room();
        assert!(reader.buffer.capacity() <= 2 * READ_BYTES_TRUSTED, "{}", reader.buffer.capacity());
    }
}
