//! Everything for administrators that is not the Kafka protocol.
//!
//! | module | contents |
//! |---|---|
//! | [`grpc`] | the gRPC services for the `ottla` command |
//! | [`console`] | the web console and its JSON API |
//! | [`http`] | the HTTP ports and their login; metrics and health checks |
//! | [`registry`] | the HTTP side of the schema registry |
//! | `work_threads` | moves slow requests away from the threads that answer health checks |

pub mod console;
pub mod grpc;
pub mod http;
pub mod registry;
mod work_threads;
