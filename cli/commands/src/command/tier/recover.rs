//! `ottla tier recover`: a broker restores the metadata, and this command then writes the schemas and the offsets of groups, as any client.
//! It reads those from the broker one part at a time.

use std::time::{Duration, Instant};

use clap::Args;
use ottla_client::cluster::Cluster;
use ottla_client::producer::{Producer, ProducerOptions};
use ottla_metadata::internal_topics::SCHEMAS;
use ottla_proto::admin::recover_tier_request::Step;
use ottla_proto::admin::{RecoverTierReply, RecoverTierRequest, RecoveredTopic};
use ottla_wire::compression::Codec;
use serde::Serialize;

use super::recover_offsets::Offsets;
use super::recover_schemas::PresentSchemas;
use crate::admin::Admin;
use crate::bootstrap::bootstrap;
use crate::confirm::ask;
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
    /// Finish the recovery even if some schemas cannot be restored; they are lost then
    #[arg(long)]
    allow_missing_schemas: bool,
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

/// What this command has restored itself, or would restore.
#[derive(Default)]
struct Written {
    groups: usize,
    schema_records: usize,
    failures: Vec<Failure>,
}

impl Recover {
    pub(super) async fn run(&self, session: &Session) -> anyhow::Result<()> {
        let mut admin = Admin::connect(session).await?.with_timeout(session.timeout.max(PATIENCE_MIN));
        let mut written = Written::default();
        if self.dry_run {
            let seen = admin.recover_tier(self.request(Step::Look)).await?;
            written.add_schemas(&mut admin, &seen, None).await;
            written.add_groups(&mut admin, &seen, None).await;
            return self.show(session, seen, written);
        }
        if !self.yes {
            let seen = admin.recover_tier(self.request(Step::Look)).await?;
            let question = format!(
                "take over {} with {} from cluster {}, which then can no longer upload?",
                seen.url,
                counted(seen.topics.len(), "topic"),
                seen.cluster_id
            );
            ask(&question, "add --yes to recover without a terminal", "nothing was recovered")?;
        }
        let bootstrap = bootstrap(session).await?;
        let connect = || Some(Cluster::new(bootstrap.clone(), session.timeout.max(CLIENT_PATIENCE_MIN)));
        let restored = admin.recover_tier(self.request(Step::Restore)).await?;
        written.add_schemas(&mut admin, &restored, connect()).await;
        // After the last step, another run still brings back offsets. But not schemas: the registry may have given out their ids again.
        let may_finish = written.failures.is_empty() || self.allow_missing_schemas;
        written.add_groups(&mut admin, &restored, connect()).await;
        let unfinished =
            "the recovery is not finished, so this cluster does not back up its metadata and offsets: ";
        if !may_finish {
            written.failures.push(Failure::new(format!("{unfinished}schemas are missing")).hint(
                "remove the cause, and run the command again before clients register schemas. To give up the \
                 missing ones, add --allow-missing-schemas",
            ));
        } else if let Err(failure) = admin.recover_tier(self.request(Step::Finish)).await {
            written
                .failures
                .push(failure.prefixed(unfinished).hint("remove the cause, and run the command again"));
        }
        self.show(session, restored, written)
    }

    fn request(&self, step: Step) -> RecoverTierRequest {
        let (topics, url) = (self.topics.clone(), self.url.clone().unwrap_or_default());
        RecoverTierRequest { step: step.into(), topics, url, part: String::new() }
    }

    fn show(&self, session: &Session, reply: RecoverTierReply, written: Written) -> anyhow::Result<()> {
        let Written { groups, schema_records, mut failures } = written;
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
            groups,
            acls: reply.acls,
            quotas: reply.quotas,
            settings: reply.settings,
            schema_records,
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

async fn read_part(admin: &mut Admin, step: Step, part: &str) -> Result<RecoverTierReply, Failure> {
    let request = RecoverTierRequest { step: step.into(), part: part.to_owned(), ..Default::default() };
    admin.recover_tier(request).await
}

impl Written {
    /// Without a cluster, this only counts.
    async fn add_schemas(&mut self, admin: &mut Admin, reply: &RecoverTierReply, cluster: Option<Cluster>) {
        if let Err(failure) = self.write_schemas(admin, &reply.schema_parts, cluster).await {
            let what =
                format!("cannot restore the schemas after the first {} records: ", self.schema_records);
            self.failures.push(failure.prefixed(&what));
        }
    }

    /// After an interruption, this writes only the records that are still missing. It counts all of them.
    async fn write_schemas(
        &mut self,
        admin: &mut Admin,
        parts: &[String],
        cluster: Option<Cluster>,
    ) -> Result<(), Failure> {
        let mut producer = None;
        if let Some(mut cluster) = cluster.filter(|_| !parts.is_empty()) {
            cluster.refresh_until(&[SCHEMAS.to_owned()], Instant::now() + cluster.timeout()).await?;
            let (present, cluster) = PresentSchemas::read(cluster).await?;
            let options = ProducerOptions { acks: -1, codec: Codec::None };
            producer = Some((Producer::new(cluster, SCHEMAS, options).await?, present));
        }
        for (index, part) in (0..).zip(parts) {
            let records = match read_part(admin, Step::ReadSchemas, part).await {
                Ok(read) => read.schemas,
                Err(failure) => {
                    self.failures.push(failure.prefixed(&format!("the schemas in {part} are missing: ")));
                    continue;
                }
            };
            let count = records.len();
            if let Some((producer, present)) = &mut producer {
                for record in present.missing(index, records) {
                    producer.add(0, record).await?;
                }
                producer.flush().await?;
            }
            self.schema_records += count;
        }
        Ok(())
    }

    /// Without a cluster, this only counts.
    async fn add_groups(
        &mut self,
        admin: &mut Admin,
        reply: &RecoverTierReply,
        mut cluster: Option<Cluster>,
    ) {
        let mut offsets = Offsets::new(&reply.topics);
        for part in &reply.group_parts {
            let groups = match read_part(admin, Step::ReadGroups, &part.name).await {
                Ok(read) => offsets.select(read.groups, part.owner_generation),
                Err(failure) => {
                    self.failures
                        .push(failure.prefixed(&format!("the offsets in {} are missing: ", part.name)));
                    continue;
                }
            };
            let Some(cluster) = &mut cluster else { continue };
            for group in &groups {
                offsets.commit(cluster, group).await;
            }
        }
        let (whole, failures) = offsets.outcome();
        self.groups = whole;
        self.failures.extend(failures);
    }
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
