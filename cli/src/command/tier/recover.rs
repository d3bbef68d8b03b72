//! `ottla tier recover`: a broker restores the metadata, and this command then writes the schemas and the offsets of groups, as any client.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use ottla_client::cluster::Cluster;
use ottla_client::groups::Coordinator;
use ottla_client::offsets;
use ottla_client::producer::{Producer, ProducerOptions};
use ottla_client::records::NewRecord;
use ottla_metadata::internal_topics::SCHEMAS;
use ottla_proto::admin::recover_tier_request::Step;
use ottla_proto::admin::{RecoverTierReply, RecoverTierRequest, RecoveredTopic};
use ottla_proto::tier::{Group, SchemaRecord};
use ottla_wire::compression::Codec;
use serde::Serialize;

use crate::admin::Admin;
use crate::bootstrap::bootstrap;
use crate::confirm::confirm;
use crate::failure::{Failure, Failures};
use crate::output::{self, counted};
use crate::profile::Session;

/// Listing millions of objects takes longer than other commands do.
const PATIENCE_MIN: Duration = Duration::from_secs(3_600);
/// New partitions and coordinators are not ready at once.
const CLIENT_PATIENCE_MIN: Duration = Duration::from_secs(120);
/// A table with more partitions has one row for each topic.
const ROWS_MAX: usize = 50;

/// The arguments.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  ottla tier recover --dry-run\n\nRun it on a new, empty cluster whose brokers have the lost \
                        cluster's ottla.tier.url. If that cluster still runs, it can no longer upload afterwards. You can \
                        repeat the command if it is interrupted."
)]
pub(crate) struct Recover {
    /// Recover only these topics; * stands for any text; repeatable [default: all]
    #[arg(long = "topic", value_name = "PATTERN")]
    topics: Vec<String>,
    /// Refuse unless the brokers use this store
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    /// Only show what would be recovered
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

#[derive(Debug, Serialize)]
struct Document {
    dry_run: bool,
    url: String,
    /// Of the lost cluster.
    cluster_id: String,
    /// When its brokers last noted a change.
    noted_at: Option<String>,
    topics: Vec<Topic>,
    groups: usize,
    acls: u32,
    quotas: u32,
    settings: u32,
    schema_records: usize,
    /// They did not use tiered storage.
    lost_topics: Vec<String>,
    warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Topic {
    name: String,
    partitions: Vec<Partition>,
}

#[derive(Debug, Serialize)]
struct Partition {
    partition: i32,
    start_offset: i64,
    end_offset: i64,
}

impl Recover {
    pub(super) async fn run(&self, session: &Session) -> anyhow::Result<()> {
        let mut admin = Admin::connect(session).await?.with_timeout(session.timeout.max(PATIENCE_MIN));
        let mut step = async |step: Step| {
            let (topics, url) = (self.topics.clone(), self.url.clone().unwrap_or_default());
            admin.recover_tier(RecoverTierRequest { step: step.into(), topics, url }).await
        };
        if self.dry_run {
            return self.show(session, step(Step::Look).await?, Vec::new());
        }
        if !self.yes {
            let seen = step(Step::Look).await?;
            confirm(&format!(
                "take over {} with {} from cluster {}, which then can no longer upload?",
                seen.url,
                counted(seen.topics.len(), "topic"),
                seen.cluster_id
            ))?;
        }
        let bootstrap = bootstrap(session).await?;
        let connect = || Cluster::new(bootstrap.clone(), session.timeout.max(CLIENT_PATIENCE_MIN));
        let restored = step(Step::Restore).await?;
        let unfinished = |error: Failure| {
            error
                .prefixed("the recovery is not finished: ")
                .hint("remove the cause, and run the command again")
        };
        write_schemas(connect(), &restored.schemas).await.map_err(unfinished)?;
        let (mut cluster, mut failures) = (connect(), Vec::new());
        for group in &restored.groups {
            if let Err(failure) = commit(&mut cluster, group).await {
                failures.push(unfinished(failure));
            }
        }
        if failures.is_empty() {
            step(Step::Finish).await?;
        }
        self.show(session, restored, failures)
    }

