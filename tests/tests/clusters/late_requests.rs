//! Requests that reach a node after their client has given up and continued on another connection.

use std::time::Duration;

use ottla_tests::{Cluster, Committer, Connection, eventually};
use ottla_wire::messages::{
    ApiVersionsRequest, DeleteTopicsRequest, FindCoordinatorRequest, InitProducerIdRequest, Request,
};

const PATIENCE: Duration = Duration::from_secs(30);
/// A client waits so long for a response.
const CLIENT_TIMEOUT: Duration = Duration::from_millis(1_100);

/// Makes the node find a request only when its connection is closed, as after a network partition. Returns when the node has read it.
fn send_late<R: Request>(cluster: &Cluster, version: i16, request: &R) {
    let node = &cluster.nodes[0];
    let mut connection = Connection::open(&node.kafka(), PATIENCE).unwrap();
    connection.call(0, &ApiVersionsRequest::default()).unwrap();
    std::thread::sleep(CLIENT_TIMEOUT);
    node.pause().unwrap();
    // The request is not the first one after the pause.
    connection.send(0, &ApiVersionsRequest::default()).unwrap();
    connection.send(version, request).unwrap();
    connection.stop_sending().unwrap();
    node.resume().unwrap();
    connection.await_end().unwrap();
    // A request that was dispatched can take effect after its connection has ended.
    std::thread::sleep(Duration::from_millis(300));
}

#[test]
fn a_late_request_does_not_undo_what_its_client_has_done_since() {
    let alone = [("transaction.state.log.replication.factor", "1"), ("transaction.state.log.min.isr", "1")];
    let cluster = Cluster::start(1, &alone).unwrap();
    cluster.create_topic("t", 1, 1, &[]).unwrap();
    let address = cluster.nodes[0].kafka();

    let mut committer = Committer::open(&address, "t", PATIENCE).unwrap();
    committer.commit(20).unwrap();
    send_late(&cluster, Committer::VERSION, &committer.request(10));
    assert_eq!(committer.committed().unwrap(), 20);
    // This connection has paused too, but its client is still there.
    committer.commit(5).unwrap();
    assert_eq!(committer.committed().unwrap(), 5);

    let init = InitProducerIdRequest {
        transactional_id: Some("x".into()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    let next_epoch = || {
        eventually(PATIENCE, "a producer ID", || {
            let mut connection = Connection::open(&address, PATIENCE)?;
            let find = FindCoordinatorRequest { key: "x".into(), key_type: 1, ..Default::default() };
            connection.call(1, &find)?;
            let answer = connection.call(1, &init)?;
            Ok((answer.error_code == 0).then_some(answer.producer_epoch))
        })
        .unwrap()
    };
    let epoch = next_epoch();
    send_late(&cluster, 1, &init);
    assert_eq!(next_epoch(), epoch + 1, "the late request has fenced the producer");

    let delete =
        DeleteTopicsRequest { topic_names: vec!["t".into()], timeout_ms: 5_000, ..Default::default() };
    send_late(&cluster, 1, &delete);
    cluster.partition("t", 0).unwrap();
    assert!(cluster.logs().contains("ignoring a request that arrived after its client had given up"));
}
