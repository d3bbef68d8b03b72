//! Limits the memory of answers that this node reads from brokers on behalf of clients that use HTTP. A small request can ask for
//! a batch of 128 MiB, and a client can have many requests. What brokers read for themselves is not counted and never waits.

use std::sync::LazyLock;

use bytes::Bytes;
use ottla_security::asker::{Asker, Usage, user_share};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Smaller answers are not counted, so heartbeats and acknowledgements never wait. The number of requests limits them.
const COUNTED_BYTES_MIN: usize = 32 << 10;
/// Twice what a read asks for. Larger answers are counted apart, so that ordinary reads never wait for them.
const ORDINARY_BYTES_MAX: usize = 2 << 20;
/// A client that holds this much must wait. Below it, an answer of any size has room.
const CLIENT_BYTES_MAX: usize = 64 << 20;
/// The same for all clients together. One client does not reach it, even with the largest batch.
const NODE_BYTES_MAX: usize = 256 << 20;

tokio::task_local! {
    static CLIENT: Asker;
}

/// Counts the answers that `work` reads from a [`super::peer::Peer`] for this client, until their last slices are dropped.
pub fn on_behalf_of<T>(client: Asker, work: impl Future<Output = T>) -> impl Future<Output = T> {
    CLIENT.scope(client, work)
}

/// Waits until there is room for an answer. `None`: it is not counted.
pub(super) async fn reserve(bytes: usize) -> Option<Reserved> {
    static ORDINARY: LazyLock<Pool> = LazyLock::new(Pool::default);
    static LARGE: LazyLock<Pool> = LazyLock::new(Pool::default);
    if bytes < COUNTED_BYTES_MIN {
        return None;
    }
    let client = CLIENT.try_with(Asker::clone).ok()?;
    let pool: &'static Pool = if bytes <= ORDINARY_BYTES_MAX { &ORDINARY } else { &LARGE };
    Some(pool.reserve(client, bytes).await)
}

#[derive(Debug, Default)]
struct Pool {
    held: Mutex<Held>,
    freed: Notify,
}

#[derive(Debug, Default)]
struct Held {
    bytes: usize,
    usage: Usage,
}

impl Held {
    /// Counts the bytes if there is room.
    fn take(&mut self, client: &Asker, bytes: usize) -> bool {
        let (own_bytes, user_bytes) = (self.usage.of_client(client), self.usage.of_user(client));
        let fits_user = user_bytes == own_bytes || user_bytes + bytes <= user_share(NODE_BYTES_MAX);
        let has_room = self.bytes < NODE_BYTES_MAX && own_bytes < CLIENT_BYTES_MAX && fits_user;
        if has_room {
            self.bytes += bytes;
            self.usage.add(client, bytes);
        }
        has_room
    }
}

impl Pool {
    async fn reserve(&'static self, client: Asker, bytes: usize) -> Reserved {
        loop {
            // Before the check, so that nothing is freed unnoticed in between.
            let freed = self.freed.notified();
            if self.held.lock().take(&client, bytes) {
                return Reserved { pool: self, client, bytes };
            }
            freed.await;
        }
    }
}

/// Room for one answer, until this is dropped.
#[derive(Debug)]
pub(super) struct Reserved {
    pool: &'static Pool,
    client: Asker,
    bytes: usize,
}

impl Reserved {
    /// Keeps the room for as long as any slice of the answer lives.
    pub(super) fn attach(self, frame: Bytes) -> Bytes {
        Bytes::from_owner(Counted { frame, _reserved: self })
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        let mut held = self.pool.held.lock();
        held.bytes -= self.bytes;
        held.usage.subtract(&self.client, self.bytes);
        drop(held);
        self.pool.freed.notify_waiters();
    }
}

struct Counted {
    frame: Bytes,
    _reserved: Reserved,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.frame
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_security::PeerSecurity;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;
    use crate::replication::peer::Peer;

    const MOMENT: Duration = Duration::from_millis(100);

    fn client(name: &str) -> Asker {
        Asker::named(name)
    }

    #[tokio::test]
    async fn all_clients_together_have_a_limit() {
        let pool: &'static Pool = Box::leak(Box::default());
        let first = pool.reserve(client("a"), NODE_BYTES_MAX / 2).await;
        let second = pool.reserve(client("b"), NODE_BYTES_MAX / 2).await;
        assert!(timeout(MOMENT, pool.reserve(client("c"), 1)).await.is_err());
        let slice = first.attach(Bytes::from_static(b"answer")).slice(1..2);
        assert_eq!(pool.held.lock().bytes, NODE_BYTES_MAX);
        drop((slice, second));
        drop(pool.reserve(client("c"), 1).await);
        assert!(pool.held.lock().usage.is_empty());
    }

    #[test]
    fn a_user_with_many_addresses_leaves_room_for_others() {
        let (mut held, eve) = (Held::default(), ottla_security::Principal::user("eve"));
        let taken =
            (0..250).filter(|host| held.take(&Asker::new(&eve, [10, 0, 0, *host].into()), CLIENT_BYTES_MAX));
        assert_eq!(taken.count(), 3);
        assert!(held.take(&client("bob"), CLIENT_BYTES_MAX));
    }

    /// Asks a broker whose answer has so many bytes.
    async fn ask(bytes: usize) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (port, security) = (listener.local_addr().unwrap().port(), PeerSecurity::default());
        let mut peer = Peer::connect("127.0.0.1", port, "me", 100 * MOMENT, &security).await.unwrap();
        let (mut socket, _) = listener.accept().await.unwrap();
        let head = [i32::try_from(bytes).unwrap(), 1].map(i32::to_be_bytes).concat();
        let answer = [head, vec![0; bytes - 4]].concat();
        let request = ottla_wire::messages::ApiVersionsRequest::default();
        let (written, read) = tokio::join!(socket.write_all(&answer), peer.call(&request, 0));
        written.unwrap();
        read.unwrap();
    }

    #[tokio::test]
    async fn a_peer_reads_a_large_answer_only_when_its_client_has_room() {
        let large_bytes = ORDINARY_BYTES_MAX + 1;
        let held = on_behalf_of(client("greedy"), reserve(CLIENT_BYTES_MAX)).await;
        let mut waiting = Box::pin(on_behalf_of(client("greedy"), ask(large_bytes)));
        assert!(timeout(3 * MOMENT, &mut waiting).await.is_err());
        on_behalf_of(client("greedy"), ask(ORDINARY_BYTES_MAX)).await;
        on_behalf_of(client("other"), ask(large_bytes)).await;
        assert!(reserve(large_bytes).await.is_none(), "brokers do not count what they read for themselves");
        drop(held);
        waiting.await;
    }
}
