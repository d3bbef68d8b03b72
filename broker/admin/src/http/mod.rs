//! The HTTP ports, with or without TLS. Every node has one for Prometheus, health checks and the console (`ottla-console`).
//! Brokers have two more, for applications.
//!
//! | module | contents |
//! |---|---|
//! | `incoming` | accepts connections |
//! | `client_port` | serves and guards the ports of the schema registry and the REST API |
//! | `bodies` | limits for their requests and answers |
//! | `login` | identifies callers, on all ports |
//! | `passwords`, `guesses` | check passwords, and slow down callers who guess them |
//! | `hosts`, `sites` | keep out the pages of other web sites |

mod bodies;
mod client_port;
mod guesses;
pub mod hosts;
pub mod incoming;
pub mod login;
mod passwords;
pub mod sites;

use axum::http::HeaderValue;

pub use self::bodies::read_body;
pub use self::client_port::{ClientApi, ClientPort};
pub use self::incoming::HttpCaller;
pub use self::login::Login;

/// Asks a caller for its user name and password.
pub const BASIC_CHALLENGE: &str = "Basic realm=\"Ottla\", charset=\"UTF-8\"";

/// A header's text; `None`: it is none.
fn printable(value: &HeaderValue) -> Option<&str> {
    value.to_str().ok()
}
