//! Checks that every log line that a client can cause has a limit.

use std::fs;
use std::path::{Path, PathBuf};

/// Where requests are served.
const REACHED_BY_CLIENTS: [&str; 6] =
    ["admin/src", "api/src", "console/src", "handlers/src", "coordinator_runtime/src", "security/src"];

/// Lines without a limit, by their texts.
const UNLIMITED: [&str; 14] = [
    // The audit log names each of these changes. A change costs a write, and needs a right.
    "schema registry changed",
    "took over the tiered storage of another cluster",
    // Files and properties change, not requests.
    "reloaded the security settings",
    "cannot reload the security settings; keeping the old ones",
    "cannot reload the certificates",
    "cannot check the security settings",
    "cannot check the security settings of the HTTP port",
    "cannot change how this broker authenticates to other brokers; keeping the old settings",
    // A coordinator is loaded when this broker becomes the leader, not because of a request.
    "cannot load the coordinator yet; trying again",
    "loading the coordinator failed; trying again",
    "cannot read the coordinator's partition",
    "cannot decode a coordinator record",
    // The page for Prometheus is made once for all callers.
    "cannot encode metrics",
    // Once in a process.
    "cannot get random bytes for the salts of unknown users",
];

/// All source files in a folder.
fn sources(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

#[test]
fn every_line_that_a_client_can_cause_has_a_limit() {
    let mut files = Vec::new();
    for folder in REACHED_BY_CLIENTS {
        sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join(folder), &mut files);
    }
    let (mut lines, mut unlimited) = (0, Vec::new());
    for path in files {
        let text = fs::read_to_string(&path).unwrap();
        for level in ["info", "warn", "error"] {
            for (at, _) in text.match_indices(&format!("tracing::{level}!(")) {
                let event = text[at..].split_once(");").map_or("", |(event, _)| event);
                lines += 1;
                let is_known = event.contains("left_out")
                    || UNLIMITED.iter().any(|text| event.contains(&format!("\"{text}\"")));
                if !is_known {
                    unlimited.push(format!("{}: {event}", path.display()));
                }
            }
        }
    }
    assert!(lines > 40, "only {lines} lines were found");
    assert!(unlimited.is_empty(), "use LogLimit for these lines:\n{}", unlimited.join("\n"));
}
