//! `ottla cluster …`: the cluster as a whole.

mod attempts;
mod local;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::{Args, Subcommand};
use ottla_proto::admin::{DescribeClusterReply, PartitionRef, RefusedEntry};
use serde::Serialize;
use tokio::time::Instant;

use super::broker::{self, BrokerDocument, LogDirectory};
use super::quorum::{self, QuorumDocument};
use crate::admin::Admin;
use crate::failure::{Failure, Silent};
use crate::output::{self, counted};
use crate::parse::show_duration;
use crate::profile::Session;

/// How long `await` waits when nobody says.
const AWAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// How often `await` looks.
const AWAIT_PAUSE: Duration = Duration::from_millis(50);
/// A node that does not answer in this time is left out of the disks of `status`.
const DISK_TIMEOUT: Duration = Duration::from_secs(2);

/// What can be asked.
#[derive(Debug, Subcommand)]
pub(crate) enum Cluster {
    /// Show the quorum, the brokers, their disks, and any partitions with problems; the exit code is 1 if the cluster is not healthy
    Status(Status),
    /// Wait until the cluster is ready
    Await(Await),
}

/// The arguments.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  ottla cluster status && echo all is well")]
pub(crate) struct Status {}

/// The arguments.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  ottla cluster await --brokers 3 --healthy --timeout 60s")]
pub(crate) struct Await {
    /// Number of brokers that must be running [default: all registered brokers, at least one]
    #[arg(long, value_name = "N")]
    brokers: Option<usize>,
    /// Also wait until every voter responds, every partition has a working leader and all replicas are in sync
    #[arg(long)]
    healthy: bool,
    /// Check only the node on this machine, through its HTTP port, as a container's health check does
    #[arg(long, conflicts_with_all = ["brokers", "healthy"])]
    local: bool,
    /// HTTP address for --local; start it with https:// if the port uses TLS. 0.0.0.0 means this machine
    #[arg(long, env = "OTTLA_HTTP_LISTENER", value_name = "HOST:PORT", default_value = local::HTTP_DEFAULT)]
    http: String,
}

#[derive(Debug, Serialize)]
struct StatusDocument {
    cluster_id: String,
    healthy: bool,
    /// What is wrong, in sentences.
    problems: Vec<String>,
    /// What somebody has set so and may have forgotten, in sentences.
    notes: Vec<String>,
    controller_id: i32,
    metadata_index: i64,
    topics: i32,
    partitions: i32,
    /// Null when it could not be asked.
    quorum: Option<QuorumDocument>,
    brokers: Vec<BrokerDocument>,
    under_replicated: Vec<Partition>,
    offline: Vec<Partition>,
    under_min_isr: Vec<Partition>,
    /// They have a leader that does not serve them yet.
    unserved: Vec<Partition>,
    /// By broker id; only brokers that answered.
    disks: BTreeMap<i32, Vec<LogDirectory>>,
}

#[derive(Debug, Serialize)]
struct Partition {
    topic: String,
    partition: i32,
}

#[derive(Debug, Serialize)]
struct AwaitDocument {
    brokers: usize,
    healthy: bool,
}

impl Cluster {
    pub(crate) async fn run(&self, session: &Session) -> anyhow::Result<()> {
        match self {
            Self::Status(_) => status(session).await,
            Self::Await(wait) => wait.run(session).await,
        }
    }
}

async fn status(session: &Session) -> anyhow::Result<()> {
    let mut admin = Admin::connect(session).await?;
    let reply = admin.describe_health().await?;
    let quorum = quorum::describe(&mut admin).await.ok();
    let mut problems = problems(&reply);
    let shared_addresses = shared_addresses(&reply);
    let mut brokers: Vec<_> = reply.brokers.into_iter().map(BrokerDocument::from).collect();
    brokers.sort_by_key(|broker| broker.id);
    let disks = disks(&brokers, session, &mut problems).await;
    // Not a problem: a rolling restart must not wait for a store.
    let tier_notes = reply.tier_troubles.iter().map(|trouble| format!("tiered storage on {trouble}"));
    let document = StatusDocument {
        cluster_id: reply.cluster_id,
        healthy: problems.is_empty(),
        problems,
        notes: notes(&brokers, &reply.refused_entries)
            .into_iter()
            .chain(shared_addresses)
            .chain(tier_notes)
            .collect(),
        controller_id: reply.controller_id,
        metadata_index: reply.metadata_index,
        topics: reply.topics,
        partitions: reply.partitions,
        quorum,
        brokers,
        under_replicated: partitions(reply.under_replicated),
        offline: partitions(reply.offline),
        under_min_isr: partitions(reply.under_min_isr),
        unserved: partitions(reply.unserved),
        disks,
    };
    let healthy = document.healthy;
    session.output.show(&document, status_text)?;
    if healthy { Ok(()) } else { Err(Silent.into()) }
}

