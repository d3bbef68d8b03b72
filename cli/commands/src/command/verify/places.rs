//! Committed offsets: one task commits rising offsets for a group without members, and asks every broker for them during the
//! whole run. A broker that does not coordinate the group must refuse to answer, even if it has not heard yet that another one
//! does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use ottla_client::cluster::Cluster;
use ottla_client::groups::Coordinator;
use ottla_verify::Event;
use ottla_wire::messages::{OffsetFetchRequest, offset_fetch_request};
use ottla_wire::text::Text;

use super::run::{Run, deadline};

/// The newest version that names one group, and topics.
const OFFSET_FETCH_VERSION: i16 = 7;
/// Between two commits.
const COMMIT_PAUSE: Duration = Duration::from_millis(100);
/// Behind a commit that failed.
const FAILURE_PAUSE: Duration = Duration::from_millis(500);
/// Between two questions to a broker.
const ASK_PAUSE: Duration = Duration::from_millis(150);
/// The group of the transformers; the others are numbered from 0 on.
pub(super) const TRANSFORMERS: u32 = u32::MAX;

/// The name of a group.
pub(super) fn group(run: &Run, number: u32) -> String {
    let seed = run.plan.seed;
    if number == TRANSFORMERS {
        return format!("ottla-verify-{seed:016x}");
    }
    format!("ottla-verify-{seed:016x}-places-{number}")
}

/// Commits offsets and asks for them until the run is over. The groups are deleted when nobody asks any more: who still did
/// would be told, rightly, that nothing is committed.
pub(super) async fn check(run: &Run) {
    let mut cluster = run.cluster();
    let (groups, ()) = join(commit(run, &mut cluster), watch(run)).await;
    for name in groups {
        // One that stays does no harm.
        drop(Coordinator::new(&mut cluster, &name).delete().await);
    }
}

/// Commits greater and greater offsets while writers write. Gives the groups that it committed to.
async fn commit(run: &Run, cluster: &mut Cluster) -> Vec<String> {
    let (topic, count) = (Arc::<str>::from(run.place(0).0), run.plan.partitions);
    let (mut offset, mut groups) = (0, Vec::new());
    while run.is_writing() {
        let number = run.group.get();
        let name = group(run, number);
        if groups.last() != Some(&name) {
            groups.push(name.clone());
        }
        offset += 1;
        let mut ops = Vec::new();
        let mut offsets = BTreeMap::new();
        for p in 0..count {
            let op = run.recorder.next_id();
            let event = Event::Commit { t: run.recorder.now(), op, g: number, p, o: offset, x: None };
            run.recorder.record(&event);
            ops.push(op);
            offsets.extend(i32::try_from(p).map(|index| ((Arc::clone(&topic), index), offset)));
        }
        let pause = match Coordinator::new(cluster, &name).commit_once(&offsets).await {
            Ok(()) => {
                for op in ops {
                    run.recorder.record(&Event::Committed { t: run.recorder.now(), op });
                }
                COMMIT_PAUSE
            }
            // It may be carried out yet, behind later ones: these go to another group.
            Err(_) => {
                run.group.set(number + 1);
                FAILURE_PAUSE
            }
        };
        tokio::time::sleep(pause).await;
    }
    groups
}

/// Asks every broker as long as the run goes.
async fn watch(run: &Run) {
    let mut cluster = run.cluster();
    if cluster.refresh_until(&[], deadline()).await.is_err() {
        return;
    }
    let brokers =
        cluster.broker_ids().into_iter().filter_map(|id| Some((id, cluster.address(id)?.to_owned())));
    let brokers: Vec<(i32, String)> = brokers.collect();
    join_all(brokers.iter().map(|(id, address)| watch_one(run, *id, address))).await;
}

async fn watch_one(run: &Run, broker: i32, address: &str) {
    let mut cluster = run.cluster();
    while !run.is_over() {
        tokio::time::sleep(ASK_PAUSE).await;
        ask(run, &mut cluster, (broker, address), run.group.get()).await;
        if run.plan.transactions {
            ask(run, &mut cluster, (broker, address), TRANSFORMERS).await;
        }
    }
}

/// Asks one broker; a refusal says nothing.
async fn ask(run: &Run, cluster: &mut Cluster, (broker, address): (i32, &str), number: u32) {
    let indexes = (0..run.plan.partitions).filter_map(|partition| i32::try_from(partition).ok());
    let request = OffsetFetchRequest {
        group_id: Text::from(group(run, number).as_str()),
        topics: Some(vec![offset_fetch_request::Topic {
            name: Text::from(run.place(0).0),
            partition_indexes: indexes.collect(),
        }]),
        // What a transaction that is over has moved counts.
        require_stable: true,
        ..OffsetFetchRequest::default()
    };
    let asked = run.recorder.now();
    let Ok(answer) = cluster.ask_at(address, &request, OFFSET_FETCH_VERSION).await else { return };
    if answer.error_code != 0 {
        return;
    }
    let t = run.recorder.now();
    for one in answer.topics.iter().flat_map(|topic| &topic.partitions).filter(|one| one.error_code == 0) {
        let Ok(p) = u32::try_from(one.partition_index) else { continue };
        let told = Event::Told { s: asked, t, b: broker, g: number, p, o: one.committed_offset };
        run.recorder.record(&told);
    }
}