    fn show(
        &self,
        session: &Session,
        reply: RecoverTierReply,
        mut failures: Vec<Failure>,
    ) -> anyhow::Result<()> {
        failures.extend(reply.topics.iter().flat_map(faults));
        let topic = |topic: RecoveredTopic| Topic {
            name: topic.name,
            partitions: topic
                .partitions
                .iter()
                .map(|one| Partition {
                    partition: one.partition,
                    start_offset: one.start_offset,
                    end_offset: one.end_offset,
                })
                .collect::<Vec<_>>(),
        };
        let document = Document {
            dry_run: self.dry_run,
            url: reply.url,
            cluster_id: reply.cluster_id,
            noted_at: chrono::DateTime::from_timestamp(reply.noted_ms / 1_000, 0)
                .filter(|_| reply.noted_ms > 0)
                .map(|time| format!("{time:?}")),
            topics: reply.topics.into_iter().filter(|topic| topic.error.is_empty()).map(topic).collect(),
            groups: reply.groups.len(),
            acls: reply.acls,
            quotas: reply.quotas,
            settings: reply.settings,
            schema_records: reply.schemas.len(),
            lost_topics: reply.other_topics,
            warnings: reply.warnings,
        };
        session.output.show(&document, text_of)?;
        Failures::check(failures)
    }
}

fn faults(topic: &RecoveredTopic) -> Vec<Failure> {
    let name = &topic.name;
    let mut faults = Vec::from_iter(
        (!topic.error.is_empty())
            .then(|| Failure::new(format!("cannot recover topic \"{name}\": {}", topic.error))),
    );
    for one in &topic.partitions {
        faults.extend(one.missing.iter().map(|missing| {
            let (partition, first, end) = (one.partition, missing.first_offset, missing.end_offset);
            let fault = Failure::new(format!(
                "{name}-{partition}: the store does not have offsets {first} to {}",
                end - 1
            ));
            if first < one.start_offset || first >= one.end_offset {
                return fault.hint("if they have not expired, restore their objects before you recover");
            }
            fault.hint(format!(
                "consumers stop there. Restore the objects, or give up all records up to there with \
                 'ottla topic trim {name} --partition {partition} --before-offset {end}'"
            ))
        }));
    }
    faults
}

/// After an interruption, all records are written again. They replace each other in the same order, so the result is the same.
async fn write_schemas(mut cluster: Cluster, records: &[SchemaRecord]) -> Result<(), Failure> {
    if records.is_empty() {
        return Ok(());
    }
    let wanted = BTreeMap::from([((Arc::from(SCHEMAS), 0), offsets::LATEST)]);
    cluster.refresh_until(&[SCHEMAS.to_owned()], std::time::Instant::now() + cluster.timeout()).await?;
    let ends = offsets::list(&mut cluster, &wanted, false).await?;
    if ends.values().any(|end| usize::try_from(*end).is_ok_and(|end| end >= records.len())) {
        return Ok(());
    }
    let mut producer =
        Producer::new(cluster, SCHEMAS, ProducerOptions { acks: -1, codec: Codec::None }).await?;
    for SchemaRecord { key, value, timestamp_ms } in records.iter().cloned() {
        let record = NewRecord {
            partition: Some(0),
            timestamp_ms: Some(timestamp_ms),
            key: Some(key),
            value,
            headers: Vec::new(),
        };
        producer.add(0, record).await?;
    }
    Ok(producer.flush().await?)
}

/// An offset that the group has committed in this cluster stays.
async fn commit(cluster: &mut Cluster, group: &Group) -> Result<(), Failure> {
    let mut coordinator = Coordinator::new(cluster, &group.name);
    let known = coordinator.committed().await?;
    let all = group
        .offsets
        .iter()
        .map(|one| ((Arc::from(one.topic.as_str()), one.partition), (one.offset, one.metadata.as_str())));
    let new: BTreeMap<_, _> = all.filter(|(partition, _)| !known.contains_key(partition)).collect();
    if !new.is_empty() {
        coordinator.commit_with_metadata(&new).await?;
    }
    Ok(())
}

fn text_of(document: &Document) -> String {
    let noted = document.noted_at.as_ref().map(|time| format!(", last noted at {time}")).unwrap_or_default();
    let mut parts = vec![format!("Cluster {} in {}{noted}\n", document.cluster_id, document.url)];
    let partitions = || {
        document.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |one| (&topic.name, one)))
    };
    let count = partitions().count();
    if count > ROWS_MAX {
        let offsets =
            |topic: &Topic| topic.partitions.iter().map(|one| one.end_offset - one.start_offset).sum::<i64>();
        let row = |topic: &Topic| {
            vec![topic.name.clone(), topic.partitions.len().to_string(), offsets(topic).to_string()]
        };
        parts.push(
            output::table(&["TOPIC", "PARTITIONS", "OFFSETS"], document.topics.iter().map(row))
                + "-o json shows each partition.\n",
        );
    } else if count > 0 {
        let row = |(name, one): (&String, &Partition)| {
            vec![
                name.clone(),
                one.partition.to_string(),
                one.start_offset.to_string(),
                one.end_offset.to_string(),
            ]
        };
        parts.push(output::table(&["TOPIC", "PARTITION", "START", "END"], partitions().map(row)));
    }
    let counts = [
        (document.topics.len(), "topic"),
        (document.groups, "group"),
        (document.acls as usize, "ACL"),
        (document.quotas as usize, "quota"),
        (document.settings as usize, "other setting"),
        (document.schema_records, "schema record"),
    ];
    let verb = if document.dry_run { "Would recover" } else { "Recovered" };
    parts.push(format!("{verb} {}.\n", counts.map(|(count, what)| counted(count, what)).join(", ")));
    let mut lost = vec![
        "records and offset commits of the last ottla.tier.upload.interval.ms; a transaction can be there in part".to_owned(),
        "passwords, delegation tokens, transactional IDs, and the positions of share groups".to_owned(),
    ];
    if !document.lost_topics.is_empty() {
        lost.push(format!("topics without tiered storage: {}", document.lost_topics.join(", ")));
    }
    for (heading, items) in [("Not in the store", &lost), ("Warnings", &document.warnings)] {
        if !items.is_empty() {
            parts
                .push(format!("{heading}:\n{}", output::lines(items.iter().map(|item| format!("  {item}")))));
        }
    }
    parts.join("\n")
}
