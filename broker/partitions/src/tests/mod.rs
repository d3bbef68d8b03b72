//! Tests that run a whole `ReplicaManager` on a temporary directory.

mod durability;
mod images;
mod moves;
mod requests;
mod transactions;

use super::*;
