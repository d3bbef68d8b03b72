//! Measures the lag of groups for Prometheus. Every [`LAG_INTERVAL`], each coordinator compares the committed offsets of its
//! groups with the high watermarks. It asks the leaders for those of partitions that it does not lead.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use ottla_partitions::ReplicaManager;
use ottla_wire::messages::{ListOffsetsRequest, list_offsets_request};
use ottla_wire::text::Text;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::GroupService;
use crate::peers::{Peers, PeersError};

/// How old the shown lag may be.
const LAG_INTERVAL: Duration = Duration::from_secs(15);
/// Largest number of group partitions in the metrics; another metric counts those that are left out. Each one costs the monitoring
/// system memory.
const SERIES_MAX: usize = 10_000;
/// Each series repeats its group's ID, which can have 8 KiB. IDs that are longer than this share [`LONG_IDS_BYTES_MAX`].
const SHORT_ID_BYTES_MAX: usize = 255;
/// Bytes of long IDs, counted once for each partition.
const LONG_IDS_BYTES_MAX: usize = 1 << 20;
/// Kafka's name of the end.
const LATEST: i64 = -1;
/// An ordinary client asks.
const NO_REPLICA: i32 = -1;

/// A committed offset: group, topic, partition, offset.
pub(crate) type Position = (Text, Text, i32, i64);

/// The lag as it was last looked at.
pub(super) struct Lag {
    shown: Mutex<Shown>,
    leaders: Peers,
}

