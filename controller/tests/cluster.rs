//! Three controllers in one process, over real gRPC on loopback ports.
#![allow(clippy::unwrap_used, reason = "a test stops where its ground is gone")]

mod harness;

use std::path::Path;
use std::time::{Duration, Instant};

use harness::{Cluster, create, eventually, registration, serving};
use ottla_controller::{Controller, ControllerOptions, StartError};
use ottla_metadata::image::BrokerId;
use ottla_proto::controller as proto;
use ottla_proto::controller::metadata_update::Update;

#[tokio::test(flavor = "multi_thread")]
async fn a_single_voter_forms_its_cluster_and_is_back_fast() {
    let mut cluster = Cluster::new(1);
    cluster.start(1).await;
    let epoch = cluster.register(5).await;
    let identity = cluster.nodes[&1].identity();
    assert_eq!(identity.0.len(), 22);
    cluster.kill(1).await;
    let started = Instant::now();
    cluster.start(1).await;
    cluster.leader().await;
    println!("restart to leader: {:?}", started.elapsed());
    assert_eq!(cluster.nodes[&1].identity(), identity);
    cluster
        .all_have("the broker is remembered", |controller| {
            controller.image().broker(BrokerId(5)).is_some_and(|broker| broker.epoch.0 == epoch)
        })
        .await;
    assert_eq!(cluster.nodes[&1].controller.image().cluster_id(), identity.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn three_voters_agree_on_one_cluster_and_survive_the_loss_of_the_leader() {
    let mut cluster = Cluster::started(3).await;
    let epoch = cluster.register(7).await;
    cluster
        .all_have("one cluster id", |controller| {
            !controller.cluster_id().is_empty() && controller.image().cluster_id() == controller.cluster_id()
        })
        .await;
    // On a busy machine another may lead by now, or nobody for a moment: what is told must fit who leads then.
    eventually("a follower names the leader", async || {
        let leader = cluster.leader().await;
        let follower = if leader == 1 { 2 } else { 1 };
        let mut client = cluster.client(follower).await;
        let failure = client.register_broker(registration(8)).await.ok()?.into_inner().failure?;
        assert_eq!(failure.error_code, 41);
        (failure.leader_id == leader && failure.leader_endpoint == cluster.address(leader)).then_some(())
    })
    .await;

    let _beats = serving(&cluster, 7, epoch).await;
    let first = cluster.submit(&create("kept")).await;
    let leader = cluster.leader().await;
    let started = Instant::now();
    cluster.kill(leader).await;
    let next = cluster.leader().await;
    let again = cluster.submit(&create("kept")).await;
    assert_eq!(again.reply, first.reply, "the next leader knows what was done");
    // If it shares a round with another change, it has that entry's index.
    assert!(again.index >= first.index && first.index > 0);
    cluster.all_have("the topic", |controller| controller.image().topic_by_name("kept").is_some()).await;
    println!("failover: {:?}", started.elapsed());
    assert_ne!(next, leader);
    assert!(cluster.register(9).await > epoch);
    cluster.start(leader).await;
    cluster
        .all_have("both brokers everywhere", |controller| {
            let image = controller.image();
            image.broker(BrokerId(7)).is_some() && image.broker(BrokerId(9)).is_some()
        })
        .await;
    let leader = cluster.leader().await;
    let node = cluster.nodes.remove(&leader).unwrap();
    let started = Instant::now();
    node.controller.shut_down().await;
    let next = cluster.leader().await;
    println!("handed over: {:?}", started.elapsed());
    assert_ne!(next, leader);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_was_away_gets_a_snapshot_and_a_wiped_disk_joins_as_a_new_member() {
    let mut cluster = Cluster::started(3).await;
    let leader = cluster.leader().await;
    let away = if leader == 3 { 2 } else { 3 };
    cluster.all_have("formed", |controller| !controller.image().cluster_id().is_empty()).await;
    cluster.kill(away).await;
    for id in 10..110 {
        cluster.register(id).await;
    }
    cluster.start(away).await;
    let has_all = |controller: &Controller| controller.image().brokers().count() == 100;
    cluster.all_have("the follower catches up", has_all).await;
    let old = cluster.nodes[&away].identity();

    cluster.kill(away).await;
    std::fs::remove_dir_all(cluster.path(away)).unwrap();
    cluster.start(away).await;
    cluster.all_have("the new member catches up", has_all).await;
    let new = cluster.nodes[&away].identity();
    assert_ne!(old.1, new.1);
    assert_eq!(old.0, new.0);
    eventually("the old incarnation is out", async || {
        let mut client = cluster.client(cluster.leader().await).await;
        let quorum = client.describe_quorum(proto::DescribeQuorumRequest {}).await.ok()?.into_inner();
        let of_node: Vec<_> = quorum.voters.iter().filter(|voter| voter.node_id == away).collect();
        (quorum.voters.len() == 3 && of_node.len() == 1 && of_node[0].incarnation[..] == new.1).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_without_its_metadata_forms_no_empty_cluster_however_often_it_starts() {
    for has_identity in [true, false] {
        let mut cluster = Cluster::new(1);
        cluster.start(1).await;
        cluster.register(5).await;
        let cluster_id = cluster.nodes[&1].controller.cluster_id();
        cluster.kill(1).await;
        let lost = if has_identity { cluster.path(1).join("raft-log") } else { cluster.path(1) };
        std::fs::remove_dir_all(lost).unwrap();
        // Only the first start finds no cluster id in the metadata directory, and learns it from the logs.
        for disks_of in [Some(cluster_id).filter(|_| !has_identity), None] {
            let next = tempfile::tempdir().unwrap();
            let started = Controller::start(ControllerOptions { disks_of, ..cluster.options(1) }).await;
            assert!(started.err().unwrap().to_string().contains("metadata is missing"));
            // A start that fails ends its process. Here its store is still open, so the next one gets a copy.
            let used = next.path().join("used");
            std::fs::rename(cluster.path(1), &used).unwrap();
            copy_directory(&used, &cluster.path(1));
        }
    }
}

fn copy_directory(from: &Path, to: &Path) {
    assert!(std::process::Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

/// I12. Controllers 1 and 2 come back from older backups than 3, and continue before it starts.
#[tokio::test(flavor = "multi_thread")]
async fn a_controller_with_entries_that_the_majority_has_lost_ends_and_joins_again() {
    // The new leader's log ends before that of controller 3, or after it. Then its snapshot may replace everything that differs.
    for (later_brokers, must_end) in [(1, true), (45, false)] {
        let (mut cluster, backups) = (Cluster::started(3).await, tempfile::tempdir().unwrap());
        let has = |id: i32| move |controller: &Controller| controller.image().broker(BrokerId(id)).is_some();
        cluster.register(10).await;
        cluster.all_have("the first broker", has(10)).await;
        // One follower stops at a time, so that the term stays the same. A leader's disk is copied while nobody writes to it.
        for id in [1, 2] {
            let follows = cluster.leader().await != id;
            if follows {
                cluster.kill(id).await;
            }
            copy_directory(&cluster.path(id), &backups.path().join(id.to_string()));
            if follows {
                cluster.start(id).await;
            }
        }
        for id in 20..60 {
            cluster.register(id).await;
        }
        cluster.all_have("the brokers that will be lost", has(59)).await;
        let term = async |cluster: &Cluster| {
            let of_first = async || {
                cluster.nodes[&1].controller.watch_leader().borrow().as_ref().map(|leader| leader.term)
            };
            eventually("a leader", of_first).await
        };
        let lost_term = term(&cluster).await;
        for id in [3, 1, 2] {
            cluster.kill(id).await;
        }
        for id in [1, 2] {
            std::fs::remove_dir_all(cluster.path(id)).unwrap();
            copy_directory(&backups.path().join(id.to_string()), &cluster.path(id));
            cluster.start(id).await;
        }
        // Elections may have happened after the backups. A term that is used twice cannot be noticed.
        while term(&cluster).await <= lost_term {
            let leader = cluster.leader().await;
            cluster.kill(leader).await;
            cluster.start(leader).await;
            cluster.register(10).await;
        }
        for id in 100..100 + later_brokers {
            cluster.register(id).await;
        }
        cluster.start(3).await;
        let third = &cluster.nodes[&3].controller;
        let failure = tokio::select! {
            failure = third.failed() => Some(failure),
            () = eventually("its end, or a snapshot", async || has(100)(third).then_some(())) => None,
        };
        assert!(failure.is_some() || !must_end);
        if let Some(failure) = failure {
            assert!(failure.contains("Start this node again"), "{failure}");
            cluster.kill(3).await;
            cluster.start(3).await;
            assert!(cluster.path(3).join("raft-log.lost").exists());
        }
        cluster.all_have("what the majority has", has(100)).await;
        assert!(cluster.nodes.values().all(|node| !has(20)(&node.controller)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_of_the_metadata_sees_every_entry_once_and_in_order() {
    let cluster = Cluster::started(3).await;
    let leader = cluster.leader().await;
    // Otherwise a controller that is slow to connect gets a snapshot, and so does who follows it.
    cluster.all_have("formed", |controller| !controller.image().cluster_id().is_empty()).await;
    let follower = if leader == 1 { 2 } else { 1 };
    let request = proto::FollowMetadataRequest { node_id: 5, from_index: 0, cluster_id: String::new() };
    let mut updates = cluster.client(follower).await.follow_metadata(request).await.unwrap().into_inner();
    for id in 1..=20 {
        cluster.register(id).await;
    }
    let (mut expected, mut brokers) = (0, Vec::new());
    while brokers.len() < 20 {
        match updates.message().await.unwrap().unwrap().update {
            // Who leads.
            None => {}
            Some(Update::Delta(delta)) => {
                assert_eq!(delta.index, expected);
                expected += 1;
                brokers.extend(delta.records.into_iter().filter_map(|record| match record.record {
                    Some(ottla_proto::metadata::metadata_record::Record::RegisterBroker(broker)) => {
                        Some(broker.broker_id)
                    }
                    _ => None,
                }));
            }
            Some(Update::Snapshot(chunk)) => panic!("no snapshot was needed: {chunk:?}"),
        }
    }
    assert_eq!(brokers, (1..=20).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_are_decided_quickly_answered_twice_and_brokers_are_fenced_when_their_session_breaks() {
    let cluster = Cluster::started(1).await;
    let epoch = cluster.register(1).await;
    let client = cluster.client(1).await;
    let beats = serving(&cluster, 1, epoch).await;
    let started = Instant::now();
    let creations = (0..1_000).map(|number| {
        let mut client = client.clone();
        async move { client.submit(create(&format!("topic-{number}"))).await.unwrap().into_inner() }
    });
    let replies = futures_util::future::join_all(creations).await;
    println!("1000 topics: {:?}", started.elapsed());
    assert!(replies.iter().all(|reply| reply.failure.is_none() && reply.index > 0), "{:?}", replies[0]);
    let again = client.clone().submit(create("topic-0")).await.unwrap().into_inner();
    assert_eq!(again, replies[0], "a command that is sent again gets its first answer");
    assert_eq!(cluster.nodes[&1].controller.image().topic_count(), 1_000);
    let started = Instant::now();
    drop(beats);
    cluster
        .all_have("the broker is fenced", |controller| controller.image().broker(BrokerId(1)).unwrap().fenced)
        .await;
    println!("fenced after {:?}", started.elapsed());
    // The session timeout is a minute.
    assert!(started.elapsed() < Duration::from_secs(15));
}

#[tokio::test(flavor = "multi_thread")]
async fn directories_of_others_are_refused_by_name() {
    let mut cluster = Cluster::new(1);
    cluster.start(1).await;
    let cluster_id = cluster.nodes[&1].controller.cluster_id();
    cluster.kill(1).await;
    let options = ControllerOptions { cluster_id: Some("another".to_owned()), ..cluster.options(1) };
    let error = refusal(options).await;
    assert!(error.contains("another") && error.contains(&cluster_id), "{error}");
    let options =
        ControllerOptions { node_id: 2, voters: vec![(2, "127.0.0.1:1".into())], ..cluster.options(1) };
    let error = refusal(options).await;
    assert!(error.contains("belongs to node 1, but this is node 2"), "{error}");
    assert!(Path::new(&cluster.path(1)).exists());
}

async fn refusal(options: ControllerOptions) -> String {
    let error: Option<StartError> = Controller::start(options).await.err();
    error.unwrap().to_string()
}

/// A registration with log directories.
fn with_directories(id: i32, directories: &[u8]) -> proto::RegisterBrokerRequest {
    let mut request = registration(id);
    if let Some(registration) = &mut request.registration {
        registration.log_directories = directories.iter().map(|byte| vec![*byte; 16].into()).collect();
    }
    request
}

#[tokio::test(flavor = "multi_thread")]
async fn features_directories_and_unclean_elections_reach_the_image() {
    let cluster = Cluster::started(1).await;
    cluster
        .all_have("the default features", |controller| {
            controller.image().feature_level("metadata.version") > 0
                && controller.image().feature_level("group.version") == 1
        })
        .await;
    let mut client = cluster.client(1).await;
    let mut sessions = Vec::new();
    for id in 1..=2 {
        let request = with_directories(id, &[10, 11]);
        let epoch = client.register_broker(request).await.unwrap().into_inner().broker_epoch;
        sessions.push((serving(&cluster, id, epoch).await, epoch));
    }
    let assignments = vec![proto::ReplicaAssignment { partition: 0, replicas: vec![1, 2] }];
    let topic = proto::NewTopic {
        name: "t".into(),
        partitions: -1,
        replication_factor: -1,
        assignments,
        ..Default::default()
    };
    let command = |kind| proto::Command { command_id: bytes::Bytes::new(), command: Some(kind) };
    let create = proto::CreateTopics { validate_only: false, topics: vec![topic] };
    cluster.submit(&command(proto::command::Command::CreateTopics(create))).await;
    let (beats, epoch) = &sessions[0];
    let topic_id = cluster.nodes[&1].controller.image().topic_by_name("t").unwrap().id;
    let assigned = proto::AssignReplicasToDirectories {
        broker_id: 1,
        broker_epoch: *epoch,
        assignments: vec![proto::DirectoryAssignment {
            directory: vec![10; 16].into(),
            topic_id: topic_id.0.as_bytes().to_vec().into(),
            partition: 0,
        }],
    };
    cluster.submit(&command(proto::command::Command::AssignReplicasToDirectories(assigned))).await;
    let beat = proto::BrokerHeartbeat {
        broker_id: 1,
        broker_epoch: *epoch,
        metadata_index: *epoch,
        offline_directories: vec![vec![10; 16].into()],
        ..Default::default()
    };
    beats.send(beat).await.unwrap();
    let leader = |controller: &Controller| controller.image().partition(topic_id, 0).unwrap().leader;
    cluster.all_have("broker 2 leads", |controller| leader(controller) == Some(BrokerId(2))).await;
    // Now 2 goes down as well. The replica on 1 cannot lead, and a broker without a working directory can lead nothing.
    drop(sessions.pop());
    cluster.all_have("nobody leads", |controller| leader(controller).is_none()).await;
    let set = |name: &str, value: &str| {
        let change = proto::ConfigChange { name: name.into(), operation: 0, value: Some(value.into()) };
        let resource =
            proto::ConfigAlteration { resource_type: 2, resource_name: "u".into(), changes: vec![change] };
        let alter = proto::AlterConfigs { resources: vec![resource], ..Default::default() };
        command(proto::command::Command::AlterConfigs(alter))
    };
    // A topic whose ISR is broker 2 alone, and broker 1 alive with a directory that works.
    let (beats, epoch) = (sessions[0].0.clone(), sessions[0].1);
    let request = with_directories(2, &[10, 11]);
    let again = eventually("broker 2 registers again", async || {
        let mut request = request.clone();
        if let Some(registration) = &mut request.registration {
            registration.incarnation_id = vec![99; 16].into();
        }
        let reply = client.clone().register_broker(request).await.ok()?.into_inner();
        reply.failure.is_none().then_some(reply.broker_epoch)
    })
    .await;
    let second = serving(&cluster, 2, again).await;
    let assignments = vec![proto::ReplicaAssignment { partition: 0, replicas: vec![2, 1] }];
    let topic = proto::NewTopic {
        name: "u".into(),
        partitions: -1,
        replication_factor: -1,
        assignments,
        ..Default::default()
    };
    let create = proto::CreateTopics { validate_only: false, topics: vec![topic] };
    cluster.submit(&command(proto::command::Command::CreateTopics(create))).await;
    let image = cluster.nodes[&1].controller.image();
    let topic = image.topic_by_name("u").unwrap();
    let alone = proto::PartitionAlteration {
        topic_id: topic.id.0.as_bytes().to_vec().into(),
        partition: 0,
        leader_epoch: topic.partitions[0].leader_epoch.0,
        partition_epoch: topic.partitions[0].partition_epoch.0,
        isr: vec![proto::IsrMember { broker_id: 2, broker_epoch: again }],
        recovering: false,
    };
    let alter = proto::AlterPartitions { broker_id: 2, broker_epoch: again, partitions: vec![alone] };
    cluster.submit(&command(proto::command::Command::AlterPartitions(alter))).await;
    drop(second);
    let leader = |controller: &Controller| {
        let image = controller.image();
        image.topic_by_name("u").unwrap().partitions[0].leader
    };
    cluster.all_have("nobody leads u", |controller| leader(controller).is_none()).await;
    cluster.submit(&set("unclean.leader.election.enable", "true")).await;
    cluster.all_have("broker 1 leads u", |controller| leader(controller) == Some(BrokerId(1))).await;
    assert!(!beats.is_closed() && epoch > 0);
}

/// A broker whose heartbeats are not answered loses its lease, and then takes no records.
#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_are_answered_while_a_command_takes_long() {
    let cluster = Cluster::started(1).await;
    let broker_epoch = cluster.register(5).await;
    let items: Vec<String> = (0..7_000).map(|item| format!("{item:x}")).collect();
    let change = proto::ConfigChange {
        name: "streams.rack.aware.assignment.tags".to_owned(),
        operation: proto::ConfigOperation::Append.into(),
        value: Some(items.join(",")),
    };
    let alteration = |number| proto::ConfigAlteration {
        resource_type: ottla_proto::metadata::ResourceType::Group.into(),
        resource_name: format!("g{number}"),
        changes: vec![change.clone()],
    };
    let resources = (0..250).map(alteration).collect();
    let alter = proto::AlterConfigs { validate_only: true, replace_all: false, resources };
    let command =
        proto::Command { command: Some(proto::command::Command::AlterConfigs(alter)), ..Default::default() };

    let (beats, receiver) = tokio::sync::mpsc::channel(1);
    let mut client = cluster.client(1).await;
    let session = client.session(tokio_stream::wrappers::ReceiverStream::new(receiver));
    let mut replies = session.await.unwrap().into_inner();
    let began = Instant::now();
    let (mut answered_at, mut longest_gap) = (began, Duration::ZERO);
    let mut submitted = std::pin::pin!(cluster.submit(&command));
    loop {
        let beat = async {
            tokio::time::sleep(Duration::from_millis(5)).await;
            beats
                .send(proto::BrokerHeartbeat { broker_id: 5, broker_epoch, ..Default::default() })
                .await
                .unwrap();
            replies.message().await.unwrap().unwrap()
        };
        let reply = tokio::select! {
            reply = beat => Some(reply),
            _ = &mut submitted => None,
        };
        longest_gap = longest_gap.max(std::mem::replace(&mut answered_at, Instant::now()).elapsed());
        let Some(reply) = reply else { break };
        assert_eq!(reply.failure, None);
    }
    assert!(longest_gap < began.elapsed() / 2, "{longest_gap:?} of {:?}", began.elapsed());
}
