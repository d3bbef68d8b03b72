//! Produce requests that no ordinary client sends.

use std::time::Duration;

use ottla_tests::{Cluster, Connection};
use ottla_wire::compression::Codec;
use ottla_wire::encode::Records;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::ProduceRequest;
use ottla_wire::messages::produce_request::{PartitionData, TopicData};
use ottla_wire::records::{BatchBuilder, BatchOptions};

const VERSION: i16 = 9;

fn start() -> (Cluster, Connection) {
    let cluster = Cluster::start(1, &[]).unwrap();
    cluster.create_topic("orders", 1, 1, &[]).unwrap();
    let connection = Connection::open(&cluster.nodes[0].kafka(), Duration::from_secs(60)).unwrap();
    (cluster, connection)
}

/// A request with one batch for each of these value sizes, all for the same partition.
fn request(acks: i16, options: BatchOptions, value_bytes: &[usize]) -> ProduceRequest {
    let batch = |bytes: &usize| {
        let mut builder = BatchBuilder::new(options);
        builder.add(1, None, Some(&vec![0; *bytes]), &[]).unwrap();
        PartitionData { index: 0, records: Some(Records::Bytes(builder.finish().unwrap())) }
    };
    let partition_data = value_bytes.iter().map(batch).collect();
    let topic = TopicData { name: "orders".into(), partition_data, ..Default::default() };
    ProduceRequest { acks, timeout_ms: 30_000, topic_data: vec![topic], transactional_id: None }
}

#[test]
fn a_small_batch_does_not_overtake_a_large_one_in_the_same_request() {
    let (_cluster, mut connection) = start();
    let options = BatchOptions { codec: Codec::Zstd, ..Default::default() };
    let response = connection.call(VERSION, &request(1, options, &[12 << 20, 1])).unwrap();
    let answers = response.responses[0].partition_responses.iter();
    let answers: Vec<_> = answers.map(|answer| (answer.error_code, answer.base_offset)).collect();
    assert_eq!(answers, [(0, 0), (0, 1)]);
}

#[test]
fn a_request_that_is_refused_as_a_whole_follows_its_acks() {
    let (_cluster, mut connection) = start();
    let response = connection.call(VERSION, &request(2, BatchOptions::default(), &[1])).unwrap();
    assert_eq!(
        response.responses[0].partition_responses[0].error_code,
        ErrorCode::InvalidRequiredAcks.code()
    );

    // Records of a transaction, but no transactional ID.
    let options = BatchOptions { producer_id: 1, transactional: true, ..Default::default() };
    connection.send(VERSION, &request(0, options, &[1])).unwrap();
    connection.await_end().unwrap();
}
