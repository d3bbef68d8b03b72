//! What Kafka 4.4 has brought to the protocol, on a real `ottla server`.

use std::time::Duration;

use anyhow::Result;
use ottla_tests::{Cluster, Connection, eventually};
use ottla_wire::api::ApiKey;
use ottla_wire::compression::Codec;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::txn_offset_commit_request::{Partition, Topic};
use ottla_wire::messages::{
    ApiVersionsRequest, DeleteGroupsRequest, DescribeClusterRequest, FindCoordinatorRequest,
    IncrementalAlterConfigsRequest, InitProducerIdRequest, ListOffsetsRequest, MetadataRequest, Request,
    SaslAuthenticateRequest, SaslHandshakeRequest, StreamsGroupTopologyDescriptionUpdateRequest,
    TxnOffsetCommitRequest, UnregisterControllerRequest, incremental_alter_configs_request,
    list_offsets_request, metadata_request,
};
use ottla_wire::records::{BatchBuilder, BatchOptions};
use uuid::Uuid;

const PATIENCE: Duration = Duration::from_secs(60);
/// Answers of coordinators that have only begun.
const AGAIN: [ErrorCode; 4] = [
    ErrorCode::CoordinatorLoadInProgress,
    ErrorCode::CoordinatorNotAvailable,
    ErrorCode::NotCoordinator,
    ErrorCode::ConcurrentTransactions,
];

/// The answer of a coordinator that serves.
fn settled<R: Request, T>(
    client: &mut Connection,
    version: i16,
    request: &R,
    code: impl Fn(&R::Response) -> i16,
    read: impl Fn(R::Response) -> T,
) -> T {
    eventually(PATIENCE, R::KEY.name(), || {
        let answer = client.call(version, request)?;
        Ok((!AGAIN.contains(&ErrorCode::from_code(code(&answer)))).then(|| read(answer)))
    })
    .unwrap()
}

fn versions_of(cluster_id: Option<&str>, node_id: i32) -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: "test".into(),
        client_software_version: "1".into(),
        cluster_id: cluster_id.map(Into::into),
        node_id,
    }
}

#[test]
fn requests_of_kafka_4_4_are_answered_as_there() {
    let alone = ["transaction.state.log.replication.factor", "transaction.state.log.min.isr"];
    let cluster = Cluster::start(1, &alone.map(|name| (name, "1"))).unwrap();
    cluster.create_topic("t", 1, 1, &[]).unwrap();
    let mut client = Connection::open(&cluster.nodes[0].kafka(), PATIENCE).unwrap();
    let cluster_id = client.call(0, &DescribeClusterRequest::default()).unwrap().cluster_id;

    let mut reached = |cluster_id: Option<&str>, node_id| -> Result<(ErrorCode, usize)> {
        let answer = client.call(5, &versions_of(cluster_id, node_id))?;
        Ok((ErrorCode::from_code(answer.error_code), answer.api_keys.len()))
    };
    let all = (ErrorCode::None, ottla_wire::api::table().len());
    assert_eq!(reached(None, -1).unwrap(), all);
    assert_eq!(reached(Some(&cluster_id), 1).unwrap(), all);
    assert_eq!(reached(Some(&cluster_id), 2).unwrap(), (ErrorCode::RebootstrapRequired, 0));
    assert_eq!(reached(Some("another"), 1).unwrap(), (ErrorCode::RebootstrapRequired, 0));
    assert_eq!(reached(None, 1).unwrap(), (ErrorCode::InvalidRequest, 0));
    assert_eq!(reached(Some(&cluster_id), -1).unwrap(), (ErrorCode::InvalidRequest, 0));

    for (controller_id, error) in [(1, ErrorCode::InvalidRequest), (9, ErrorCode::ControllerIdNotRegistered)]
    {
        let answer = client.call(0, &UnregisterControllerRequest { controller_id }).unwrap();
        assert_eq!(ErrorCode::from_code(answer.error_code), error, "{:?}", answer.error_message);
    }

    let described =
        StreamsGroupTopologyDescriptionUpdateRequest { group_id: "s".into(), ..Default::default() };
    let answer = client.call(0, &described).unwrap();
    assert_eq!(ErrorCode::from_code(answer.error_code), ErrorCode::UnsupportedVersion);
    assert!(answer.error_message.unwrap().contains("no streams group topology description plugin"));

    offsets_by_topic_id(&mut client);

    let deletion = DeleteGroupsRequest { groups_names: vec!["nobody".into()] };
    let told =
        settled(&mut client, 3, &deletion, |answer| answer.results[0].error_code, |answer| answer.results);
    assert_eq!(ErrorCode::from_code(told[0].error_code), ErrorCode::GroupIdNotFound);
    assert_eq!(told[0].error_message, None);
}

