//! `ottla tier …`: what topics have in tiered storage.

mod recover;
mod recover_offsets;
mod recover_schemas;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use clap::{Args, Subcommand};
use ottla_proto::admin::{self, CheckTierRequest};
use serde::Serialize;

use crate::admin::Admin;
use crate::failure::{Failure, Failures};
use crate::output;
use crate::profile::Session;

/// What can be done with tiered storage.
#[derive(Debug, Subcommand)]
pub(crate) enum Tier {
    /// Show how much of each topic is in the store, on disk, and waiting for its upload
    #[command(after_help = "Example:\n  ottla tier status")]
    Status(Topics),
    /// Check that the store has every object, and delete those that no replica uses
    #[command(after_help = "Example:\n  ottla tier check orders")]
    Check {
        #[command(flatten)]
        topics: Topics,
        /// Delete nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Bring back the topics, settings, ACLs, schemas and group offsets of a lost cluster from its store
    Recover(recover::Recover),
}

/// The arguments.
#[derive(Debug, Args)]
pub(crate) struct Topics {
    /// Names of the topics [default: all that use tiered storage]
    #[arg(value_name = "TOPIC")]
    names: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Document<T> {
    topics: Vec<T>,
}

/// Sums over the leaders.
#[derive(Debug, Default, Serialize)]
struct Status {
    name: String,
    partitions: usize,
    /// Their leaders could not be asked, so the sums leave them out.
    unknown_partitions: usize,
    tiered_bytes: u64,
    local_bytes: u64,
    lag_bytes: u64,
    /// The longest of all partitions.
    unstored_seconds: i64,
}

#[derive(Debug, Default, Serialize)]
struct Checked {
    name: String,
    checked_partitions: usize,
    objects: u64,
    unreadable_ranges: u64,
    unused_objects: u64,
    unused_bytes: u64,
    deleted_objects: u64,
}

const NO_TOPICS: &str = "no topic uses tiered storage\n";

impl Tier {
    pub(crate) async fn run(&self, session: &Session) -> anyhow::Result<()> {
        let (names, deletes) = match self {
            Self::Status(topics) => (&topics.names, None),
            Self::Check { topics, dry_run } => (&topics.names, Some(!dry_run)),
            Self::Recover(recover) => return recover.run(session).await,
        };
        let mut admin = Admin::connect(session).await?;
        let mut topics = admin.describe_topics(names.clone()).await?;
        topics.sort_by(|one, other| one.name.cmp(&other.name));
        let mut failures = Vec::new();
        for name in names {
            match topics.iter().find(|topic| topic.name == *name) {
                None => failures.push(super::topic::no_such_topic(name)),
                Some(topic) if is_tiered(topic) => {}
                Some(_) => failures.push(
                    Failure::new(format!("topic \"{name}\" does not use tiered storage")).hint(format!(
                        "turn it on with 'ottla topic alter {name} --set remote.storage.enable=true'"
                    )),
                ),
            }
        }
        topics.retain(is_tiered);
        match deletes {
            _ if topics.is_empty() && !failures.is_empty() => {}
            None => show_status(session, &topics)?,
            Some(deletes) => {
                let brokers = admin.describe_cluster().await?.brokers;
                let mut leaders = Leaders { session, brokers, connected: BTreeMap::new() };
                let mut checked = Vec::new();
                for topic in &topics {
                    checked.push(check(&mut leaders, topic, deletes, &mut failures).await);
                }
                show_checked(session, checked)?;
            }
        }
        Failures::check(failures)
    }
}

fn is_tiered(topic: &admin::Topic) -> bool {
    topic.configs.get("remote.storage.enable").is_some_and(|value| value == "true")
        || topic.partitions.iter().any(|partition| partition.tier.is_some())
}

fn show_status(session: &Session, topics: &[admin::Topic]) -> anyhow::Result<()> {
    let status = |topic: &admin::Topic| {
        let mut sum =
            Status { name: topic.name.clone(), partitions: topic.partitions.len(), ..Status::default() };
        for partition in &topic.partitions {
            let Some(tier) = partition.tier else {
                sum.unknown_partitions += 1;
                continue;
            };
            sum.tiered_bytes += tier.tiered_bytes;
            sum.local_bytes += partition.size_bytes.unwrap_or(0).unsigned_abs();
            sum.lag_bytes += tier.lag_bytes;
            sum.unstored_seconds = sum.unstored_seconds.max(tier.unstored_ms / 1_000);
        }
        sum
    };
    session.output.show(&Document { topics: topics.iter().map(status).collect() }, |document| {
        let row = |topic: &Status| {
            let partitions = match topic.unknown_partitions {
                0 => topic.partitions.to_string(),
                unknown => format!("{} ({unknown} unknown)", topic.partitions),
            };
            vec![
                topic.name.clone(),
                partitions,
                output::bytes(topic.tiered_bytes),
                output::bytes(topic.local_bytes),
                output::bytes(topic.lag_bytes),
                format!("{} s", topic.unstored_seconds),
            ]
        };
        if document.topics.is_empty() {
            return NO_TOPICS.to_owned();
        }
        output::table(
            &["TOPIC", "PARTITIONS", "TIERED", "ON DISK", "TO UPLOAD", "AT RISK"],
            document.topics.iter().map(row),
        )
    })
}

/// Connections to the brokers. One that cannot be reached is tried only once.
struct Leaders<'a> {
    session: &'a Session,
    brokers: Vec<admin::Broker>,
    connected: BTreeMap<i32, Result<Admin, String>>,
}

impl Leaders<'_> {
    async fn check(
        &mut self,
        leader: i32,
        request: CheckTierRequest,
    ) -> Result<admin::CheckTierReply, Failure> {
        let broker = self.brokers.iter().find(|broker| broker.id == leader);
        let broker = broker.ok_or_else(|| Failure::new("it has no leader"))?;
        let connection = match self.connected.entry(leader) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(Admin::connect_to(&broker.grpc_endpoint, self.session).await),
        };
        let unreachable =
            |reason: &mut String| Failure::new(format!("cannot reach broker {leader}: {reason}"));
        connection.as_mut().map_err(unreachable)?.check_tier(request).await
    }
}

