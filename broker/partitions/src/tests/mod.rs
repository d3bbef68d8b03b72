//! Tests that run a whole `ReplicaManager` on a temporary directory.

mod durability;
mod images;
mod many_logs;
mod moves;
pub(crate) mod requests;
mod sleep;
mod slow_disks;
mod transactions;

use super::*;
