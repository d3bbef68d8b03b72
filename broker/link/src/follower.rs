//! Follows the committed metadata: first a snapshot if this node is too far behind, then each entry once and in order.
//!
//! It prefers the active controller, which knows first what is committed. If it cannot reach that one, it follows any other,
//! which lags by one Raft heartbeat.
//!
//! It publishes no image until the image contains this broker's registration. A controller that has just started may know less
//! than this broker's disk: with incomplete metadata, the logs of newer topics would seem to belong to nobody and be removed. A
//! node without a broker publishes when a controller has sent everything that existed at that time, because with only some of the
//! ACLs it could give access to the wrong clients.
//!
//! It leaves out entries that contradict the state, as the controllers do (`ottla_metadata::refused`). It never skips an entry
//! that this version cannot read, or that it judges differently from the controller. In that case the node stops applying
//! metadata, reports it, and asks to be fenced, until it can read a later snapshot or a newer version is installed.

use std::sync::Arc;
use std::time::Duration;

use crate::alarm::sleep_until;
use ottla_metadata::apply::ApplyError;
use ottla_metadata::image::{LogIndex, MetadataDelta, MetadataImage};
use ottla_proto::controller as proto;
use ottla_proto::controller::metadata_update::Update;
use ottla_replica::on_disk::can_judge;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{ControllerClient, ImageHandle};

/// Pause before another controller is asked after a stream ended.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Pause before the next leader is followed: its first entries may be elections that clients wait for.
const SWITCH_PAUSE: Duration = Duration::from_millis(2);
/// Entries that are applied together when they arrive together: one image and one pass over the replicas for all.
const BATCH_ENTRIES_MAX: usize = 256;

/// A controller that says nothing for so long hangs: also without news it gives a sign of life far more often.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// A leader that hangs is left alone for so long, while another controller can be followed.
const AVOIDED_FOR: Duration = Duration::from_secs(10);
/// If a controller refused the connection or ended the stream, its process has ended. The next one at that address may lead soon,
/// and a follower of another controller is one Raft heartbeat behind. The time doubles with each failure in a row.
const AVOIDED_AFTER_BREAK: Duration = Duration::from_millis(100);

/// Pause before metadata that cannot be read is asked for again.
const UNREADABLE_PAUSE: Duration = Duration::from_secs(5);

/// Why the next image is not known here.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Unreadable {
    /// Another version wrote it.
    #[error(transparent)]
    Apply(#[from] ApplyError),
    /// One of the two left the entry out.
    #[error(
        "this node and the controller disagree on whether entry {0} in the metadata log is valid: they \
             run different versions"
    )]
    Judged(i64),
}

