//! Runs nodes for `server` and `dev`.
//!
//! | module | contents |
//! |---|---|
//! | [`node`] | starts and stops a node in the right order |
//! | [`ports`] | binds the gRPC and HTTP ports |
//! | `grpc_port` | serves gRPC, for nodes and for clients on different threads |
//! | `own_thread` | gives a port a thread of its own |
//! | `client_ports` | serves the schema registry and the REST API |
//! | [`options`] | turns properties into the options of broker and controller |
//! | `secret` | the secret that identifies the nodes of a cluster |
//! | [`limits`] | open files |
//! | [`logging`] | writes log events to stderr |
//! | `traces` | sends spans to a collector, with the feature `otlp` |

mod client_ports;
mod grpc_port;
pub(crate) mod limits;
pub(crate) mod logging;
pub(crate) mod node;
mod options;
mod own_thread;
pub(crate) mod ports;
mod secret;
#[cfg(feature = "otlp")]
mod traces;