/// Everything that makes a cluster not healthy.
fn problems(reply: &DescribeClusterReply) -> Vec<String> {
    let mut problems = Vec::new();
    if reply.controller_id < 0 {
        problems.push("the controller quorum has no leader".to_owned());
    } else {
        problems.extend_from_slice(&reply.quorum_troubles);
    }
    if reply.brokers.is_empty() {
        problems.push("no brokers are registered".to_owned());
    }
    if !reply.unreadable.is_empty() {
        problems.push(format!(
            "node {} cannot read the newest metadata ({}): if the node ran a newer version of Ottla before, \
             reinstall that version",
            reply.answering_node, reply.unreadable
        ));
    }
    let fenced: Vec<i32> =
        reply.brokers.iter().filter(|broker| broker.fenced).map(|broker| broker.id).collect();
    if !fenced.is_empty() {
        problems.push(format!("fenced: broker {}", output::list(&fenced)));
    }
    if !reply.silent_brokers.is_empty() {
        problems.push(format!("no response from broker {}", output::list(&reply.silent_brokers)));
    }
    for (partitions, what) in [
        (&reply.offline, "without a leader"),
        (&reply.under_min_isr, "below min.insync.replicas"),
        (&reply.under_replicated, "with replicas out of sync"),
        (&reply.unserved, "that the leader does not serve yet"),
    ] {
        if !partitions.is_empty() {
            problems.push(format!("{} {what}", counted(partitions.len(), "partition")));
        }
    }
    if !reply.keeping_everything.is_empty() {
        problems.push(format!(
            "broker {} does not delete or compact old records (ottla.cleanup.enable=false): once the topics' \
             settings are correct, run 'ottla config set --cluster ottla.cleanup.enable=true'",
            output::list(&reply.keeping_everything)
        ));
    }
    problems
}

/// Brokers that get nothing although they are there, and changes that do not count although they are in the log: nothing is wrong, but
/// somebody may wonder.
fn notes(brokers: &[BrokerDocument], refused: &[RefusedEntry]) -> Vec<String> {
    let cordoned = brokers.iter().filter(|broker| broker.cordoned);
    let note = |broker: &BrokerDocument| {
        format!(
            "broker {0} does not accept new partitions: run 'ottla broker undrain {0}' to change that",
            broker.id
        )
    };
    let left_out = refused
        .iter()
        .map(|entry| format!("all nodes skip entry {} in the metadata log: {}", entry.index, entry.reason));
    cordoned.map(note).chain(left_out).collect()
}

/// Addresses that several running brokers advertise. These are only notes: each broker may have a listener on `localhost` for local tools.
fn shared_addresses(reply: &DescribeClusterReply) -> Vec<String> {
    let mut by_address: BTreeMap<_, BTreeSet<i32>> = BTreeMap::new();
    for broker in reply.brokers.iter().filter(|broker| !broker.fenced) {
        for listener in &broker.listeners {
            by_address.entry((&listener.host, listener.port)).or_default().insert(broker.id);
        }
    }
    by_address
        .into_iter()
        .filter(|(_, ids)| ids.len() > 1)
        .map(|((host, port), ids)| {
            format!(
                "brokers {} advertise the same address, {host}:{port}, so requests can reach the wrong broker: \
                 check advertised.listeners",
                output::list(&Vec::from_iter(ids))
            )
        })
        .collect()
}

async fn disks(
    brokers: &[BrokerDocument],
    session: &Session,
    problems: &mut Vec<String>,
) -> BTreeMap<i32, Vec<LogDirectory>> {
    let session = &Session { timeout: session.timeout.min(DISK_TIMEOUT), ..session.clone() };
    let running = brokers.iter().filter(|broker| broker.state != "fenced");
    let answers = futures_util::future::join_all(
        running.map(async |broker| (broker.id, broker::log_directories(broker, session).await)),
    )
    .await;
    let disks: BTreeMap<_, _> =
        answers.into_iter().filter_map(|(id, disks)| Some((id, disks.ok()?))).collect();
    for (id, disks) in &disks {
        let offline = disks.iter().filter(|disk| disk.offline).count();
        if offline > 0 {
            problems.push(format!("{} offline on broker {id}", counted(offline, "log directory")));
        }
    }
    disks
}

fn partitions(references: Vec<PartitionRef>) -> Vec<Partition> {
    references.into_iter().map(|one| Partition { topic: one.topic, partition: one.partition }).collect()
}