/// Receives each new image, in order. The callback sees what changed since the one before; `None`: everything may have.
/// It runs before the image is published. `registered` is the index of this broker's registration; a node without a broker gives 0.
pub async fn follow_metadata(
    client: ControllerClient,
    node_id: i32,
    image: ImageHandle,
    registered: i64,
    mut on_image: impl FnMut(&Arc<MetadataImage>, Option<&MetadataDelta>) + Send + 'static,
    stopping: CancellationToken,
) {
    let mut follower = Follower {
        latest: image.current(),
        image,
        snapshot: None,
        publishes_from: registered,
        pauses: 0,
        is_whole: false,
    };
    let mut avoided: Option<Avoided> = None;
    let mut leader = client.watch_leader();
    loop {
        let avoided_until = avoided.as_ref().map(|avoided| avoided.until);
        let is_over = avoided_until.is_none_or(|until| until <= Instant::now());
        let mut avoid = avoided.as_ref().map(|avoided| avoided.endpoint.clone()).filter(|_| !is_over);
        let mut was_followed = false;
        let (endpoint, mut grpc) = pick(&client, avoid.as_deref());
        let request = proto::FollowMetadataRequest {
            node_id,
            from_index: follower.latest.index().0 + 1,
            cluster_id: follower.latest.cluster_id().to_owned(),
        };
        let streamed = async {
            let opening = tokio::time::timeout(SILENCE_MAX, grpc.follow_metadata(request));
            let mut updates = opening.await.map_err(|_| silent())??.into_inner();
            follower.snapshot = None;
            follower.pauses = 0;
            loop {
                let update = tokio::select! {
                    update = tokio::time::timeout(SILENCE_MAX, updates.message()) => {
                        update.map_err(|_| silent())??
                    }
                    () = another_leads(&mut leader, &endpoint, avoid.as_deref()) => return Ok(Ok(true)),
                    () = sleep_until(avoided_until), if avoid.is_some() => {
                        avoid = None;
                        continue;
                    }
                };
                let Some(mut update) = update else { break };
                was_followed = true;
                client.note_controllers(std::mem::take(&mut update.controller_endpoints));
                client.note_leader_id(update.leader_id);
                client.note_leader(&update.leader_endpoint);
                let mut batch = vec![update];
                // Whatever has arrived already is applied in one step.
                while batch.len() < BATCH_ENTRIES_MAX {
                    let ready = futures_util::FutureExt::now_or_never(updates.message());
                    match ready {
                        Some(Ok(Some(mut update))) => {
                            client.note_controllers(std::mem::take(&mut update.controller_endpoints));
                            client.note_leader_id(update.leader_id);
                            client.note_leader(&update.leader_endpoint);
                            batch.push(update);
                        }
                        Some(Ok(None) | Err(_)) | None => break,
                    }
                }
                if let Err(error) = follower.apply(batch, &mut on_image) {
                    return Ok(Err(error));
                }
            }
            Ok::<_, tonic::Status>(Ok(false))
        };
        let outcome = tokio::select! {
            outcome = streamed => outcome,
            () = stopping.cancelled() => return,
        };
        let mut pause = RETRY_PAUSE;
        match outcome {
            Ok(Err(error)) => {
                let why = error.to_string();
                tracing::error!(
                    why,
                    "this node cannot read the committed metadata, so it does not serve clients. If it ran a \
                     newer version of Ottla before, reinstall that version"
                );
                follower.image.set_unreadable(Some(why));
                pause = UNREADABLE_PAUSE;
            }
            // Known where to go.
            Ok(Ok(true)) => pause = SWITCH_PAUSE,
            Ok(Ok(false)) => {
                tracing::debug!(endpoint, "the metadata stream ended; asking another controller");
            }
            Err(status) => {
                tracing::debug!(
                    endpoint,
                    error = status.message(),
                    "cannot get metadata from this controller"
                );
                client.forget(&endpoint);
                let earlier = avoided.filter(|_| !was_followed);
                avoided = Some(Avoided::after(endpoint, &status, earlier, Instant::now()));
            }
        }
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = stopping.cancelled() => return,
        }
    }
}

/// A controller that could not be followed, and is left alone for a while.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Avoided {
    endpoint: String,
    until: Instant,
    pause: Duration,
}

impl Avoided {
    /// `earlier`: who could not be followed before it, without one that could in between.
    fn after(endpoint: String, status: &tonic::Status, earlier: Option<Self>, now: Instant) -> Self {
        let is_silent = status.code() == tonic::Code::DeadlineExceeded;
        let pause = match earlier {
            _ if is_silent => AVOIDED_FOR,
            Some(earlier) if earlier.endpoint == endpoint => (earlier.pause * 2).min(AVOIDED_FOR),
            _ => AVOIDED_AFTER_BREAK,
        };
        Self { endpoint, until: now + pause, pause }
    }
}

/// The controller that leads, unless it is to be avoided or is not known; then another one in turn.
fn pick(
    client: &ControllerClient,
    avoid: Option<&str>,
) -> (String, proto::controller_client::ControllerClient<tonic::transport::Channel>) {
    let picked = client.leader();
    if avoid != Some(&*picked.0) {
        return picked;
    }
    let other = client.any();
    if avoid == Some(&*other.0) { client.any() } else { other }
}

/// Returns when another controller than this one is known to lead, and is not to be avoided.
async fn another_leads(leader: &mut watch::Receiver<Option<String>>, endpoint: &str, avoid: Option<&str>) {
    let is_another = |leader: &Option<String>| {
        leader.as_deref().is_some_and(|leader| leader != endpoint && Some(leader) != avoid)
    };
    if leader.wait_for(is_another).await.is_err() {
        std::future::pending::<()>().await;
    }
}

