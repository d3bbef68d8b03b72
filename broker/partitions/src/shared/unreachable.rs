//! Finds leaders that may be dead: their connection has just broken, or their port refuses connections.
//!
//! When a leader dies, its clients ask for metadata immediately, before the controllers can notice. If the answer still contains
//! the dead leader, librdkafka believes it and asks again only up to a second later. This broker can know better, if its own
//! fetches from that leader failed at the same moment. But the client may be faster, and this broker may not follow the leader at
//! all. So it tries to connect to the leader's port when a client asks. If the port refuses, the process has ended. If it
//! accepts, the process is alive, even if single connections have failed. (If this broker has never been able to connect to the
//! port, a firewall may block it, and a refusal means nothing.)
//!
//! The result is valid only for a moment. By then, the controllers have elected another leader, or the leader is fine and only
//! this broker cannot reach it.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_ids::BrokerId;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// How long clients are not sent to a leader after its connection broke.
const DOUBT: Duration = Duration::from_secs(1);

/// One broker is not dialled more often by this one, however many clients ask.
const DIALS_APART: Duration = Duration::from_millis(50);

/// A connection attempt that takes longer proves nothing. The client waits for it.
const DIAL_MAX: Duration = Duration::from_millis(30);

/// A process that is killed closes its sockets one after another: its port may accept still when a client's connection has
/// broken. A connection that ends within this time was accepted by the dead, or by a proxy in front of them.
const SIGN_OF_LIFE: Duration = Duration::from_millis(5);

/// How long a process has to show that it runs. One that stays silent is only paused, as far as anybody knows.
const REACTION_MAX: Duration = Duration::from_millis(150);

/// Nor is a leader believed to live so soon after its connection broke, whatever its port does.
const DYING_MAX: Duration = Duration::from_millis(60);

/// See the module.
#[derive(Debug, Default)]
pub struct Unreachable {
    /// Broker -> when its connection broke.
    since: Mutex<BTreeMap<BrokerId, Instant>>,
    /// One dial of a broker at a time; who comes meanwhile waits for what it tells.
    dialled: Mutex<BTreeMap<BrokerId, Arc<tokio::sync::Mutex<Dialled>>>>,
}

/// What dials of a broker have told.
#[derive(Debug, Default)]
struct Dialled {
    last: Option<Instant>,
    /// The address that has let this broker in; empty: none has.
    accepted_at: String,
}

impl Unreachable {
    /// A connection to a leader broke: the first failure of a row, not each attempt to connect again.
    pub fn broke(&self, broker: BrokerId) {
        self.since.lock().insert(broker, Instant::now());
    }

    /// A leader has answered.
    pub fn answered(&self, broker: BrokerId) {
        self.since.lock().remove(&broker);
    }

    /// Brokers that clients should not be sent to now. Mostly empty.
    pub fn now(&self) -> Vec<BrokerId> {
        let since = self.since.lock();
        since.iter().filter(|(_, since)| since.elapsed() < DOUBT).map(|(broker, _)| *broker).collect()
    }

    /// Its port accepts: unless it may be dying this very moment, its broken connection was a false alarm.
    fn accepted(&self, broker: BrokerId, dialled_at: Instant) {
        let mut since = self.since.lock();
        if since.get(&broker).is_some_and(|since| dialled_at.duration_since(*since) >= DYING_MAX) {
            since.remove(&broker);
        }
    }

    /// Finds out whether a broker's process lives, by its address. Returns when that is known, or cannot be found out soon.
    pub async fn dial(&self, broker: BrokerId, address: &str) {
        let slot = Arc::clone(self.dialled.lock().entry(broker).or_default());
        let mut dialled = slot.lock().await;
        if dialled.last.is_some_and(|at| at.elapsed() < DIALS_APART) {
            return;
        }
        let dialled_at = Instant::now();
        match tokio::time::timeout(DIAL_MAX, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => {
                address.clone_into(&mut dialled.accepted_at);
                if lasts(stream).await {
                    self.accepted(broker, dialled_at);
                } else {
                    self.broke(broker);
                }
            }
            Ok(Err(error))
                if matches!(
                    error.kind(),
                    io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset
                ) && dialled.accepted_at == address =>
            {
                self.broke(broker);
            }
            // No way there, or a slow one: that is not the end of a process.
            Ok(Err(_)) | Err(_) => {}
        }
        dialled.last = Some(Instant::now());
    }
}

