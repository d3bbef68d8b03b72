//! A connection to the gRPC or HTTP port, before TLS. It must send its first byte within a time limit, and the node can close it
//! to make room.

use std::fmt;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep};
use tokio_util::sync::WaitForCancellationFutureOwned;
use tonic::transport::server::{Connected, TcpConnectInfo};

use super::Unread;
use super::entrance::{Guest, Port};

/// Time for the first byte: on both ports the client speaks first, and does so when it connects.
const FIRST_BYTE_MAX: Duration = Duration::from_secs(2);
/// Time for the first request, and on the HTTP port for what begins its answer.
const FIRST_REQUEST_MAX: Duration = Duration::from_secs(30);
/// Time without a byte in either direction after which a connection of the HTTP port ends.
const QUIET_MAX: Duration = Duration::from_secs(75);
/// Bytes that HTTP/2 begins with at least: its greeting and the head of the client's settings. After that pings show who is there.
const HTTP2_BEGINNING_BYTES: usize = 33;

/// Tells a connection that its caller was let in. From then on it does not give way to newcomers, and on an HTTP port its first request can
/// wait as long as later ones. An answer is not enough for the first: strangers get answers too, in the TLS handshake and from `/livez`.
#[derive(Debug, Clone, Default)]
pub struct Admission(Arc<AtomicBool>);

impl Admission {
    /// The caller was let in.
    pub fn grant(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// See the module.
pub struct Visitor {
    socket: TcpStream,
    guest: Guest,
    port: Port,
    received_bytes: usize,
    /// On an HTTP port: it has got an answer, or was let in.
    has_begun: bool,
    admission: Admission,
    came: Instant,
    active: Instant,
    alarm: Pin<Box<Sleep>>,
    leave: Pin<Box<WaitForCancellationFutureOwned>>,
    unread: Arc<Unread>,
}

impl Visitor {
    /// A connection that was just accepted; `port` tells what is spoken: HTTP/2 on that of nodes.
    pub fn new(socket: TcpStream, guest: Guest, port: Port) -> Self {
        let came = Instant::now();
        Self {
            socket,
            port,
            received_bytes: 0,
            has_begun: false,
            admission: Admission::default(),
            came,
            active: came,
            alarm: Box::pin(tokio::time::sleep(FIRST_BYTE_MAX)),
            leave: Box::pin(guest.leave().clone().cancelled_owned()),
            unread: Arc::new(Unread::of_connection(guest.leave().clone())),
            guest,
        }
    }

    /// Cancelled when it has to go. Reads and writes fail then, but a server that waits for something else must watch this itself.
    pub fn leave(&self) -> &tokio_util::sync::CancellationToken {
        self.guest.leave()
    }

    /// What it has not read of its answers.
    pub fn unread(&self) -> &Arc<Unread> {
        &self.unread
    }

    /// For the server that checks its login.
    pub fn admission(&self) -> Admission {
        self.admission.clone()
    }

    /// As of the socket.
    pub fn set_nodelay(&self, is_on: bool) -> io::Result<()> {
        self.socket.set_nodelay(is_on)
    }

    /// Until when something has to come; `None`: it may take any time.
    fn due(&self) -> Option<Instant> {
        match self.port {
            _ if self.received_bytes == 0 => Some(self.came + FIRST_BYTE_MAX),
            Port::Nodes => {
                (self.received_bytes < HTTP2_BEGINNING_BYTES).then_some(self.came + FIRST_REQUEST_MAX)
            }
            Port::Clients if !self.has_begun => Some(self.came + FIRST_REQUEST_MAX),
            Port::Clients => Some(self.active + QUIET_MAX),
        }
    }

    /// An error when nothing has come for too long, or the place is needed.
    fn poll_end(&mut self, task: &mut Context<'_>) -> Poll<io::Error> {
        if self.leave.as_mut().poll(task).is_ready() {
            return Poll::Ready(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "closed to make room for others, or because the client does not read its responses",
            ));
        }
        self.settle_if_let_in();
        while let Some(due) = self.due() {
            if due <= Instant::now() {
                return Poll::Ready(io::Error::new(
                    io::ErrorKind::TimedOut,
                    "the client sent nothing for too long",
                ));
            }
            if self.alarm.deadline() != due {
                self.alarm.as_mut().reset(due);
            }
            ready!(self.alarm.as_mut().poll(task));
        }
        Poll::Pending
    }

    fn received(&mut self, bytes: usize) {
        self.received_bytes = self.received_bytes.saturating_add(bytes);
        self.active = Instant::now();
        if bytes > 0 {
            self.guest.speaks();
        }
    }

    /// What became of a write. Who does not take an answer is not waited for any longer than who does not ask.
    fn poll_sent(
        &mut self,
        task: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        match &written {
            Poll::Pending => return self.poll_end(task).map(Err),
            Poll::Ready(Ok(bytes)) => self.unread.wrote(*bytes),
            Poll::Ready(Err(_)) => {}
        }
        self.active = Instant::now();
        self.has_begun = true;
        self.settle_if_let_in();
        written
    }

    fn settle_if_let_in(&mut self) {
        if self.admission.0.load(Ordering::Relaxed) {
            self.has_begun = true;
            self.guest.settle();
        }
    }
}

impl fmt::Debug for Visitor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Visitor").field("socket", &self.socket).finish_non_exhaustive()
    }
}

impl AsyncRead for Visitor {
    fn poll_read(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        if let Poll::Ready(read) = Pin::new(&mut self.socket).poll_read(task, buffer) {
            self.received(buffer.filled().len() - before);
            return Poll::Ready(read);
        }
        self.poll_end(task).map(Err)
    }
}

impl AsyncWrite for Visitor {
    fn poll_write(mut self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write(task, bytes);
        self.poll_sent(task, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write_vectored(task, slices);
        self.poll_sent(task, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(task)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(task)
    }
}

impl Connected for Visitor {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        let of = |address: io::Result<SocketAddr>| address.ok();
        TcpConnectInfo { local_addr: of(self.socket.local_addr()), remote_addr: of(self.socket.peer_addr()) }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use tokio::net::TcpListener;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::Entrance;

    #[tokio::test]
    async fn the_first_request_of_a_caller_who_was_let_in_can_wait_longer() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let door = Entrance::of_process().door();
        let guest = door.enter(address.ip(), Port::Clients, CancellationToken::new()).await;
        let socket = TcpStream::connect(address).await.unwrap();
        let mut visitor = Visitor::new(socket, guest.unwrap(), Port::Clients);
        let mut task = Context::from_waker(Waker::noop());
        visitor.received(100);
        visitor.came -= FIRST_REQUEST_MAX;
        assert!(visitor.poll_end(&mut task).is_ready());
        visitor.admission().grant();
        assert!(visitor.poll_end(&mut task).is_pending());
        visitor.active -= QUIET_MAX;
        assert!(visitor.poll_end(&mut task).is_ready());
    }
}