fn silent() -> tonic::Status {
    tonic::Status::deadline_exceeded(format!("the controller sent nothing for {} s", SILENCE_MAX.as_secs()))
}

/// A snapshot that is arriving.
#[derive(Default)]
struct Snapshot {
    records: Vec<ottla_proto::metadata::MetadataRecord>,
    broker_epochs: Vec<proto::BrokerEpoch>,
    refused: Option<proto::RefusedEntries>,
}

struct Follower {
    /// The image as of the last entry that has arrived.
    latest: Arc<MetadataImage>,
    image: ImageHandle,
    snapshot: Option<Snapshot>,
    /// Index of the registration: nothing is published before. 0: there is no broker to register.
    publishes_from: i64,
    /// Updates of this stream that held nothing. It begins with one; the next says that all has been told.
    pauses: u32,
    /// All has been told once.
    is_whole: bool,
}

impl Follower {
    fn apply(
        &mut self,
        updates: Vec<proto::MetadataUpdate>,
        on_image: &mut impl FnMut(&Arc<MetadataImage>, Option<&MetadataDelta>),
    ) -> Result<(), Unreadable> {
        let mut image = (*self.latest).clone();
        let mut changed = Some(MetadataDelta::default());
        for update in updates {
            match update.update {
                Some(Update::Snapshot(chunk)) => {
                    if let Some(whole) = self.collect(chunk)?.filter(|whole| whole.index() > image.index()) {
                        image = whole;
                        changed = None;
                    }
                }
                Some(Update::Delta(delta)) => {
                    // A new stream may begin with what is known already.
                    if LogIndex(delta.index) <= image.index() {
                        continue;
                    }
                    let (next, news) = image.apply_committed(LogIndex(delta.index), &delta.records)?;
                    if next.has_refused_last() != delta.is_refused {
                        return Err(Unreadable::Judged(delta.index));
                    }
                    image = next;
                    if let Some(changed) = &mut changed {
                        changed.merge(news);
                    }
                }
                None => {
                    self.pauses += 1;
                    self.is_whole |= self.pauses > 1 && update.leader_id >= 0;
                }
            }
        }
        // A stream begins with a sign of life, which proves nothing.
        if image.index() > self.latest.index() {
            self.image.set_unreadable(None);
        }
        self.latest = Arc::new(image);
        self.publish(changed.as_ref(), on_image);
        Ok(())
    }

    /// Publishes the latest image when it is new and may be seen. The first one is news as a whole.
    fn publish(
        &self,
        changed: Option<&MetadataDelta>,
        on_image: &mut impl FnMut(&Arc<MetadataImage>, Option<&MetadataDelta>),
    ) {
        let index = self.latest.index().0;
        if self.publishes_from == 0 && !self.is_whole {
            return;
        }
        if !can_judge(index, self.publishes_from) || index <= self.image.index() {
            return;
        }
        let is_first = self.image.index() < self.publishes_from;
        on_image(&self.latest, changed.filter(|_| !is_first));
        self.image.publish(Arc::clone(&self.latest));
    }

