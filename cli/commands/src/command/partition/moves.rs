//! `ottla partition move`.

use clap::Args;
use ottla_proto::admin::{AlterConfigsRequest, ConfigScope, PartitionMove, Topic};
use serde::Serialize;

use super::{Target, check, progress, resolve, target};
use crate::admin::Admin;
use crate::failure::Failure;
use crate::output;
use crate::parse;
use crate::profile::Session;

/// What is set on brokers and topics while a move is held back (KIP-73).
const RATES: [&str; 2] = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
const REPLICAS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// The arguments.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ottla partition move orders --to 1,2,3 --watch
  ottla partition move orders:0 --to 4,5,6 --throttle 50MB --watch
  ottla partition move orders:0 --cancel")]
pub(crate) struct Move {
    /// Topic, or one of its partitions (TOPIC:PARTITION)
    #[arg(value_name = "TOPIC[:P]", value_parser = target)]
    target: Target,
    /// Brokers that should have a replica, preferred leader first
    #[arg(long, value_delimiter = ',', value_name = "1,2,3", required_unless_present = "cancel")]
    to: Vec<i32>,
    /// Limit the move to this many bytes per second per broker; the command removes the limit when the move is complete. If it is interrupted, --cancel does
    #[arg(long, value_name = "BYTES", value_parser = parse::bytes, requires = "watch")]
    throttle: Option<u64>,
    /// Wait until the move is complete
    #[arg(long)]
    watch: bool,
    /// Cancel the move, and remove the topic's throttle once none of its partitions is moving
    #[arg(long, conflicts_with_all = ["to", "throttle", "watch"])]
    cancel: bool,
}

#[derive(Debug, Serialize)]
struct Document {
    partitions: Vec<Moved>,
    /// `started`, `done` or `cancelled`.
    state: &'static str,
}

#[derive(Debug, Serialize)]
struct Moved {
    topic: String,
    partition: i32,
    to: Vec<i32>,
}

impl Move {
    pub(super) async fn run(&self, session: &Session, mut admin: Admin) -> anyhow::Result<()> {
        let partitions = resolve(&mut admin, std::slice::from_ref(&self.target)).await?;
        let topic = &self.target.topic;
        if let Some(rate) = self.throttle {
            throttle(&mut admin, topic, rate).await?;
        }
        let moved = self.start(session, &mut admin, &partitions).await;
        // Also if there was nothing to cancel: the move may have ended after the command that watched it.
        if self.throttle.is_some() || self.cancel {
            let hint = format!(
                "the topic may still be throttled: 'ottla partition move {topic} --cancel' ends its moves and removes the throttle"
            );
            self.lift_throttle(&mut admin).await.map_err(|failure| failure.hint(hint))?;
        }
        moved?;
        let state = match (self.cancel, self.watch) {
            (true, _) => "cancelled",
            (false, true) => "done",
            (false, false) => "started",
        };
        let partitions: Vec<Moved> = partitions
            .into_iter()
            .map(|(topic, partition)| Moved { topic, partition, to: self.to.clone() })
            .collect();
        session.output.done(&Document { partitions, state }, |document| {
            let (count, to) = (document.partitions.len(), output::list(&self.to));
            match document.state {
                "cancelled" => format!("moves cancelled: {count}"),
                "done" => format!("partitions moved to {to}: {count}"),
                _ => format!(
                    "moving partitions to {to}: {count}; 'ottla partition list --moving' shows the progress"
                ),
            }
        })
    }

    async fn start(
        &self,
        session: &Session,
        admin: &mut Admin,
        partitions: &[(String, i32)],
    ) -> anyhow::Result<()> {
        let moves = partitions.iter().map(|(topic, partition)| PartitionMove {
            topic: topic.clone(),
            partition: *partition,
            brokers: self.to.clone(),
            cancel: self.cancel,
        });
        let outcomes = admin.move_partitions(moves.collect()).await?;
        check(&outcomes, if self.cancel { "cancel the move of" } else { "move" })?;
        if self.watch {
            progress::watch(session, admin, partitions).await?;
        }
        Ok(())
    }

    /// The topic's settings go last, because they show that there is something left to remove.
    async fn lift_throttle(&self, admin: &mut Admin) -> Result<(), Failure> {
        let unset = |scope: ConfigScope, name: String, settings: [&str; 2]| AlterConfigsRequest {
            scope: scope.into(),
            name,
            unset: settings.map(str::to_owned).to_vec(),
            ..Default::default()
        };
        let topics = admin.describe_topics(Vec::new()).await?;
        let (own, others): (Vec<_>, Vec<_>) = topics
            .iter()
            .filter(|topic| is_throttled(topic))
            .partition(|topic| topic.name == self.target.topic);
        // Another move of this topic still needs the throttle, or there is none to remove.
        if own.iter().any(|topic| is_moving(topic)) || (self.cancel && own.is_empty()) {
            return Ok(());
        }
        // All topics share the brokers' rates.
        if !others.into_iter().any(is_moving) {
            for broker in admin.describe_cluster().await?.brokers {
                admin.alter_configs(unset(ConfigScope::Broker, broker.id.to_string(), RATES)).await?;
            }
        }
        admin.alter_configs(unset(ConfigScope::Topic, self.target.topic.clone(), REPLICAS)).await
    }
}

/// Holds back the moves of a topic.
async fn throttle(admin: &mut Admin, topic: &str, rate: u64) -> Result<(), Failure> {
    let set = |scope: ConfigScope, name: String, settings: [&str; 2], value: &str| AlterConfigsRequest {
        scope: scope.into(),
        name,
        set: settings.map(|setting| (setting.to_owned(), value.to_owned())).into(),
        ..Default::default()
    };
    for broker in admin.describe_cluster().await?.brokers {
        admin
            .alter_configs(set(ConfigScope::Broker, broker.id.to_string(), RATES, &rate.to_string()))
            .await?;
    }
    admin.alter_configs(set(ConfigScope::Topic, topic.to_owned(), REPLICAS, "*")).await
}

fn is_throttled(topic: &Topic) -> bool {
    REPLICAS.iter().any(|setting| topic.configs.contains_key(*setting))
}

fn is_moving(topic: &Topic) -> bool {
    topic.partitions.iter().any(progress::is_moving)
}
