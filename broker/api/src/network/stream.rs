//! A client's socket, encrypted or not, split into a reading half and a writing half.
//!
//! Plain sockets use `sendmsg(2)` and `sendfile(2)` directly. With TLS, this process has to encrypt all bytes itself.

use std::io;

use bytes::BytesMut;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::net::tcp;
use tokio_rustls::server::TlsStream;

/// A connection's socket.
pub(crate) enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

/// Where a connection's bytes come from.
pub(crate) enum ReadSide<'a> {
    Plain(tcp::ReadHalf<'a>),
    Tls(tokio::io::ReadHalf<&'a mut TlsStream<TcpStream>>),
}

/// Where its answers go.
pub(crate) enum WriteSide<'a> {
    Plain(tcp::WriteHalf<'a>),
    Tls(TlsWriter<'a>),
}

/// The writing side of an encrypted socket.
pub(crate) struct TlsWriter<'a> {
    pub(super) half: tokio::io::WriteHalf<&'a mut TlsStream<TcpStream>>,
    /// Something was written that may not have left the process.
    pub(super) unflushed: bool,
}

impl Stream {
    /// Sends TCP's acknowledgement without the usual delay of 40 ms. After packets were lost, the client sends nothing else before that.
    #[cfg(target_os = "linux")]
    pub(crate) fn acknowledge_now(&self) {
        let socket = match self {
            Self::Plain(socket) => socket,
            Self::Tls(stream) => stream.get_ref().0,
        };
        // If this fails, the connection is broken, and the next read says so.
        let _ = rustix::net::sockopt::set_tcp_quickack(socket, true);
    }

    /// Other systems have no way to ask for that.
    #[cfg(not(target_os = "linux"))]
    #[allow(clippy::unused_self, reason = "the same signature as on Linux")]
    pub(crate) fn acknowledge_now(&self) {}

    /// Both sides.
    pub(crate) fn split(&mut self) -> (ReadSide<'_>, WriteSide<'_>) {
        match self {
            Self::Plain(socket) => {
                let (read, write) = socket.split();
                (ReadSide::Plain(read), WriteSide::Plain(write))
            }
            Self::Tls(stream) => {
                let unflushed = stream.get_ref().1.wants_write();
                let (read, half) = tokio::io::split(&mut **stream);
                (ReadSide::Tls(read), WriteSide::Tls(TlsWriter { half, unflushed }))
            }
        }
    }
}

impl ReadSide<'_> {
    /// Waits for bytes before a buffer is made for them; an encrypted side cannot tell and returns at once.
    pub(crate) async fn readable(&self) -> io::Result<()> {
        match self {
            Self::Plain(half) => half.readable().await,
            Self::Tls(_) => Ok(()),
        }
    }

    /// Appends what is there; 0 at the end. Safe to cancel.
    pub(crate) async fn read(&mut self, buffer: &mut BytesMut) -> io::Result<usize> {
        match self {
            Self::Plain(half) => half.read_buf(buffer).await,
            Self::Tls(half) => half.read_buf(buffer).await,
        }
    }
}