async fn check(
    leaders: &mut Leaders<'_>,
    topic: &admin::Topic,
    delete_orphans: bool,
    failures: &mut Vec<Failure>,
) -> Checked {
    let mut sum = Checked { name: topic.name.clone(), ..Checked::default() };
    for &admin::Partition { partition, leader, .. } in &topic.partitions {
        let name = format!("{}-{partition}", topic.name);
        let reply = match leaders
            .check(leader, CheckTierRequest { topic: topic.name.clone(), partition, delete_orphans })
            .await
        {
            Ok(reply) => reply,
            Err(failure) => {
                failures.push(failure.prefixed(&format!("cannot check {name}: ")));
                continue;
            }
        };
        sum.checked_partitions += 1;
        sum.objects += reply.objects;
        sum.unreadable_ranges += reply.unreadable_count;
        sum.unused_objects += reply.unused_objects;
        sum.unused_bytes += reply.unused_bytes;
        sum.deleted_objects += reply.deleted_objects;
        failures.extend(reply.unreadable.into_iter().map(
            |admin::UnreadableRecords { first_offset, end_offset, object, reason }| {
                let object = if object.is_empty() { object } else { format!(" ({object})") };
                Failure::new(format!(
                    "{name}, offsets {first_offset} to {}: {reason}{object}",
                    end_offset - 1
                ))
                .hint(format!(
                    "restore the object, or give up all records up to there with \
                 'ottla topic trim {} --partition {partition} --before-offset {end_offset}'",
                    topic.name
                ))
            },
        ));
    }
    sum
}

fn show_checked(session: &Session, topics: Vec<Checked>) -> anyhow::Result<()> {
    session.output.show(&Document { topics }, |document| {
        let row = |topic: &Checked| {
            let counts = [
                topic.checked_partitions as u64,
                topic.objects,
                topic.unreadable_ranges,
                topic.deleted_objects,
                topic.unused_objects,
            ];
            [
                vec![topic.name.clone()],
                counts.map(|count| count.to_string()).into(),
                vec![output::bytes(topic.unused_bytes)],
            ]
            .concat()
        };
        if document.topics.is_empty() {
            return NO_TOPICS.to_owned();
        }
        let headings =
            ["TOPIC", "PARTITIONS CHECKED", "OBJECTS", "UNREADABLE", "DELETED", "UNUSED", "UNUSED SIZE"];
        output::table(&headings, document.topics.iter().map(row))
    })
}
