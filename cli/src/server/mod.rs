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
//! | [`claims`] | checks who owns the disks before the node writes anything |
//! | `disk_users` | finds out whether another process uses this node's directories |
//! | [`adopt`] | starts a new cluster with the data of Apache Kafka |
//! | `secret` | the secret that identifies the nodes of a cluster |
//! | [`limits`] | open files |
//! | [`logging`] | writes log events to stderr |
//! | `traces` | sends spans to a collector, with the feature `otlp` |

pub(crate) mod adopt;
pub(crate) mod claims;
mod client_ports;
pub(crate) mod disk_users;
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
