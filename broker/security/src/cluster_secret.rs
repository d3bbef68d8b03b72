//! How the nodes of a cluster identify each other without their own certificates and passwords: they all have the same secret.
//!
//! A node that connects to another one first sends [`GREETING`], before HTTP/2 and inside TLS if the listener uses it. Then the two set
//! up TLS without certificates (`tls::anonymous`), and each proves over it that it has the secret, without sending it:
//!
//! | from | message |
//! |---|---|
//! | caller | the HMAC of `caller` and the connection's binding |
//! | server | the HMAC of `server` and the connection's binding |
//!
//! A proof is only valid on its own connection, and everything after it is encrypted. So somebody who takes over the address of a node
//! can neither use a proof elsewhere, nor pass the handshake on and then keep the connection. The server answers with its HMAC only after
//! the caller has proven that it has the secret.

use std::fmt;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use ring::hmac;
use ring::rand::SystemRandom;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use ottla_link::log_limit::LogLimit;

use crate::peer::PeerStream;
use crate::tls::anonymous::{self, Binding};

/// What a node's connection begins with. HTTP/2 begins otherwise, and as the length of a message of SASL it is too long.
pub(super) const GREETING: [u8; 4] = *b"NOD2";
/// Bytes of a proof.
const PROOF_BYTES: usize = 32;
/// A shorter secret could be guessed by who has listened to a proof.
const SECRET_BYTES_MIN: usize = 32;

/// The secret of a cluster; while it is changed, the one that counts and others that are taken.
#[derive(Clone)]
pub struct ClusterSecret(Arc<[hmac::Key]>);

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecret")
    }
}

/// What a proof is over: who gives it, and on which connection.
fn proven(role: &str, binding: &Binding) -> Vec<u8> {
    [role.as_bytes(), binding].concat()
}

impl ClusterSecret {
    /// Reads a secret: words of 32 bytes or more. The first is shown to others, each is taken. Errors do not repeat it.
    pub fn parse(text: &str) -> Result<Self, String> {
        let words: Vec<&str> = text.split_whitespace().collect();
        if words.is_empty() {
            return Err("is empty".to_owned());
        }
        if words.iter().any(|word| word.len() < SECRET_BYTES_MIN) {
            return Err(format!("is too short: use at least {SECRET_BYTES_MIN} characters without spaces"));
        }
        Ok(Self(words.iter().map(|word| hmac::Key::new(hmac::HMAC_SHA256, word.as_bytes())).collect()))
    }

    /// One that nobody else has.
    pub fn drawn() -> io::Result<Self> {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new());
        Ok(Self(Arc::new([key.map_err(|_| io::Error::other("cannot get random bytes"))?])))
    }

    /// The caller's side; returns the protected connection. A server refuses a proof by closing the connection, so the caller
    /// cannot tell that from a crash.
    pub(super) async fn greet(&self, mut stream: Box<dyn PeerStream>) -> io::Result<Box<dyn PeerStream>> {
        let refused = || {
            io::Error::new(io::ErrorKind::PermissionDenied, "the other node does not know this node's secret")
        };
        let closed = |_: io::Error| {
            let text =
                "the other node closed the connection: it has stopped, or it has refused this node's secret";
            io::Error::new(io::ErrorKind::ConnectionAborted, text)
        };
        let Some(key) = self.0.first() else { return Err(refused()) };
        stream.write_all(&GREETING).await?;
        let (mut stream, binding) = anonymous::connect(stream).await.map_err(closed)?;
        stream.write_all(hmac::sign(key, &proven("caller", &binding)).as_ref()).await?;
        stream.flush().await?;
        let mut proof = [0; PROOF_BYTES];
        stream.read_exact(&mut proof).await.map_err(closed)?;
        hmac::verify(key, &proven("server", &binding), &proof).map_err(|_| refused())?;
        Ok(Box::new(stream))
    }

    /// The server's side, after the greeting; returns the protected connection, and whether the caller has the secret.
    async fn receive(&self, stream: Box<dyn PeerStream>) -> io::Result<(Box<dyn PeerStream>, bool)> {
        let (mut stream, binding) = anonymous::accept(stream).await?;
        let mut proof = [0; PROOF_BYTES];
        stream.read_exact(&mut proof).await?;
        let shown = proven("caller", &binding);
        let key = self.0.iter().find(|key| hmac::verify(key, &shown, &proof).is_ok());
        if let Some(key) = key {
            stream.write_all(hmac::sign(key, &proven("server", &binding)).as_ref()).await?;
            stream.flush().await?;
        }
        Ok((Box::new(stream), key.is_some()))
    }
}