impl Default for Lag {
    fn default() -> Self {
        Self { shown: Mutex::default(), leaders: Peers::new("ottla-lag", LAG_INTERVAL) }
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Shown {
    /// By group, topic and partition: records behind.
    partitions: BTreeMap<(Text, Text, i32), i64>,
    omitted: usize,
}

/// What the metrics still have room for.
struct Room {
    series: usize,
    long_ids_bytes: usize,
}

impl Room {
    const ALL: Self = Self { series: SERIES_MAX, long_ids_bytes: LONG_IDS_BYTES_MAX };

    /// Returns how many of a group's partitions are shown.
    fn take(&mut self, group: &str, partitions: usize) -> usize {
        let mut shown = partitions.min(self.series);
        if group.len() > SHORT_ID_BYTES_MAX {
            shown = shown.min(self.long_ids_bytes / group.len());
            self.long_ids_bytes -= shown * group.len();
        }
        self.series -= shown;
        shown
    }
}

impl GroupService {
    /// The lag of the groups that this broker coordinates, as Prometheus reads it.
    pub fn lag_page(&self) -> String {
        self.lag.shown.lock().page()
    }

    /// Looks at the lag again and again until told to stop.
    pub async fn watch_lag(self: Arc<Self>, stopping: CancellationToken) {
        loop {
            tokio::select! {
                () = tokio::time::sleep(LAG_INTERVAL) => {}
                () = stopping.cancelled() => return,
            }
            let (positions, omitted) = self.positions();
            let ends = tokio::select! {
                ends = self.partition_ends(&positions) => ends,
                () = stopping.cancelled() => return,
            };
            *self.lag.shown.lock() = Shown::new(positions, omitted, &ends);
        }
    }

    /// Where partitions end. Those whose leader does not answer are left out.
    pub async fn partition_ends(&self, positions: &[Position]) -> HashMap<(Text, i32), i64> {
        ends(&self.replicas, &self.lag.leaders, positions).await
    }

    fn positions(&self) -> (Vec<Position>, usize) {
        let shards = self.shards.all();
        let (mut positions, mut omitted, mut room) = (Vec::new(), 0, Room::ALL);
        for shard in shards {
            // One that is loading has nothing to say yet.
            let _ = shard.query(|machine| {
                for (group, durable) in machine.durable().groups() {
                    let shown = room.take(group, durable.offsets.len());
                    omitted += durable.offsets.len() - shown;
                    positions.extend(durable.offsets.iter().take(shown).map(|(key, committed)| {
                        (group.clone(), key.topic.clone(), key.partition, committed.offset)
                    }));
                }
                Ok(())
            });
        }
        (positions, omitted)
    }
}

impl Shown {
    fn new(positions: Vec<Position>, omitted: usize, ends: &HashMap<(Text, i32), i64>) -> Self {
        let behind = |(group, topic, partition, offset): Position| {
            let end = *ends.get(&(topic.clone(), partition))?;
            Some(((group, topic, partition), (end - offset).max(0)))
        };
        Self { partitions: positions.into_iter().filter_map(behind).collect(), omitted }
    }

    fn page(&self) -> String {
        let mut page = String::from(
            "# HELP ottla_group_partition_lag Records between a group's committed offset and the high watermark.\n\
             # TYPE ottla_group_partition_lag gauge\n",
        );
        let mut groups: BTreeMap<&Text, i64> = BTreeMap::new();
        // Writing to a string cannot fail.
        for ((group, topic, partition), lag) in &self.partitions {
            *groups.entry(group).or_default() += lag;
            let (group, topic) = (escaped(group), escaped(topic));
            let labels = format!("group=\"{group}\",topic=\"{topic}\",partition=\"{partition}\"");
            let _ = writeln!(page, "ottla_group_partition_lag{{{labels}}} {lag}");
        }
        page.push_str(
            "# HELP ottla_group_lag Records that a group still has to read, summed over its partitions.\n\
             # TYPE ottla_group_lag gauge\n",
        );
        for (group, lag) in groups {
            let _ = writeln!(page, "ottla_group_lag{{group=\"{}\"}} {lag}", escaped(group));
        }
        let _ = write!(
            page,
            "# HELP ottla_group_lag_omitted Partitions of groups whose lag is not reported because there are too many.\n\
             # TYPE ottla_group_lag_omitted gauge\n\
             ottla_group_lag_omitted {}\n\
             # EOF\n",
            self.omitted
        );
        page
    }
}

/// A label's value.
fn escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

async fn ends(
    replicas: &ReplicaManager,
    leaders: &Peers,
    positions: &[Position],
) -> HashMap<(Text, i32), i64> {
    let mut ends = HashMap::new();
    let mut elsewhere: BTreeMap<i32, BTreeMap<Text, BTreeSet<i32>>> = BTreeMap::new();
    let image = replicas.image();
    for (_, topic, partition, _) in positions {
        let key = (topic.clone(), *partition);
        if ends.contains_key(&key) {
            continue;
        }
        if let Some(led) = replicas.by_name(topic, *partition).filter(|replica| replica.is_leader()) {
            ends.insert(key, led.high_watermark().0);
            continue;
        }
        let known = image.topic_by_name(topic).zip(usize::try_from(*partition).ok());
        let known = known.and_then(|(topic, partition)| topic.partitions.get(partition));
        if let Some(leader) = known.and_then(|partition| partition.leader) {
            elsewhere.entry(leader.0).or_default().entry(topic.clone()).or_default().insert(*partition);
        }
    }
    for (leader, topics) in elsewhere {
        if let Err(error) = ask(replicas, leaders, leader, topics, &mut ends).await {
            tracing::debug!(leader, %error, "cannot get end offsets from a broker");
        }
    }
    ends
}

async fn ask(
    replicas: &ReplicaManager,
    leaders: &Peers,
    leader: i32,
    topics: BTreeMap<Text, BTreeSet<i32>>,
    ends: &mut HashMap<(Text, i32), i64>,
) -> Result<(), PeersError> {
    let partition = |partition_index| list_offsets_request::Partition {
        partition_index,
        timestamp: LATEST,
        ..Default::default()
    };
    let topics = topics.into_iter().map(|(name, partitions)| list_offsets_request::Topic {
        name,
        partitions: partitions.into_iter().map(partition).collect(),
    });
    let request =
        ListOffsetsRequest { replica_id: NO_REPLICA, topics: topics.collect(), ..Default::default() };
    let answer = leaders.ask(replicas, leader, &request).await?;
    for topic in answer.topics {
        for one in topic.partitions.iter().filter(|one| one.error_code == 0) {
            ends.insert((topic.name.clone(), one.partition_index), one.offset);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_with_long_ids_neither_fill_the_page_nor_keep_others_out() {
        let (mut room, long) = (Room::ALL, "g".repeat(8_192));
        assert_eq!((0..24_000).map(|_| room.take(&long, 1)).sum::<usize>(), 128);
        assert_eq!([room.take("short", 9_000), room.take("short", 9_000)], [9_000, 872]);
    }

    #[test]
    fn lag_is_shown_by_partition_and_in_all_where_the_end_is_known() {
        let position =
            |group: &str, partition, offset| (Text::from(group), Text::from("t"), partition, offset);
        let positions = vec![
            position("a\"b", 0, 5),
            position("a\"b", 1, 9),
            position("a\"b", 2, 1),
            position("c", 0, 99),
        ];
        let ends = HashMap::from([((Text::from("t"), 0), 15), ((Text::from("t"), 1), 12)]);
        let page = Shown::new(positions, 7, &ends).page();
        let lines: Vec<&str> = page.lines().filter(|line| !line.starts_with('#')).collect();
        assert_eq!(
            lines,
            [
                r#"ottla_group_partition_lag{group="a\"b",topic="t",partition="0"} 10"#,
                r#"ottla_group_partition_lag{group="a\"b",topic="t",partition="1"} 3"#,
                r#"ottla_group_partition_lag{group="c",topic="t",partition="0"} 0"#,
                r#"ottla_group_lag{group="a\"b"} 13"#,
                r#"ottla_group_lag{group="c"} 0"#,
                "ottla_group_lag_omitted 7",
            ]
        );
        assert!(page.ends_with("# EOF\n"));
    }
}
