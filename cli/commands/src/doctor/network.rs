//! Checks the ports of the node, and whether it can reach the controllers.

use super::readings::{Advertised, Peer, PeerFailure, Port, TAKEN};
use super::{Finding, Level, Readings};

/// Clocks further apart than this are a fault, in seconds. Answers tell whole seconds, so one is nothing.
const CLOCK_APART_S_MAX: u64 = 2;

/// Judges ports and peers.
pub(super) fn check(readings: &Readings) -> Vec<Finding> {
    let ports = readings.ports.iter().map(|port| port_of(port, readings.node_runs));
    let told = readings.advertised.iter().map(told);
    ports.chain(told).chain(readings.peers.iter().flat_map(peer)).collect()
}

fn port_of(port: &Port, node_runs: bool) -> Finding {
    let check = format!("port {} of {}", port.address, port.name);
    match &port.refused {
        None => Finding::ok(check, "free"),
        Some(_) if node_runs && port.is_optional => {
            Finding::ok(check, "in use; the node's log says whether another process is using it")
        }
        Some(_) if node_runs => Finding::ok(check, "used by the node running here"),
        Some(reason) => {
            let number = port.address.rsplit_once(':').map_or("", |(_, number)| number);
            let mend = if reason == TAKEN {
                format!(
                    "ss -ltnp 'sport = :{number}' shows which process uses it; stop that process or change the listener"
                )
            } else {
                "ip address shows this machine's addresses; ports below 1024 need \
                 AmbientCapabilities=CAP_NET_BIND_SERVICE in the unit"
                    .to_owned()
            };
            let (level, effect) = if port.is_optional {
                (Level::Advice, "the node starts without this port")
            } else {
                (Level::Problem, "the node cannot start without it")
            };
            Finding::bad(level, check, reason.clone(), effect, mend)
        }
    }
}

/// What cannot be found here may still be found where clients are, but hardly ever is.
fn told(told: &Advertised) -> Finding {
    let check = format!("advertised {} of {}", told.address, told.name);
    match &told.unknown {
        None => Finding::ok(check, "the name resolves"),
        Some(reason) => Finding::bad(
            Level::Warning,
            check,
            format!("the name does not resolve: {reason}"),
            "after their first connection, clients and other nodes connect to this address and fail",
            "correct advertised.listeners, or add the name to DNS or /etc/hosts",
        ),
    }
}

fn peer(peer: &Peer) -> Vec<Finding> {
    let check = format!("controller {}", peer.address);
    let first = match &peer.reached {
        Ok(()) => Finding::ok(check, "answers"),
        Err(PeerFailure::Name(reason)) => Finding::bad(
            Level::Problem,
            check,
            format!("the name does not resolve: {reason}"),
            "a node that cannot find the controllers cannot join the cluster",
            "correct controller.quorum.voters, or add the name to DNS or /etc/hosts",
        ),
        Err(PeerFailure::Connection(reason)) => Finding::bad(
            Level::Warning,
            check,
            format!("is not responding: {reason}"),
            "the cluster can change its metadata only while a majority of the controllers are running",
            "start that node; if it is already running, open its gRPC port in the firewall",
        ),
    };
    let ahead = peer.clock_ahead_s.filter(|ahead| ahead.unsigned_abs() > CLOCK_APART_S_MAX);
    let second = ahead.map(|ahead| {
        let side = if ahead > 0 { "ahead of" } else { "behind" };
        Finding::bad(
            Level::Warning,
            format!("clock of {}", peer.address),
            format!("{} s {side} this machine", ahead.unsigned_abs()),
            "Ottla finds and deletes records by their timestamps; if clocks differ, it deletes records too \
             early and finds the wrong ones",
            "run chronyc makestep on the machine whose clock is wrong",
        )
    });
    std::iter::once(first).chain(second).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_peer(reached: Result<(), PeerFailure>, clock_ahead_s: Option<i64>) -> Vec<(String, Level)> {
        let peers = vec![Peer { address: "b:9093".into(), reached, clock_ahead_s }];
        let findings = check(&Readings { peers, ..Readings::default() });
        findings.into_iter().map(|finding| (finding.finding, finding.level)).collect()
    }

    #[test]
    fn a_port_that_is_taken_is_a_problem_unless_by_this_node() {
        let port = |refused: Option<&str>, node_runs| {
            let port = Port {
                name: "PLAINTEXT".into(),
                address: "0.0.0.0:9092".into(),
                is_optional: false,
                refused: refused.map(str::to_owned),
            };
            check(&Readings { ports: vec![port], node_runs, ..Readings::default() }).remove(0)
        };
        assert_eq!(port(None, false).level, Level::Ok);
        assert_eq!(port(Some("in use"), true).level, Level::Ok);
        let taken = port(Some(TAKEN), false);
        assert_eq!(taken.level, Level::Problem);
        assert!(taken.mend.unwrap().contains("sport = :9092"));
        let refused = port(Some("Permission denied"), false);
        assert!(!refused.mend.unwrap().contains("ss -ltnp"), "nobody has it");
    }

    #[test]
    fn a_default_port_that_is_taken_is_no_problem() {
        let (name, address) = ("ottla.registry.listener".into(), "0.0.0.0:8081".into());
        let port = Port { name, address, is_optional: true, refused: Some(TAKEN.into()) };
        assert_eq!(port_of(&port, false).level, Level::Advice);
    }

    #[test]
    fn an_advertised_name_that_nobody_knows_is_told() {
        let of = |unknown: Option<&str>| {
            let one = Advertised {
                name: "OUTSIDE".into(),
                address: "b:9092".into(),
                unknown: unknown.map(str::to_owned),
            };
            check(&Readings { advertised: vec![one], ..Readings::default() }).remove(0).level
        };
        assert_eq!((of(None), of(Some("not found"))), (Level::Ok, Level::Warning));
    }

    #[test]
    fn a_peer_without_an_address_is_worse_than_one_that_is_silent() {
        assert_eq!(with_peer(Ok(()), Some(0)), [("answers".to_owned(), Level::Ok)]);
        assert_eq!(with_peer(Err(PeerFailure::Name("x".into())), None)[0].1, Level::Problem);
        assert_eq!(with_peer(Err(PeerFailure::Connection("x".into())), None)[0].1, Level::Warning);
    }

    #[test]
    fn clocks_may_differ_by_what_a_date_can_tell() {
        assert_eq!(with_peer(Ok(()), Some(-2)).len(), 1);
        assert_eq!(with_peer(Ok(()), Some(-30))[1], ("30 s behind this machine".to_owned(), Level::Warning));
        assert_eq!(with_peer(Ok(()), Some(i64::MIN))[1].1, Level::Warning);
    }
}
