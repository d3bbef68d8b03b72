//! A small Kafka client for `produce`, `consume` and `group`. It works with Ottla and with Apache Kafka.
//!
//! It uses versions of Produce and Fetch with topic names instead of ids, so it does not notice if a topic is deleted and created
//! again. Start with [`cluster::Cluster`].
//!
//! This crate uses `ottla-wire` for messages, `ottla-security` for TLS and SASL, and the crates below them. It knows no command line and no gRPC.

pub mod batch;
pub mod cluster;
pub mod connection;
pub mod fetcher;
pub mod group;
pub mod groups;
pub mod loggers;
pub mod offsets;
pub mod partitioner;
pub mod producer;
pub mod records;
pub mod transactional_producer;
pub mod transactions;

use ottla_security::ClientSecurity;
use ottla_wire::error_code::ErrorCode;

/// Why the client could not do something.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No connection, or it broke.
    #[error("{address}: {reason}")]
    Connection {
        /// The broker.
        address: String,
        /// In words.
        reason: String,
    },
    /// The broker does not believe who we are.
    #[error("{address}: {reason}")]
    Unknown {
        /// The broker.
        address: String,
        /// In words.
        reason: String,
    },
    /// The answer cannot be read.
    #[error("{address} sent an invalid response to {what}: {reason}")]
    Garbled {
        /// The broker.
        address: String,
        /// The API.
        what: &'static str,
        /// In words.
        reason: String,
    },
    /// The broker has no version of an API that we have.
    #[error("{address} does not support any version of {what} that this client supports")]
    Version {
        /// The broker.
        address: String,
        /// The API.
        what: &'static str,
    },
    /// The broker refused.
    #[error("{what}: {} ({})", message.as_deref().unwrap_or(code.message()), code.name())]
    Refused {
        /// What was asked.
        what: String,
        /// Kafka's code.
        code: ErrorCode,
        /// The broker's words, if it had any.
        message: Option<String>,
    },
}

impl ClientError {
    /// A refusal without further words.
    pub fn refused(what: impl Into<String>, code: i16) -> Self {
        Self::Refused { what: what.into(), code: ErrorCode::from_code(code), message: None }
    }

    /// Whether the same may succeed in a moment, here or elsewhere.
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Connection { .. } => true,
            Self::Garbled { .. } | Self::Version { .. } | Self::Unknown { .. } => false,
            Self::Refused { code, .. } => code.is_retriable(),
        }
    }
}

/// Where brokers are to begin with, and how they are spoken to.
#[derive(Debug, Clone, Default)]
pub struct Bootstrap {
    /// Each is `host:port`. The client tries them in order.
    pub addresses: Vec<String>,
    /// TLS and SASL for all connections.
    pub security: ClientSecurity,
}