fn status_text(document: &StatusDocument) -> String {
    let health = if document.healthy {
        "healthy".to_owned()
    } else {
        format!("NOT HEALTHY: {}", document.problems.join("; "))
    };
    let quorum = document.quorum.as_ref().map_or_else(
        || "unknown; 'ottla quorum status' shows why".to_owned(),
        |quorum| {
            let voters: Vec<i32> = quorum.voters.iter().map(|voter| voter.node_id).collect();
            format!(
                "leader {}, epoch {}, voters {}",
                quorum.leader_id,
                quorum.leader_epoch,
                output::list(&voters)
            )
        },
    );
    let mut text = output::fields(&[
        ("cluster", document.cluster_id.clone()),
        ("state", health),
        ("quorum", quorum),
        (
            "topics",
            format!(
                "{} with {} in total, including internal topics",
                document.topics,
                counted(usize::try_from(document.partitions).unwrap_or_default(), "partition")
            ),
        ),
    ]);
    text.extend(document.notes.iter().map(|note| format!("note: {note}\n")));
    text.push('\n');
    text.push_str(&broker::table(&document.brokers));
    let disks = document.disks.iter().flat_map(|(id, disks)| disks.iter().map(move |disk| (id, disk)));
    let rows: Vec<_> = disks
        .map(|(id, disk)| {
            vec![
                id.to_string(),
                output::bytes(disk.free_bytes),
                output::bytes(disk.total_bytes),
                disk.state().to_owned(),
            ]
        })
        .collect();
    if !rows.is_empty() {
        text.push('\n');
        text.push_str(&output::table(&["BROKER", "DISK FREE", "DISK TOTAL", "STATE"], rows));
    }
    for (partitions, what) in [
        (&document.offline, "offline"),
        (&document.under_min_isr, "below min.insync.replicas"),
        (&document.under_replicated, "under-replicated"),
        (&document.unserved, "not served yet"),
    ] {
        if !partitions.is_empty() {
            let names: Vec<_> =
                partitions.iter().map(|one| format!("{}:{}", one.topic, one.partition)).collect();
            text.extend([format!("\n{what}: {}\n", names.join(" "))]);
        }
    }
    text
}

impl Await {
    async fn run(&self, session: &Session) -> anyhow::Result<()> {
        let limit = session.timeout_given.unwrap_or(AWAIT_TIMEOUT);
        if self.local {
            return local::wait(&self.http, limit, session.output);
        }
        let deadline = Instant::now() + limit;
        let mut earlier = None;
        loop {
            let left = deadline.saturating_duration_since(Instant::now()).max(AWAIT_PAUSE);
            let attempt = Session { timeout: left.min(session.timeout), ..session.clone() };
            let reason = match look(&attempt, self.healthy).await {
                Ok(reply) => match self.missing(&reply) {
                    None => {
                        let document =
                            AwaitDocument { brokers: serving(&reply), healthy: problems(&reply).is_empty() };
                        return session.output.done(&document, |document| {
                            format!("{} ready", counted(document.brokers, "broker"))
                        });
                    }
                    Some(reason) => reason,
                },
                Err(failure) => attempts::reason_after_failure(earlier, failure.to_string(), left),
            };
            if Instant::now() + AWAIT_PAUSE >= deadline {
                let message = format!("the cluster is not ready after {}: {reason}", show_duration(limit));
                return Err(Failure::new(message)
                    .hint("run 'ottla cluster status' to see why, or wait longer with --timeout")
                    .into());
            }
            earlier = Some(reason);
            tokio::time::sleep(AWAIT_PAUSE).await;
        }
    }

    /// What is still to be waited for.
    fn missing(&self, reply: &DescribeClusterReply) -> Option<String> {
        let wanted = self.brokers.unwrap_or(reply.brokers.len().max(1));
        let serving = serving(reply);
        if reply.controller_id < 0 {
            return Some("the controller quorum has no leader".to_owned());
        }
        if serving < wanted {
            return Some(format!("{serving} of {wanted} brokers are running"));
        }
        let troubles = reply.offline.len()
            + reply.under_min_isr.len()
            + reply.under_replicated.len()
            + reply.unserved.len()
            + reply.silent_brokers.len()
            + reply.quorum_troubles.len()
            + usize::from(!reply.unreadable.is_empty());
        (self.healthy && troubles > 0).then(|| problems(reply).join("; "))
    }
}

async fn look(session: &Session, asks_leaders: bool) -> Result<DescribeClusterReply, Failure> {
    let mut admin = Admin::connect(session).await?;
    if asks_leaders { admin.describe_health().await } else { admin.describe_cluster().await }
}

