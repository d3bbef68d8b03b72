//! Accepts connections to the gRPC and HTTP ports. TLS handshakes and everything else before the first request run for many
//! connections in parallel, and their addresses take turns with the work. Connections that send nothing can be closed.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ottla_link::log_limit::LogLimit;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::entrance::Port;
use crate::turns::Turns;
use crate::{Entrance, Visitor};

/// Connections whose handshake is done and that their server has not taken yet.
pub const HANDSHAKES_MAX: usize = 256;
/// A handshake that takes longer is given up.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// A pause after the system refused a connection: file handles may be free again.
const ACCEPT_RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Runs a handshake until its connection is sent away, and then does not poll it again.
///
/// In a flood, the oldest connections are both next to go and next to get a turn. With one last step each, closing them would be as slow
/// as their handshakes, and so would accepting.
pub async fn unless_sent_away<T>(leave: &CancellationToken, handshake: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        () = leave.cancelled() => None,
        done = handshake => Some(done),
    }
}

/// Accepts for as long as it is polled, and sends on what `handshake` makes of a connection; `None`: it was refused, and the log
/// says so. `name` is how the log calls the port.
pub async fn accept<T, Handshake>(
    (name, port): (&'static str, Port),
    listener: TcpListener,
    sender: mpsc::Sender<T>,
    handshake: impl Fn(Visitor, SocketAddr) -> Handshake,
) where
    T: Send + 'static,
    Handshake: Future<Output = Option<T>> + Send + 'static,
{
    static NOT_ACCEPTED: LogLimit = LogLimit::of_events();
    static TOO_SLOW: LogLimit = LogLimit::of_events();
    let (turns, door) = (Arc::new(Turns::for_handshakes()), Entrance::of_process().door());
    loop {
        let (socket, address) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                if let Some(left_out) = NOT_ACCEPTED.line(&name) {
                    tracing::warn!(%error, left_out, "cannot accept a connection on the {name} port");
                }
                tokio::time::sleep(ACCEPT_RETRY_PAUSE).await;
                continue;
            }
        };
        let leave = CancellationToken::new();
        let Some(guest) = door.enter(address.ip(), port, leave.clone()).await else { continue };
        let (turns, asker) = (Arc::clone(&turns), guest.asker().clone());
        let (sender, handshake) = (sender.clone(), handshake(Visitor::new(socket, guest, port), address));
        tokio::spawn(async move {
            let steps = unless_sent_away(&leave, turns.step_by_step(&asker, handshake));
            match tokio::time::timeout(HANDSHAKE_TIMEOUT, steps).await.map(Option::flatten) {
                // Nobody takes it any more when the server has ended.
                Ok(Some(ready)) => drop(leave.run_until_cancelled(sender.send(ready)).await),
                Ok(None) => {}
                Err(_) => {
                    if let Some(left_out) = TOO_SLOW.line(&name) {
                        tracing::info!(%address, left_out, "a handshake on the {name} port took too long");
                    }
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn a_connection_that_is_sent_away_gets_no_last_step() {
        let (leave, turn) = (CancellationToken::new(), tokio::sync::Notify::new());
        let mut steps = std::pin::pin!(unless_sent_away(&leave, turn.notified()));
        assert!(futures_util::FutureExt::now_or_never(&mut steps).is_none());
        turn.notify_one();
        leave.cancel();
        assert_eq!(steps.await, None);
    }

    #[tokio::test]
    async fn a_connection_that_is_sent_away_closes_although_its_handshake_is_waiting() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, (sender, _ready)) = (listener.local_addr().unwrap(), mpsc::channel::<()>(1));
        let handshake = |visitor: Visitor, _| async move {
            visitor.leave().cancel();
            std::future::pending::<()>().await;
            drop(visitor);
            None
        };
        tokio::spawn(accept(("test", Port::Nodes), listener, sender, handshake));
        let mut client = tokio::net::TcpStream::connect(address).await.unwrap();
        let closed = tokio::time::timeout(HANDSHAKE_TIMEOUT / 2, client.read(&mut [0])).await;
        assert!(matches!(closed, Ok(Ok(0))), "{closed:?}");
    }
}
