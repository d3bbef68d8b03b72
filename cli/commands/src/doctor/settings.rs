//! Finds properties that are valid but have an effect that nobody wants.

use ottla_metadata::config::{get_i32, get_list, get_string};

use super::{Finding, Level, Readings};

/// Judges the configuration, if there is one.
pub(super) fn check(readings: &Readings) -> Vec<Finding> {
    let mut findings = Vec::new();
    if !readings.problems.is_empty() {
        findings.push(Finding::bad(
            Level::Problem,
            "configuration",
            readings.problems.join("; "),
            "the node does not start",
            "ottla config check FILE",
        ));
    }
    if !readings.properties.is_empty() {
        findings.extend(copies(readings));
        findings.extend(places(readings));
    }
    findings.extend(readings.cleans_up.map(old_records));
    findings.extend(readings.reads_metadata.map(metadata));
    findings.extend(readings.reaches_store.map(|is_up| tiered_storage(is_up, readings.store_is_foreign)));
    findings
}

fn tiered_storage(is_up: bool, is_foreign: bool) -> Finding {
    const CHECK: &str = "tiered storage";
    let (found, remedy) = match (is_up, is_foreign) {
        (true, false) => return Finding::ok(CHECK, "the store answers"),
        (false, _) => (
            "the node cannot use the store",
            "check ottla.tier.url and the keys; the node's log has the store's own message",
        ),
        (true, true) => (
            "another cluster owns the store, or a recovery is not finished",
            "give this cluster its own ottla.tier.url, or take the other one's place with 'ottla tier recover'",
        ),
    };
    Finding::bad(Level::Problem, CHECK, found, "the node uploads nothing, so its disks fill up", remedy)
}

fn metadata(is_read: bool) -> Finding {
    const CHECK: &str = "metadata";
    if is_read {
        return Finding::ok(CHECK, "the node can read it");
    }
    Finding::bad(
        Level::Problem,
        CHECK,
        "the node cannot read the newest metadata of the cluster",
        "it serves no partitions, and its controller does not lead. Usually this means that a newer version \
         wrote the metadata",
        "install the newest version that has run in the cluster, and restart the node; its log says what it cannot read",
    )
}

fn old_records(cleans_up: bool) -> Finding {
    const CHECK: &str = "old records";
    if cleans_up {
        return Finding::ok(CHECK, "deleted and compacted as configured");
    }
    Finding::bad(
        Level::Warning,
        CHECK,
        "Ottla does not delete or compact anything (ottla.cleanup.enable=false)",
        "the disks fill up. Ottla does this after --adopt without Kafka's settings, until you confirm the settings of the topics",
        "check them with 'ottla apply --export'; then run ottla config set --cluster ottla.cleanup.enable=true",
    )
}

fn copies(readings: &Readings) -> Option<Finding> {
    const CHECK: &str = "copies of records";
    let properties = &readings.properties;
    let nodes = get_list(properties, "controller.quorum.voters").len();
    let factor = get_i32(properties, "default.replication.factor");
    let minimum = get_i32(properties, "min.insync.replicas");
    // A cluster keeps the value that it began with, whatever its nodes' files say later.
    let set = "in the properties of a new cluster; for an existing one: ottla config set --cluster min.insync.replicas=2";
    if nodes < 3 {
        return None;
    }
    Some(if factor < 2 {
        Finding::bad(
            Level::Warning,
            CHECK,
            "new topics have only one copy by default (default.replication.factor=1)",
            "if a disk fails, you lose all partitions on it",
            format!("set default.replication.factor=3 and min.insync.replicas=2 {set}"),
        )
    } else if minimum >= factor {
        Finding::bad(
            Level::Warning,
            CHECK,
            format!("min.insync.replicas={minimum}, but new topics have only {factor} copies"),
            "whenever one node is down, even for a restart, producers with acks=all cannot write",
            format!("set min.insync.replicas={} {set}", factor - 1),
        )
    } else if minimum < 2 {
        Finding::bad(
            Level::Warning,
            CHECK,
            format!("{factor} copies, but one is enough to acknowledge a record (min.insync.replicas=1)"),
            "a record that was acknowledged while the other nodes were down is lost if that one disk fails",
            format!("set min.insync.replicas=2 {set}"),
        )
    } else {
        Finding::ok(CHECK, format!("{factor}, of which {minimum} must acknowledge"))
    })
}

fn places(readings: &Readings) -> Option<Finding> {
    let properties = &readings.properties;
    let mut directories = get_list(properties, "log.dirs");
    directories.push(get_string(properties, "metadata.log.dir"));
    let temporary =
        directories.into_iter().find(|path| path.starts_with("/tmp/") || path.starts_with("/var/tmp/"))?;
    Some(Finding::bad(
        Level::Warning,
        "log.dirs",
        temporary,
        "the system empties directories for temporary files at startup or after some time",
        "install -d -o ottla -g ottla /var/lib/ottla, and set log.dirs to it",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    const THREE: (&str, &str) = ("controller.quorum.voters", "1@a:1,2@b:1,3@c:1");

    fn levels(set: &[(&str, &str)]) -> Vec<Level> {
        let properties = set.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned())).collect();
        check(&Readings { properties, ..Readings::default() })
            .into_iter()
            .map(|finding| finding.level)
            .collect()
    }

    #[test]
    fn copies_are_judged_where_there_are_nodes_for_them() {
        let dirs = ("log.dirs", "/data");
        let of = |factor: &str, minimum: &str| {
            levels(&[THREE, dirs, ("default.replication.factor", factor), ("min.insync.replicas", minimum)])
        };
        assert_eq!(of("3", "2"), [Level::Ok]);
        assert_eq!(of("3", "1"), [Level::Warning]);
        assert_eq!(of("3", "3"), [Level::Warning]);
        assert_eq!(of("1", "1"), [Level::Warning]);
        assert_eq!(levels(&[("controller.quorum.voters", "1@a:1"), dirs]), []);
    }

    #[test]
    fn temporary_directories_are_told() {
        assert_eq!(levels(&[("log.dirs", "/data,/tmp/kraft-logs")]), [Level::Warning]);
        assert_eq!(levels(&[("log.dirs", "/tmpfs")]), []);
    }

    #[test]
    fn old_records_that_all_stay_are_told() {
        let level =
            |cleans_up| check(&Readings { cleans_up, ..Readings::default() }).pop().map(|found| found.level);
        assert_eq!([Some(false), Some(true), None].map(level), [Some(Level::Warning), Some(Level::Ok), None]);
    }

    #[test]
    fn metadata_that_cannot_be_read_is_a_problem() {
        let level = |reads_metadata| {
            check(&Readings { reads_metadata, ..Readings::default() }).pop().map(|found| found.level)
        };
        assert_eq!([Some(false), Some(true), None].map(level), [Some(Level::Problem), Some(Level::Ok), None]);
    }

    #[test]
    fn a_store_that_is_down_or_foreign_is_a_problem() {
        let level = |(reaches_store, store_is_foreign)| {
            check(&Readings { reaches_store, store_is_foreign, ..Readings::default() })
                .pop()
                .map(|found| found.level)
        };
        assert_eq!(
            [(Some(false), false), (Some(true), true), (Some(true), false), (None, false)].map(level),
            [Some(Level::Problem), Some(Level::Problem), Some(Level::Ok), None]
        );
    }

    #[test]
    fn a_configuration_with_problems_is_a_problem() {
        let readings = Readings { problems: vec!["a".into(), "b".into()], ..Readings::default() };
        let findings = check(&readings);
        assert_eq!((findings[0].level, findings[0].finding.as_str()), (Level::Problem, "a; b"));
    }
}