    fn collect(&mut self, chunk: proto::SnapshotChunk) -> Result<Option<MetadataImage>, ApplyError> {
        let snapshot = self.snapshot.get_or_insert_default();
        snapshot.records.extend(chunk.records);
        snapshot.broker_epochs.extend(chunk.broker_epochs);
        snapshot.refused = snapshot.refused.take().or(chunk.refused);
        if !chunk.last {
            return Ok(None);
        }
        let whole = self.snapshot.take().unwrap_or_default();
        let image = MetadataImage::from_records(LogIndex(chunk.index), &whole.records, &whole.broker_epochs)?;
        Ok(Some(image.with_refused(whole.refused)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: i64) -> proto::MetadataUpdate {
        let delta = proto::Delta { index, ..Default::default() };
        proto::MetadataUpdate { update: Some(Update::Delta(delta)), ..Default::default() }
    }

    #[test]
    fn a_controller_that_ended_is_called_again_soon_and_one_that_hangs_is_not() {
        let now = Instant::now();
        let ended = tonic::Status::unavailable("connection refused");
        let mut avoided = Avoided::after("a:1".into(), &ended, None, now);
        assert_eq!(avoided.until, now + AVOIDED_AFTER_BREAK);
        // Failing on, it is called more and more rarely.
        for _ in 0..20 {
            let earlier = avoided.pause;
            avoided = Avoided::after("a:1".into(), &ended, Some(avoided), now);
            assert!(avoided.pause == AVOIDED_FOR || avoided.pause == earlier * 2);
        }
        assert_eq!(avoided.pause, AVOIDED_FOR);
        assert_eq!(Avoided::after("b:1".into(), &ended, Some(avoided), now).pause, AVOIDED_AFTER_BREAK);
        assert_eq!(Avoided::after("a:1".into(), &silent(), None, now).pause, AVOIDED_FOR);
    }

    fn follower(image: &ImageHandle, publishes_from: i64) -> Follower {
        let (latest, image) = (image.current(), image.clone());
        Follower { latest, image, snapshot: None, publishes_from, pauses: 0, is_whole: false }
    }

    /// Nobody serves from an image that others do not have.
    #[test]
    fn what_the_controller_leaves_out_is_left_out_and_another_judgement_stops_the_node() {
        use ottla_proto::metadata::metadata_record::Record;
        use ottla_proto::metadata::{MetadataRecord, RemoveTopicRecord, TopicRecord};
        let entry = |index, record, is_refused| {
            let records = vec![MetadataRecord { record }];
            let delta = proto::Delta { index, records, is_refused, ..Default::default() };
            proto::MetadataUpdate { update: Some(Update::Delta(delta)), ..Default::default() }
        };
        let topic = || Some(Record::Topic(TopicRecord { name: "a".into(), topic_id: vec![1; 16].into() }));
        let removal = || Some(Record::RemoveTopic(RemoveTopicRecord { topic_id: vec![9; 16].into() }));
        let image = ImageHandle::default();
        let mut follower = follower(&image, 1);
        let mut apply = |entry| follower.apply(vec![entry], &mut |_: &_, _: Option<&_>| {});
        assert_eq!(apply(entry(1, topic(), false)), Ok(()));
        assert_eq!(apply(entry(2, removal(), true)), Ok(()));
        assert_eq!((image.index(), image.current().refused().count), (2, 1));
        assert_eq!(apply(entry(3, removal(), false)), Err(Unreadable::Judged(3)));
        assert_eq!(apply(entry(3, None, false)), Err(ApplyError::Unknown(LogIndex(3)).into()));
        assert_eq!(image.index(), 2);
    }

    #[test]
    fn a_node_without_a_broker_publishes_when_all_has_been_told() {
        let image = ImageHandle::default();
        let mut follower = follower(&image, 0);
        let pause = |leader_id| proto::MetadataUpdate { leader_id, ..Default::default() };
        let mut apply = |updates| {
            follower.apply(updates, &mut |_: &_, _: Option<&_>| {}).unwrap();
            image.index()
        };
        assert_eq!(apply(vec![pause(1), entry(1), entry(2)]), -1);
        assert_eq!(apply(vec![entry(3)]), -1);
        // A controller that knows of no leader may itself be behind.
        assert_eq!(apply(vec![pause(-1)]), -1);
        assert_eq!(apply(vec![pause(1)]), 3);
        assert_eq!(apply(vec![entry(4)]), 4);
    }

    /// S-L04: if a slow controller has not sent all topics yet, the logs of the missing ones are not treated as strays.
    #[test]
    fn nothing_is_published_before_the_own_registration_is_in_the_image() {
        let image = ImageHandle::default();
        let mut follower = follower(&image, 4);
        let mut seen = Vec::new();
        let mut on_image = |image: &Arc<MetadataImage>, delta: Option<&MetadataDelta>| {
            seen.push((image.index().0, delta.is_some()));
        };
        follower.apply(vec![entry(1), entry(2)], &mut on_image).unwrap();
        follower.apply(vec![entry(3)], &mut on_image).unwrap();
        assert_eq!(image.index(), -1);
        follower.apply(vec![entry(4)], &mut on_image).unwrap();
        follower.apply(vec![entry(4), entry(5)], &mut on_image).unwrap();
        assert_eq!(image.index(), 5);
        assert_eq!(seen, [(4, false), (5, true)], "the first image is news as a whole");
    }
}
