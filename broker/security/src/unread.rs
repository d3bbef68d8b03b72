//! How much of its answers a caller of the gRPC port or an HTTP port has not read yet.
//!
//! HTTP/2 lets a client send a thousand requests over one connection and read nothing, and an answer of the console can have 10 MB. These
//! answers stay in memory. So they count towards `ottla.network.memory.bytes`, as those of Kafka clients do, and a connection that makes no
//! progress is closed. So are those with the oldest answers when memory runs out (`recipient.rs`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Memory;
use super::asker::Asker;
use super::memory::{STALL_BYTES, STALL_LOOK};
use super::recipient::AnswerCharge;

/// See the module. One for each connection.
#[derive(Debug)]
pub struct Unread {
    memory: &'static Memory,
    held_bytes: AtomicUsize,
    written_bytes: AtomicU64,
    is_watched: AtomicBool,
    /// Cancelled when the connection must be closed.
    stalled: CancellationToken,
}

impl Default for Unread {
    fn default() -> Self {
        Self::new(Memory::of_process())
    }
}

impl Unread {
    /// One that counts towards this memory, instead of the process's.
    pub fn new(memory: &'static Memory) -> Self {
        Self {
            memory,
            held_bytes: AtomicUsize::new(0),
            written_bytes: AtomicU64::new(0),
            is_watched: AtomicBool::new(false),
            stalled: CancellationToken::new(),
        }
    }

    /// Of a connection that ends when the token is cancelled.
    pub(super) fn of_connection(end: CancellationToken) -> Self {
        Self { stalled: end, ..Self::default() }
    }

    /// Notes bytes that the client's machine has taken.
    pub(super) fn wrote(&self, bytes: usize) {
        self.written_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts a part of an answer until all its bytes are written. `None`: there is no memory for it. If the client has read its
    /// earlier answers, it gets one even when memory is low.
    pub fn hold(self: &Arc<Self>, client: &Asker, bytes: Bytes) -> Option<Bytes> {
        self.has_room(client).then(|| self.count(client, bytes))
    }

    /// Whether there is memory for another answer.
    pub fn has_room(&self, client: &Asker) -> bool {
        let has_some = self.held_bytes.load(Ordering::Relaxed) > 0;
        !(has_some && self.memory.is_full()) || self.memory.has_little_unread(client)
    }

    /// Whether the unread answers of all connections have reached the limit, and the client or its user has a large part in that.
    pub fn has_filled_node(&self, client: &Asker) -> bool {
        self.memory.is_full_of_answers() && !self.memory.has_little_unread(client)
    }

    /// Like [`Self::hold`], for the later parts of an answer that has begun.
    pub fn count(self: &Arc<Self>, client: &Asker, bytes: Bytes) -> Bytes {
        if bytes.is_empty() {
            return bytes;
        }
        self.held_bytes.fetch_add(bytes.len(), Ordering::SeqCst);
        if !self.is_watched.swap(true, Ordering::SeqCst) {
            tokio::spawn(Arc::clone(self).watch());
        }
        let charge = AnswerCharge::new(self.memory, bytes.len(), &self.stalled, client, None);
        Bytes::from_owner(Part { bytes, unread: Arc::clone(self), _charge: charge })
    }

    /// Closes the connection if its client holds memory and makes no progress.
    async fn watch(self: Arc<Self>) {
        let mut progress = (Instant::now(), self.written_bytes.load(Ordering::Relaxed));
        loop {
            tokio::time::sleep(STALL_LOOK).await;
            if self.held_bytes.load(Ordering::SeqCst) == 0 {
                self.is_watched.store(false, Ordering::SeqCst);
                // An answer that came just before relied on this task.
                if self.held_bytes.load(Ordering::SeqCst) == 0 || self.is_watched.swap(true, Ordering::SeqCst)
                {
                    return;
                }
            }
            let written = self.written_bytes.load(Ordering::Relaxed);
            if written >= progress.1 + STALL_BYTES {
                progress = (Instant::now(), written);
            }
            if progress.0.elapsed() >= self.memory.patience(self.memory.stalled_max()) {
                self.memory.stalled.add(1);
                self.stalled.cancel();
                return;
            }
        }
    }
}

/// A part of an answer that is not written yet.
struct Part {
    bytes: Bytes,
    unread: Arc<Unread>,
    _charge: AnswerCharge,
}

impl AsRef<[u8]> for Part {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        self.unread.held_bytes.fetch_sub(self.bytes.len(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::asker::tests::asker;

    fn memory(max: usize) -> &'static Memory {
        let memory: &'static Memory = Box::leak(Box::default());
        memory.set_max(max);
        memory
    }

    #[tokio::test]
    async fn who_reads_nothing_gets_no_more_than_there_is_memory() {
        let memory = memory(100);
        let [greedy, modest] = [(); 2].map(|()| Arc::new(Unread::new(memory)));
        let part = || Bytes::from_static(&[7; 60]);
        let mut held = vec![
            greedy.hold(&Asker::default(), part()).unwrap(),
            greedy.hold(&Asker::default(), part()).unwrap(),
        ];
        assert_eq!(memory.held(), 120);
        assert!(greedy.hold(&Asker::default(), part()).is_none(), "the memory is full");
        held.push(modest.hold(&Asker::default(), part()).unwrap());
        assert!(modest.hold(&Asker::default(), part()).is_none());
        held.push(greedy.count(&Asker::default(), part()));
        assert!(Arc::new(Unread::new(memory)).hold(&Asker::default(), part()).is_some());
        let closed = [&greedy, &modest].map(|unread| unread.stalled.is_cancelled());
        assert_eq!(closed, [true, false], "at twice the limit, the oldest answer makes room");
        assert_eq!(held[0].slice(10..20), [7; 10][..]);
        drop(held);
        assert_eq!(memory.held(), 0);
        assert!(greedy.hold(&Asker::default(), part()).is_some());
    }

    #[tokio::test]
    async fn a_client_that_makes_no_progress_is_given_up() {
        let memory = memory(1_000);
        memory.set_stalled_max(Duration::from_millis(1_500));
        let [stalled, slow, done] = [(); 3].map(|()| Arc::new(Unread::new(memory)));
        let parts = [&stalled, &slow, &done]
            .map(|unread| unread.hold(&Asker::default(), Bytes::from_static(b"answer")).unwrap());
        let [_stalled, _slow, last] = parts;
        drop(last);
        while !stalled.stalled.is_cancelled() {
            slow.wrote(70_000);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let given_up = [&stalled, &slow, &done].map(|unread| unread.stalled.is_cancelled());
        assert_eq!(given_up, [true, false, false]);
    }

    #[tokio::test]
    async fn a_user_who_reads_nothing_takes_no_answers_away_from_others() {
        let (memory, part) = (memory(1_000), |bytes| Bytes::from(vec![7; bytes]));
        let (connection, bob) = (Arc::new(Unread::new(memory)), asker("bob", 0));
        let of_eve = |host| {
            let (eve, connection) = (asker("eve", host), Arc::new(Unread::new(memory)));
            (!connection.has_filled_node(&eve)).then(|| connection.count(&eve, part(100)))
        };
        let mut held: Vec<_> = (0..250).filter_map(|_| of_eve(0)).collect();
        assert_eq!(held.len(), 10);
        held.extend((1..250).filter_map(of_eve));
        assert_eq!(held.len(), 15, "its other addresses get some, but not all that there is");
        held.push(connection.hold(&bob, part(10)).unwrap());
        assert!(!connection.has_filled_node(&bob) && connection.hold(&bob, part(400)).is_some());
    }
}