fn serving(reply: &DescribeClusterReply) -> usize {
    reply.brokers.iter().filter(|broker| !broker.fenced && !broker.in_controlled_shutdown).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_proto::admin::Broker;

    fn reply(fenced: &[bool]) -> DescribeClusterReply {
        let brokers =
            (1..).zip(fenced).map(|(id, fenced)| Broker { id, fenced: *fenced, ..Broker::default() });
        DescribeClusterReply { controller_id: 1, brokers: brokers.collect(), ..Default::default() }
    }

    fn wait(brokers: Option<usize>, healthy: bool) -> Await {
        Await { brokers, healthy, local: false, http: local::HTTP_DEFAULT.to_owned() }
    }

    #[test]
    fn awaiting_brokers_counts_those_that_serve() {
        assert_eq!(wait(Some(2), false).missing(&reply(&[false, false])), None);
        let missing = wait(Some(2), false).missing(&reply(&[false, true]));
        assert_eq!(missing.as_deref(), Some("1 of 2 brokers are running"));
        assert_eq!(wait(Some(1), false).missing(&reply(&[false, true])), None);
        assert!(wait(None, false).missing(&reply(&[false, true])).is_some());
        assert!(wait(None, false).missing(&reply(&[])).is_some());
    }

    #[test]
    fn awaiting_health_looks_at_partitions_too() {
        let mut reply = reply(&[false]);
        reply.under_replicated.push(PartitionRef { topic: "a".into(), partition: 0 });
        assert_eq!(wait(None, false).missing(&reply), None);
        assert_eq!(
            wait(None, true).missing(&reply).as_deref(),
            Some("1 partition with replicas out of sync")
        );
        reply.under_replicated.clear();
        reply.unserved.push(PartitionRef { topic: "a".into(), partition: 0 });
        let missing = wait(None, true).missing(&reply);
        assert_eq!(missing.as_deref(), Some("1 partition that the leader does not serve yet"));
    }

    #[test]
    fn running_brokers_with_the_same_address_are_named() {
        let mut reply = reply(&[false, false, false, true]);
        for (broker, port) in reply.brokers.iter_mut().zip([9092, 9092, 9094, 9094]) {
            broker.listeners.push(ottla_proto::admin::Listener {
                host: "a".into(),
                port,
                ..Default::default()
            });
        }
        let notes = shared_addresses(&reply);
        assert_eq!(notes.len(), 1);
        assert!(notes[0].starts_with("brokers 1,2 advertise the same address, a:9092,"), "{notes:?}");
    }

    #[test]
    fn health_needs_every_vote_and_readable_metadata() {
        let trouble = "no response from controller 2";
        let lacking = DescribeClusterReply { quorum_troubles: vec![trouble.into()], ..reply(&[false]) };
        assert_eq!(problems(&lacking), [trouble]);
        assert_eq!(wait(None, true).missing(&lacking).as_deref(), Some(trouble));
        assert_eq!(wait(None, false).missing(&lacking), None);
        let unreadable = DescribeClusterReply { unreadable: "unknown".into(), ..reply(&[false]) };
        assert!(wait(None, true).missing(&unreadable).is_some());
    }

    #[test]
    fn a_broker_that_gets_nothing_is_named() {
        let mut reply = reply(&[false, false]);
        reply.brokers[1].cordoned = true;
        assert_eq!(problems(&reply), Vec::<String>::new());
        let brokers: Vec<_> = reply.brokers.into_iter().map(BrokerDocument::from).collect();
        assert_eq!(
            notes(&brokers, &[]),
            ["broker 2 does not accept new partitions: run 'ottla broker undrain 2' to change that"]
        );
        assert_eq!(notes(&brokers[..1], &[]), Vec::<String>::new());
        let refused = RefusedEntry { index: 7, reason: "no topic".into() };
        assert_eq!(notes(&[], &[refused]), ["all nodes skip entry 7 in the metadata log: no topic"]);
    }

    #[test]
    fn a_cluster_is_healthy_when_nothing_is_wrong() {
        assert_eq!(problems(&reply(&[false, false])), Vec::<String>::new());
        assert_eq!(problems(&reply(&[false, true])), ["fenced: broker 2"]);
        let mut leaderless = reply(&[false]);
        leaderless.controller_id = -1;
        assert_eq!(problems(&leaderless), ["the controller quorum has no leader"]);
        let unreadable =
            DescribeClusterReply { unreadable: "unknown".into(), answering_node: 3, ..reply(&[false]) };
        assert!(problems(&unreadable)[0].starts_with("node 3 cannot read the newest metadata (unknown)"));
        let mut keeping = reply(&[false]);
        keeping.keeping_everything.push(1);
        assert!(
            problems(&keeping)[0]
                .starts_with("broker 1 does not delete or compact old records (ottla.cleanup.enable=false)")
        );
    }
}