/// Whether a living process is at the other end. What it says does not matter.
///
/// On a busy machine, the port of a killed process can stay open for much longer than [`SIGN_OF_LIFE`]. So this side then ends the
/// connection. A process that runs closes its side in order, while the system resets a connection that nobody has accepted.
async fn lasts(mut stream: TcpStream) -> bool {
    let mut said = [0; 256];
    let ended = async { while let Ok(1..) = stream.read(&mut said).await {} };
    if tokio::time::timeout(SIGN_OF_LIFE, ended).await.is_ok() || stream.shutdown().await.is_err() {
        return false;
    }
    !matches!(tokio::time::timeout(REACTION_MAX, stream.read(&mut said)).await, Ok(Err(_)))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn a_leader_is_in_doubt_from_the_break_until_it_answers_or_a_moment_has_passed() {
        let unreachable = Unreachable::default();
        assert!(unreachable.now().is_empty());
        unreachable.broke(BrokerId(3));
        assert_eq!(unreachable.now(), [BrokerId(3)]);
        unreachable.answered(BrokerId(3));
        assert!(unreachable.now().is_empty());
        unreachable.since.lock().insert(BrokerId(2), Instant::now().checked_sub(DOUBT).unwrap());
        assert!(unreachable.now().is_empty());
    }

    #[tokio::test]
    async fn a_process_that_listens_no_more_is_in_doubt_once_it_is_dialled() {
        let unreachable = Unreachable::default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        unreachable.dial(BrokerId(1), &address).await;
        assert!(unreachable.now().is_empty());
        drop(listener);
        // The answer of a moment ago is good enough, or every client would have the leader dialled.
        unreachable.dial(BrokerId(1), &address).await;
        assert!(unreachable.now().is_empty());
        tokio::time::sleep(DIALS_APART).await;
        unreachable.dial(BrokerId(1), &address).await;
        assert_eq!(unreachable.now(), [BrokerId(1)]);
    }

    /// A connection that broke is no proof: when the process still accepts, clients are sent there as before.
    #[tokio::test]
    async fn one_broken_connection_of_a_leader_that_lives_is_a_false_alarm() {
        let unreachable = Unreachable::default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        unreachable.broke(BrokerId(1));
        unreachable.dial(BrokerId(1), &address).await;
        assert_eq!(unreachable.now(), [BrokerId(1)], "it may be closing one socket after another");
        tokio::time::sleep(DYING_MAX).await;
        unreachable.dial(BrokerId(1), &address).await;
        assert!(unreachable.now().is_empty());
    }

    #[tokio::test]
    async fn a_connection_that_is_taken_and_cut_at_once_is_one_of_the_dying() {
        let unreachable = Unreachable::default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let dying = tokio::spawn(async move { drop(listener.accept().await) });
        unreachable.dial(BrokerId(1), &address).await;
        dying.await.unwrap();
        assert_eq!(unreachable.now(), [BrokerId(1)]);
    }

    #[tokio::test]
    async fn a_port_that_never_let_this_broker_in_tells_nothing_by_refusing() {
        let unreachable = Unreachable::default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        drop(listener);
        unreachable.dial(BrokerId(1), &address).await;
        assert!(unreachable.now().is_empty());
    }

    #[tokio::test]
    async fn who_asks_while_a_leader_is_dialled_gets_that_answer() {
        let unreachable = Arc::new(Unreachable::default());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        unreachable.dial(BrokerId(4), &address).await;
        drop(listener);
        tokio::time::sleep(DIALS_APART).await;
        let asked: Vec<_> = (0..20)
            .map(|_| {
                let (unreachable, address) = (Arc::clone(&unreachable), address.clone());
                tokio::spawn(async move {
                    unreachable.dial(BrokerId(4), &address).await;
                    unreachable.now()
                })
            })
            .collect();
        for asked in asked {
            assert_eq!(asked.await.unwrap(), [BrokerId(4)]);
        }
    }

    #[tokio::test]
    async fn a_process_that_takes_long_to_die_is_not_taken_for_alive() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let living = async {
            let mut stream = listener.accept().await.unwrap().0;
            stream.read_to_end(&mut Vec::new()).await.unwrap();
        };
        let stream = TcpStream::connect(address).await.unwrap();
        assert!(tokio::join!(lasts(stream), living).0);
        let dying = async {
            tokio::time::sleep(SIGN_OF_LIFE * 3).await;
            drop(listener);
        };
        let stream = TcpStream::connect(address).await.unwrap();
        assert!(!tokio::join!(lasts(stream), dying).0);
    }
}
