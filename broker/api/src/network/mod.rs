//! The Kafka listener: accepts connections, reads requests in order and writes answers in order.
//!
//! Each connection is one task that owns its socket. It reads all requests that have arrived, dispatches them in order, and
//! writes the answers that are ready with as few system calls as possible. A burst of pipelined requests needs one wake-up, one
//! read and one write. Before the first request, a listener may ask for TLS and authentication; see [`ottla_security`].

mod authentication;
mod connection;
pub mod dynamic_limits;
mod frame_reader;
mod in_flight;
mod large_requests;
mod late_requests;
mod limits;
mod listener;
mod overlap;
mod pace;
mod request_clock;
mod stream;
#[cfg(test)]
mod tests;
mod writer;

pub use late_requests::is_change;
pub use limits::{ConnectionLimits, ConnectionMaxima, ConnectionRates, ConnectionRefusal};
pub use listener::{Listener, ListenerOptions};

pub use connection::{ConnectionContext, Handler};
