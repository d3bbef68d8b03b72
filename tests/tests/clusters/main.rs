//! Tests that start real clusters and do not measure how fast they are. They wait more than they work, so they are one program, which
//! runs several at a time. What measures times, or disturbs the machine, is a program of its own beside this folder.

#![allow(clippy::unwrap_used, reason = "a step that fails is a failed test")]

mod access;
mod administration;
mod apply;
mod directories;
mod groups;
mod http_ports;
mod late_requests;
mod metrics;
mod operator;
mod processes;
mod produce;
mod protocol;
mod refused_starts;
mod retention;
mod schema_commands;
mod share_groups;
mod strangers;
mod streams_groups;
mod take_over;
mod take_over_cluster;
mod tiered_storage;
mod tls;
mod topics;
mod transactions;
mod verification;
mod weak_settings;

/// A file that no `mod` names would never run.
#[test]
fn every_file_of_this_folder_runs() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clusters");
    for entry in std::fs::read_dir(folder).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let module = name.trim_end_matches(".rs");
        let is_named = include_str!("main.rs").lines().any(|line| line == format!("mod {module};"));
        assert!(is_named || module == "main", "main.rs has no `mod {module};`");
    }
}
