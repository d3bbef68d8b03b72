//! The gRPC interfaces of Ottla, generated from the `.proto` files of this crate.
//!
//! | package | who uses it | file |
//! |---|---|---|
//! | `ottla.metadata.v1` | everything that reads the metadata log: controllers, brokers, snapshots | `ottla/metadata.proto` |
//! | `ottla.controller.v1` | brokers, to talk to controllers | `ottla/controller.proto` |
//! | `ottla.raft.v1` | controllers, to talk to each other | `ottla/raft.proto` |
//! | `ottla.admin.v1` | the `ottla` command, to talk to any node | `ottla/admin.proto` |
//! | `ottla.take_over.v1` | nodes that take over a Kafka cluster, to talk to controllers | `ottla/take_over.proto` |
//! | `ottla.tier.v1` | brokers, for their notes in tiered storage | `ottla/tier.proto` |
#![allow(missing_docs, reason = "generated code; the .proto files carry the documentation")]
#![allow(clippy::pedantic, clippy::allow_attributes_without_reason, reason = "generated code")]

// prost refers from one package to another by the nesting of their names.
#[doc(hidden)]
pub mod ottla {
    pub mod metadata {
        pub mod v1 {
            tonic::include_proto!("ottla.metadata.v1");
        }
    }
    pub mod controller {
        pub mod v1 {
            tonic::include_proto!("ottla.controller.v1");
        }
    }
    pub mod raft {
        pub mod v1 {
            tonic::include_proto!("ottla.raft.v1");
        }
    }
    pub mod admin {
        pub mod v1 {
            tonic::include_proto!("ottla.admin.v1");
        }
    }
    pub mod take_over {
        pub mod v1 {
            tonic::include_proto!("ottla.take_over.v1");
        }
    }
    pub mod tier {
        pub mod v1 {
            tonic::include_proto!("ottla.tier.v1");
        }
    }
}

pub mod transport;

impl admin::AclFilter {
    /// Whether it means every rule: how names are compared is no choice by itself.
    pub fn is_everything(&self) -> bool {
        Self { pattern: None, ..self.clone() } == Self::default()
    }
}

/// Admin plane: users to any node.
pub use ottla::admin::v1 as admin;
/// Brokers to controllers.
pub use ottla::controller::v1 as controller;
/// Metadata records: what a Raft entry holds.
pub use ottla::metadata::v1 as metadata;
/// Controllers among themselves.
pub use ottla::raft::v1 as raft;
/// Nodes that take over the disks of a Kafka cluster.
pub use ottla::take_over::v1 as take_over;
/// What a cluster notes in tiered storage.
pub use ottla::tier::v1 as tier;

/// All descriptors, for gRPC reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptor.bin"));
