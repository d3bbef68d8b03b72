//! The HTTP ports, with or without TLS. Every node has one for Prometheus, health checks and the console. Brokers have two more, for
//! applications.
//!
//! | module | contents |
//! |---|---|
//! | `incoming` | accepts connections |
//! | `node_port` | serves the port that every node has |
//! | `client_port` | serves and guards the ports of the schema registry and the REST API |
//! | `bodies` | limits for their requests and answers |
//! | `login` | identifies callers, on all ports |
//! | `passwords`, `guesses` | check passwords, and slow down callers who guess them |
//! | `hosts`, `sites` | keep out the pages of other web sites |
//! | `metrics_page` | builds `/metrics` |

mod bodies;
mod client_port;
mod guesses;
pub(crate) mod hosts;
mod incoming;
pub(crate) mod login;
mod metrics_page;
mod node_port;
mod passwords;
pub(crate) mod sites;

use axum::http::HeaderValue;

pub use self::client_port::{ClientApi, ClientPort};
pub use self::incoming::HttpCaller;
pub use self::login::Login;
pub use self::node_port::serve;

/// What `WWW-Authenticate` says to ask for a password.
pub(crate) const BASIC_CHALLENGE: &str = "Basic realm=\"Ottla\", charset=\"UTF-8\"";

/// A header's text; `None`: it is none.
fn printable(value: &HeaderValue) -> Option<&str> {
    value.to_str().ok()
}
