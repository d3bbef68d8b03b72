//! The files that say how far a take-over has come on this node, and how to take them back. All functions block.
//!
//! | files in the metadata directory | meaning |
//! |---|---|
//! | none | the disks are Kafka's |
//! | `taking-over` | Ottla has not opened any log yet; a start must have `--adopt` |
//! | `taking-over` and `kafka-agreement` | the same, and the nodes have agreed on what the cluster begins with |
//! | `kafka-agreement` | the node belongs to the new cluster |
//!
//! A cluster of one node needs no agreement.

use std::io::{self, ErrorKind};
use std::path::Path;

use crate::failure::Failure;
use crate::node_config::NodeConfig;
use anyhow::Context;
use ottla_controller::dump::{self, EntryContent};
use ottla_proto::metadata::metadata_record::Record;
use ottla_proto::take_over::Agreement;
use prost::Message;

const MARKER: &str = "taking-over";
const AGREEMENT: &str = "kafka-agreement";

/// Whether a take-over has begun in a metadata directory and not ended.
pub(crate) fn was_cut_short(metadata_dir: &Path) -> bool {
    metadata_dir.join(MARKER).exists()
}

/// Whether this node has agreed with others on a take-over.
pub(crate) fn has_agreed(metadata_dir: &Path) -> bool {
    metadata_dir.join(AGREEMENT).exists()
}

/// From now on the take-over has begun. The marker comes first, because an agreement without it means that it has ended.
pub(super) fn begin(metadata_dir: &Path, agreement: Option<&Agreement>) -> io::Result<()> {
    std::fs::File::create(metadata_dir.join(MARKER))?.sync_all()?;
    ottla_files::sync_directory(metadata_dir)?;
    metadata_dir.parent().filter(|base| base.is_dir()).map_or(Ok(()), ottla_files::sync_directory)?;
    let Some(agreement) = agreement else { return Ok(()) };
    ottla_files::remove_leftovers(metadata_dir)?;
    let content = agreement.encode_to_vec();
    let checksum = ottla_wire::records::checksum(&content).to_be_bytes();
    Ok(ottla_files::replace(&metadata_dir.join(AGREEMENT), &[&checksum, &content])?)
}

/// What this node has agreed to, if anything.
pub(super) fn agreement(metadata_dir: &Path) -> anyhow::Result<Option<Agreement>> {
    let path = metadata_dir.join(AGREEMENT);
    let bytes = match std::fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        read => read.with_context(|| format!("cannot read {}", path.display()))?,
    };
    let whole = bytes.split_first_chunk().filter(|(checksum, content)| {
        u32::from_be_bytes(**checksum) == ottla_wire::records::checksum(content)
    });
    let agreement = whole.and_then(|(_, content)| Agreement::decode(content).ok());
    let damaged = || {
        Failure::new(format!("{} is damaged", path.display()))
            .hint("copy it from a controller, or start without --adopt if the take-over has finished")
    };
    Ok(Some(agreement.ok_or_else(damaged)?))
}

/// Refuses the metadata of a finished take-over if Kafka has run since. Topics and ACLs would go back to an earlier state.
pub(crate) fn refuse_if_kafka_ran(config: &NodeConfig) -> Result<(), Failure> {
    let Some(kafka_log) = super::find_metadata_log(config) else { return Ok(()) };
    // The node needs neither of them any more, so what it cannot read proves nothing.
    let agreed = agreement(&config.metadata_dir).ok().flatten();
    let Some(then) = agreed.and_then(|agreed| agreed.positions.get(&config.node_id).copied()) else {
        return Ok(());
    };
    let Ok(now) = super::metadata_log::read_directory(&kafka_log) else { return Ok(()) };
    if now.content.position.end_offset <= then.end_offset {
        return Ok(());
    }
    Err(Failure::new("Kafka has run on this node's disks since Ottla took them over").hint(format!(
        "if you went back to Kafka, delete {} on every node, and start with --adopt again. If Kafka was started by mistake, move {} to \
         another location, and rename the directories that Kafka has marked with -stray back to their old names",
        config.metadata_dir.display(),
        kafka_log.display()
    )))
}

/// The cluster knows everything that was taken over, and from now on this node may write to its logs.
pub fn end(metadata_dir: &Path) -> io::Result<()> {
    match std::fs::remove_file(metadata_dir.join(MARKER)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
        // A crash must not bring it back: the next start could give the disks up.
        Ok(()) => Ok(ottla_files::sync_directory(metadata_dir)?),
    }
}

/// If the broker was never registered, no log was written to yet: without the new metadata directory the disks are Kafka's again,
/// which does not start beside one. The marker goes last, so that this can be repeated after a crash.
pub fn undo(metadata_dir: &Path) -> io::Result<()> {
    if !was_cut_short(metadata_dir) {
        return Ok(());
    }
    for entry in std::fs::read_dir(metadata_dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            std::fs::remove_dir_all(entry.path())?;
        } else if entry.file_name() != MARKER {
            std::fs::remove_file(entry.path())?;
        }
    }
    ottla_files::sync_directory(metadata_dir)?;
    std::fs::remove_dir_all(metadata_dir)
}

/// Gives a stopped node's disks back to Kafka. Call [`refuse_too_late`] first.
pub(crate) fn give_back(metadata_dir: &Path) -> io::Result<()> {
    // A controller without a broker has removed its marker, and a crash may have come before there was one.
    begin(metadata_dir, None)?;
    undo(metadata_dir)
}

/// Refuses to give disks back if Ottla may have written records, on this node or on another. Changes nothing.
pub(crate) fn refuse_too_late(config: &NodeConfig) -> anyhow::Result<()> {
    let (path, id) = (&config.metadata_dir, config.node_id);
    let too_late = |why: String| {
        let text = format!(
            "cannot give node {id} back to Kafka: {why}. Kafka's metadata log does not know the leader epochs, producer \
             ids, topics and settings since then, so Kafka could lose records"
        );
        Err(Failure::new(text).hint("restore the snapshots of all nodes instead (docs/migrating.md)").into())
    };
    let has_identity = ottla_controller::owner_of(path)?.is_some();
    if !was_cut_short(path) && (has_identity || has_agreed(path)) {
        if !has_agreed(path) && super::find_metadata_log(config).is_none() {
            let text = format!("node {id} has no metadata log of Kafka, so there is no take-over to undo");
            return Err(Failure::new(text).hint("check log.dirs and metadata.log.dir").into());
        }
        if config.roles.broker || !has_agreed(path) {
            return too_late("Ottla has opened its logs".to_owned());
        }
    }
    if !has_identity {
        return Ok(());
    }
    // The other nodes may depend on this controller's copy of the new metadata.
    let found = dump::dump(path).with_context(|| format!("cannot read {}", path.display()))?;
    if let Some(problem) = found.problems.first().filter(|_| found.vote.is_some()) {
        return too_late(format!("other nodes may have opened their logs ({problem})"));
    }
    let of_entries = found.entries.iter().flat_map(|entry| match &entry.content {
        EntryContent::Records(records) => records.as_slice(),
        EntryContent::Blank | EntryContent::Membership(_) => &[],
    });
    let mut records = found.snapshot.iter().flat_map(|snapshot| &snapshot.records).chain(of_entries);
    let other = records.find_map(|record| match &record.record {
        Some(Record::RegisterBroker(broker)) if broker.broker_id != id => Some(broker.broker_id),
        _ => None,
    });
    other.map_or(Ok(()), |other| too_late(format!("broker {other} has joined the new cluster")))
}
