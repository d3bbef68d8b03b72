//! Identifies clients and encrypts connections: TLS, SASL, principals.
//!
//! | module | contents |
//! |---|---|
//! | `properties` | Kafka's properties as they apply to one listener |
//! | `protocol` | with or without TLS, with or without SASL |
//! | `principal` | who a client is |
//! | [`asker`] | whose share of a limit a request uses: a user, and one of its addresses |
//! | `credentials` | SCRAM credentials and delegation tokens from the metadata |
//! | `tokens` | the passwords of delegation tokens |
//! | `publish` | updates credentials when the metadata changes |
//! | [`sasl`] | the SASL mechanisms and the steps of an authentication |
//! | `tls` | keys and certificates for rustls |
//! | `distinguished_name`, `principal_mapping` | turn a certificate into a principal |
//! | `check` | checks properties without opening any file |
//! | `listener`, `node` | the settings of one listener, and of all listeners while properties and files change |
//! | `authority` | the keys that verify OAuth tokens |
//! | `peer` | connections to other brokers |
//! | `entrance`, `visitor`, `memory`, `recipient`, `unread`, `fetch_budgets` | how many connections there can be, and how much those of strangers can use |
//! | `handshakes` | accepts connections to the gRPC and HTTP ports |
//! | [`turns`] | lets clients take turns with expensive work |
//! | [`regulars`] | remembers where users sign in from, so that a flood of strangers does not keep them out |
//! | `failures` | slows down callers who guess passwords |
//! | `login` | connections of all other clients |
//! | `grpc` | TLS and SASL on the gRPC listener |
//! | `grpc_server` | HTTP/2 on that listener, and its limits |
//! | `cluster_secret` | how nodes identify each other |
//! | `lasting` | ends a connection when what its client has shown expires |
//! | `doors` | the rights of callers who have not identified themselves |
//! | [`http`] | TLS on the HTTP port |
//! | `holdings` | limits the memory of requests that arrive slowly or wait |
//! | `der`, `small_file` | read DER, and files that a setting names |
//!
//! Start with `listener.rs`. This crate uses `ottla-link` and the crates below it.

pub mod asker;
mod authority;
mod check;
mod cluster_secret;
pub mod credentials;
mod der;
mod distinguished_name;
pub mod doors;
pub mod entrance;
pub mod failures;
pub mod fetch_budgets;
pub mod grpc;
pub mod grpc_server;
pub mod handshakes;
pub mod holdings;
pub mod http;
pub mod lasting;
mod listener;
pub mod login;
pub mod memory;
mod node;
pub mod peer;
pub mod principal;
pub mod principal_mapping;
pub mod properties;
pub mod protocol;
pub mod publish;
pub mod recipient;
pub mod regulars;
pub mod sasl;
mod small_file;
pub mod tls;
pub mod tokens;
pub mod turns;
mod unread;
pub mod visitor;

pub use check::{check_certificates, check_listener};
pub use cluster_secret::{ClusterSecret, NodeLogin};
pub use credentials::{CredentialSnapshot, Credentials, TokenCredential};
pub use doors::Doors;
pub use entrance::Entrance;
pub use grpc::{GrpcCaller, GrpcSecurity};
pub use http::HttpSecurity;
pub use listener::ListenerSecurity;
pub use login::ClientSecurity;
pub use memory::Memory;
pub use node::NodeSecurity;
pub use peer::PeerSecurity;
pub use principal::Principal;
pub use protocol::SecurityProtocol;
pub use sasl::scram::ScramCredential;
pub use tls::own_certificates;
pub use tokens::TokenSecret;
pub use unread::Unread;
pub use visitor::Visitor;

/// A property that cannot be used, and why.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{property}{}: {message}", place(listener))]
pub struct SecurityError {
    /// Its name, without the listener.
    pub property: &'static str,
    /// The listener that it is for; empty: any.
    pub listener: String,
    /// What is wrong and what to do; holds no secret.
    pub message: String,
}

impl SecurityError {
    /// An error of a property.
    pub fn new(property: &'static str, message: impl Into<String>) -> Self {
        Self { property, listener: String::new(), message: message.into() }
    }

    /// The error, of a listener.
    pub fn of_listener(self, name: &str) -> Self {
        Self { listener: name.to_owned(), ..self }
    }
}

#[cfg(test)]
#[path = "spelling_tests.rs"]
mod spelling_tests;

fn place(listener: &str) -> String {
    if listener.is_empty() { String::new() } else { format!(" of the listener {listener}") }
}