/// Which nodes a node proves its secret to, and which ones it asks for a proof.
#[derive(Debug, Clone)]
pub struct NodeLogin(Arc<Login>);

#[derive(Debug)]
struct Login {
    secret: ClusterSecret,
    reach: Reach,
}

#[derive(Debug)]
enum Reach {
    /// All nodes have it. Whether one that calls has to.
    Cluster { is_required: bool },
    /// Drawn at this start: only this node has it, and knows itself by it, at these addresses (`host:port`).
    Node(Vec<String>),
}

impl NodeLogin {
    /// By a secret that all nodes have. `is_required`: nobody is a node without it; false while the nodes get it one by one.
    pub fn of_cluster(secret: ClusterSecret, is_required: bool) -> Self {
        Self::new(secret, Reach::Cluster { is_required })
    }

    /// Of a node without a cluster's secret: it knows only itself, at its own gRPC addresses.
    pub fn of_node(own: Vec<String>) -> io::Result<Self> {
        Ok(Self::new(ClusterSecret::drawn()?, Reach::Node(own)))
    }

    fn new(secret: ClusterSecret, reach: Reach) -> Self {
        Self(Arc::new(Login { secret, reach }))
    }

    /// Whether nobody acts as a node who does not know the secret or has the right to.
    pub fn is_required(&self) -> bool {
        matches!(self.0.reach, Reach::Cluster { is_required: true })
    }

    /// The nodes of a running cluster are given the secret: those that have none yet are let in as before.
    pub fn is_being_introduced(&self) -> bool {
        matches!(self.0.reach, Reach::Cluster { is_required: false })
    }

    /// The secret to show at an address, if there.
    pub(super) fn for_address(&self, address: &str) -> Option<&ClusterSecret> {
        let is_known = match &self.0.reach {
            Reach::Cluster { .. } => true,
            Reach::Node(own) => own.iter().any(|own| own == address),
        };
        is_known.then_some(&self.0.secret)
    }