/// TxnOffsetCommit 6.
fn offsets_by_topic_id(client: &mut Connection) {
    // The coordinators' topics are made when somebody looks for them.
    for (key, key_type) in [("g", 0), ("id", 1)] {
        let find = FindCoordinatorRequest { key: key.into(), key_type, ..Default::default() };
        settled(client, 3, &find, |answer| answer.error_code, drop);
    }
    let begin = InitProducerIdRequest {
        transactional_id: Some("id".into()),
        transaction_timeout_ms: 60_000,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    let producer = settled(client, 4, &begin, |answer| answer.error_code, |answer| answer);
    let asked = metadata_request::Topic { name: Some("t".into()), ..Default::default() };
    let metadata = MetadataRequest { topics: Some(vec![asked]), ..Default::default() };
    let topic_id = client.call(12, &metadata).unwrap().topics[0].topic_id;
    let unknown = Uuid::from_u128(7);
    let mut commit = |version, generation| {
        let partitions = [0, 5].map(|partition_index| Partition {
            partition_index,
            committed_offset: 3,
            committed_metadata: Some("".into()),
            ..Default::default()
        });
        let topic = |name: &str, topic_id| {
            let (name, topic_id) = if version < 6 { (name, Uuid::nil()) } else { ("", topic_id) };
            Topic { name: name.into(), topic_id, partitions: partitions.clone().into() }
        };
        let request = TxnOffsetCommitRequest {
            transactional_id: "id".into(),
            group_id: "g".into(),
            producer_id: producer.producer_id,
            producer_epoch: producer.producer_epoch,
            generation_id_or_member_epoch: generation,
            topics: vec![topic("t", topic_id), topic("u", unknown)],
            ..Default::default()
        };
        let first = |answer: &<TxnOffsetCommitRequest as Request>::Response| {
            answer.topics[0].partitions[0].error_code
        };
        settled(client, version, &request, first, |answer| {
            assert!(
                answer
                    .topics
                    .iter()
                    .zip(&request.topics)
                    .all(|(told, asked)| told.topic_id == asked.topic_id)
            );
            let codes = answer.topics.into_iter().flat_map(|topic| topic.partitions);
            codes.map(|partition| ErrorCode::from_code(partition.error_code)).collect::<Vec<_>>()
        })
    };
    let with = |first| {
        [first, ErrorCode::UnknownTopicOrPartition, ErrorCode::UnknownTopicId, ErrorCode::UnknownTopicId]
    };
    assert_eq!(commit(5, 3)[0], ErrorCode::IllegalGeneration);
    assert_eq!(commit(6, 3), with(ErrorCode::GroupIdNotFound));
    assert_eq!(commit(6, -1), with(ErrorCode::None));
}

/// A test in `ottla-wire` compares the table with Kafka's list.
#[test]
fn a_broker_advertises_the_table_of_apis_and_kafkas_feature_levels() {
    let cluster = Cluster::start(1, &[]).unwrap();
    let mut client = Connection::open(&cluster.nodes[0].kafka(), PATIENCE).unwrap();
    let answer = client.call(5, &versions_of(None, -1)).unwrap();
    let mut advertised: Vec<_> =
        answer.api_keys.iter().map(|api| (api.api_key, api.min_version, api.max_version)).collect();
    advertised.sort_unstable();
    let expected = ottla_wire::api::table()
        .iter()
        .map(|api| (api.key.code(), if api.key == ApiKey::Produce { 0 } else { api.first }, api.last));
    assert_eq!(advertised, expected.collect::<Vec<_>>());
    for (name, level_min, level_max) in [("metadata.version", 7, 33), ("share.version", 0, 2)] {
        let supported = answer.supported_features.iter().find(|feature| &*feature.name == name).unwrap();
        assert_eq!((supported.min_version, supported.max_version), (level_min, level_max), "{name}");
        let active = answer.finalized_features.iter().find(|feature| &*feature.name == name).unwrap();
        assert_eq!(active.max_version_level, level_max, "{name}");
    }

    // A newer client learns in version 0 which versions there are, and continues on the same connection.
    client.send(6, &versions_of(Some("another"), 1)).unwrap();
    let answer = client.receive::<ApiVersionsRequest>(0).unwrap();
    assert_eq!(ErrorCode::from_code(answer.error_code), ErrorCode::UnsupportedVersion);
    let ranges = answer.api_keys.iter().map(|api| (api.api_key, api.min_version, api.max_version));
    assert_eq!(ranges.collect::<Vec<_>>(), [(18, 0, 5)]);
    let unnamed = ApiVersionsRequest { client_software_name: "-".into(), ..versions_of(Some("another"), 1) };
    assert_eq!(client.call(5, &unnamed).unwrap().error_code, ErrorCode::InvalidRequest.code());
}

#[test]
fn only_a_client_that_has_signed_in_learns_that_this_is_the_wrong_node() {
    let users = r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="a" password="b" user_a="b";"#;
    let settings = [
        ("listener.security.protocol.map", "CONTROLLER:PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT"),
        ("inter.broker.listener.name", "PLAINTEXT"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        ("listener.name.plaintext.plain.sasl.jaas.config", users),
    ];
    let mut cluster = Cluster::prepare(1, &settings).unwrap();
    cluster.nodes[0].start().unwrap();
    let connect = || Connection::open(&cluster.nodes[0].kafka(), PATIENCE);
    let half =
        eventually(PATIENCE, "the node answers", || connect()?.call(5, &versions_of(None, 1)).map(Some));
    assert_eq!(half.unwrap().error_code, ErrorCode::InvalidRequest.code());
    let (mut client, wrong) = (connect().unwrap(), versions_of(Some("another"), 1));
    assert_eq!(client.call(5, &wrong).unwrap().error_code, 0);
    client.call(1, &SaslHandshakeRequest { mechanism: "PLAIN".into() }).unwrap();
    let login = SaslAuthenticateRequest { auth_bytes: "\0a\0b".into() };
    assert_eq!(client.call(2, &login).unwrap().error_code, 0);
    assert_eq!(client.call(5, &wrong).unwrap().error_code, ErrorCode::RebootstrapRequired.code());
}

#[test]
fn the_errors_of_kafka_4_4_are_not_retriable() {
    for (code, name) in [
        (134, "GROUP_DELETION_FAILED"),
        (135, "STREAMS_TOPOLOGY_DESCRIPTION_UPDATE_FAILED"),
        (136, "CONTROLLER_ID_NOT_REGISTERED"),
    ] {
        let error = ErrorCode::from_code(code);
        assert_eq!((error.name(), error.is_retriable()), (name, false));
    }
}

#[test]
fn more_than_a_million_items_in_an_array_close_the_connection_whatever_the_node_allows() {
    let cluster = Cluster::start(1, &[("ottla.request.items.max", "2000000")]).unwrap();
    let mut client = Connection::open(&cluster.nodes[0].kafka(), PATIENCE).unwrap();
    let deletion = |count| DeleteGroupsRequest { groups_names: vec!["a-group-name".into(); count] };
    assert_eq!(client.call(3, &deletion(1_000_000)).unwrap().results.len(), 1);
    let closed = client.call(3, &deletion(1_000_001)).unwrap_err();
    assert_eq!(closed.downcast::<std::io::Error>().unwrap().kind(), std::io::ErrorKind::UnexpectedEof);
}

#[test]
fn a_refused_setting_is_shown_as_it_was_sent() {
    use incremental_alter_configs_request::{Config, Resource};
    const BROKER: i8 = 4;
    const GROUP: i8 = 32;
    let cluster = Cluster::start(1, &[]).unwrap();
    let mut client = Connection::open(&cluster.nodes[0].kafka(), PATIENCE).unwrap();
    let mut set = |resource_type, name: &str, value: &str| {
        let configs = vec![Config { name: name.into(), config_operation: 0, value: Some(value.into()) }];
        let resources = vec![Resource { resource_type, resource_name: "1".into(), configs }];
        let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
        let answer = client.call(1, &request).unwrap().responses.remove(0);
        assert!(answer.error_message.as_ref().unwrap().contains(value), "{answer:?}");
        ErrorCode::from_code(answer.error_code)
    };
    assert_ne!(set(BROKER, "log.retention.ms", "${env:PATH}"), ErrorCode::None);
    for (name, value) in [
        ("consumer.session.timeout.ms", "44999"),
        ("errors.deadletterqueue.topic.name", "__letters"),
        ("streams.assignor.name", "unknown"),
        ("streams.rack.aware.assignment.tags", "zone,zone"),
    ] {
        assert_eq!(set(GROUP, name, value), ErrorCode::InvalidConfig, "{name}");
    }
}

/// Unlike Kafka, a broker searches such records by timestamp too, because it does not need memory for their values.
#[test]
fn the_limit_for_decompressed_records_applies_to_producers_and_not_to_stored_records() {
    let mut cluster = Cluster::start(3, &[]).unwrap();
    cluster.create_topic("t", 1, 3, &["retention.ms=-1"]).unwrap();
    let leader = cluster.leader("t", 0).unwrap();
    let follower = leader % 3 + 1;
    cluster.node(follower).unwrap().stop().unwrap();
    let mut client = Connection::open(&cluster.node(leader).unwrap().kafka(), PATIENCE).unwrap();
    let mut produce_until = |codec, error: ErrorCode| {
        eventually(PATIENCE, error.name(), || {
            let mut batch = BatchBuilder::new(BatchOptions { codec, ..BatchOptions::default() });
            for timestamp_ms in [1_000, 2_000] {
                batch.add(timestamp_ms, None, Some(&[0; 500]), &[])?;
            }
            client.send_batch("t", 0, -1, batch.finish()?)?;
            let produced = client.receive_produced()?;
            Ok((produced.error == error).then_some(produced.base_offset))
        })
        .unwrap()
    };
    produce_until(Codec::Gzip, ErrorCode::None);
    cluster
        .ottla(&["config", "set", "--cluster", "max.decompressed.message.bytes=100"])
        .unwrap()
        .ok()
        .unwrap();
    produce_until(Codec::Gzip, ErrorCode::InvalidRecord);
    let before = produce_until(Codec::None, ErrorCode::None);
    produce_until(Codec::Gzip, ErrorCode::InvalidRecord);
    assert_eq!(produce_until(Codec::None, ErrorCode::None), before + 2, "nothing was appended in between");

    let partitions = vec![list_offsets_request::Partition { timestamp: 1_500, ..Default::default() }];
    let topics = vec![list_offsets_request::Topic { name: "t".into(), partitions }];
    let answer =
        client.call(7, &ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }).unwrap();
    let found = &answer.topics[0].partitions[0];
    assert_eq!((found.error_code, found.offset), (0, 1));
    cluster.node(follower).unwrap().start().unwrap();
    cluster.await_in_sync("t", 3, PATIENCE).unwrap();
}