    /// Takes a greeting; returns the protected connection, and whether it is a node's.
    pub(super) async fn receive(
        &self,
        stream: Box<dyn PeerStream>,
        from: IpAddr,
    ) -> io::Result<(Box<dyn PeerStream>, bool)> {
        let (stream, is_node) = self.0.secret.receive(stream).await?;
        static REFUSED: LogLimit = LogLimit::of_troubles();
        if !is_node && let Some(left_out) = REFUSED.line(&from) {
            tracing::warn!(
                target: "ottla::audit",
                %from,
                left_out,
                "refused a node with a different cluster secret; ottla.cluster.secret must be the same on \
                 all nodes"
            );
        }
        Ok((stream, is_node))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{DuplexStream, duplex};

    use super::*;

    const ONE: &str = "one-secret-that-is-long-enough-for-us";
    const OTHER: &str = "another-secret-that-is-long-enough-too";

    async fn greets(secret: &str, stream: DuplexStream) -> bool {
        ClusterSecret::parse(secret).unwrap().greet(Box::new(stream)).await.is_ok()
    }

    async fn after_greeting(mut stream: DuplexStream) -> DuplexStream {
        let mut greeting = [0; 4];
        stream.read_exact(&mut greeting).await.unwrap();
        assert_eq!(greeting, GREETING);
        stream
    }

    async fn receives(secret: &str, stream: DuplexStream) -> bool {
        let stream = Box::new(after_greeting(stream).await);
        ClusterSecret::parse(secret).unwrap().receive(stream).await.unwrap().1
    }

    async fn meet(caller: &str, server: &str) -> (bool, bool) {
        let (left, right) = duplex(4096);
        tokio::join!(greets(caller, left), receives(server, right))
    }

    #[tokio::test]
    async fn both_sides_must_have_the_secret() {
        assert_eq!(meet(ONE, ONE).await, (true, true));
        assert_eq!(meet(ONE, OTHER).await, (false, false));
        // While it is changed: the new one is taken by all before anybody shows it.
        let both = format!("{ONE}\n{OTHER}\n");
        assert_eq!(meet(&both, ONE).await, (true, true));
        assert_eq!(meet(OTHER, &both).await, (true, true));
    }

    #[tokio::test]
    async fn a_node_that_dies_is_not_said_to_have_another_secret() {
        let (caller, server) = duplex(4096);
        let secret = ClusterSecret::parse(ONE).unwrap();
        let dies = async { drop(after_greeting(server).await) };
        let (greeted, ()) = tokio::join!(secret.greet(Box::new(caller)), dies);
        let error = greeted.map(drop).unwrap_err();
        assert_ne!(error.kind(), io::ErrorKind::PermissionDenied, "{error}");
    }

    /// The stranger has the address of a node that is down, and passes the proof of a caller on to another node.
    #[tokio::test]
    async fn a_proof_is_worthless_on_another_connection() {
        let ((caller, as_server), (mut as_caller, server)) = (duplex(4096), duplex(4096));
        let stranger = async move {
            let (mut called, _) = anonymous::accept(after_greeting(as_server).await).await.unwrap();
            let mut proof = [0; PROOF_BYTES];
            called.read_exact(&mut proof).await.unwrap();
            as_caller.write_all(&GREETING).await.unwrap();
            let (mut calling, _) = anonymous::connect(as_caller).await.unwrap();
            // The caller gets its own proof back.
            for stream in [&mut calling as &mut dyn PeerStream, &mut called] {
                stream.write_all(&proof).await.unwrap();
                stream.flush().await.unwrap();
            }
            (calling, called)
        };
        let (greeted, received, _) = tokio::join!(greets(ONE, caller), receives(ONE, server), stranger);
        assert_eq!((greeted, received), (false, false));
    }

    /// The stranger passes every byte of the handshake on, and then sends its own.
    #[tokio::test]
    async fn who_relays_the_handshake_cannot_use_the_connection() {
        let ((caller, mut as_server), (mut as_caller, server)) = (duplex(4096), duplex(4096));
        let secret = ClusterSecret::parse(ONE).unwrap();
        let receiving = async { secret.receive(Box::new(after_greeting(server).await)).await };
        let (_greeted, received) = tokio::select! {
            met = async { tokio::join!(secret.greet(Box::new(caller)), receiving) } => met,
            ended = tokio::io::copy_bidirectional(&mut as_server, &mut as_caller) => panic!("{ended:?}"),
        };
        let (mut stream, is_node) = received.unwrap();
        assert!(is_node);
        as_caller.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        assert!(stream.read_u8().await.is_err());
    }

    #[test]
    fn a_secret_is_long_and_not_shown() {
        for wrong in ["", " \n", "short", "one-secret-that-is-long-enough-for-us short"] {
            assert!(ClusterSecret::parse(wrong).is_err(), "{wrong}");
        }
        let login = NodeLogin::of_cluster(ClusterSecret::parse(ONE).unwrap(), true);
        assert!(!format!("{login:?}").contains("long"));
    }

    #[test]
    fn a_secret_of_one_node_is_shown_to_itself_alone() {
        let own = NodeLogin::of_node(vec!["a:1".to_owned()]).unwrap();
        assert!(own.for_address("a:1").is_some() && own.for_address("b:1").is_none());
        assert!(!own.is_required() && !own.is_being_introduced());
        let shared = NodeLogin::of_cluster(ClusterSecret::parse(ONE).unwrap(), true);
        assert!(shared.for_address("b:1").is_some() && shared.is_required());
    }
}
