//! Limits for clients of a real `ottla server`: for every API, the work grows only with the size of the request, and the node
//! answers repeated items once.

#![allow(clippy::unwrap_used, reason = "a step that fails is a failed test")]

use std::fmt::Write as _;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use ottla_proto::admin::{DescribeTopicsReply, DescribeTopicsRequest};
use ottla_tests::{Cluster, Connection, Items, Multiplied, RequestSchema, call_once, request_schemas};
use ottla_wire::compression::Codec;
use ottla_wire::encode::Records;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::produce_request::{PartitionData, TopicData};
use ottla_wire::messages::{MetadataRequest, ProduceRequest, metadata_request};
use ottla_wire::records::{BatchBuilder, BatchOptions};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Endpoint;
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

/// Items of the shorter of the two requests that are compared.
const ITEMS: usize = 6_000;
/// Twice the items are twice the work; more than this is another kind of growth.
const GROWTH_MAX: u32 = 3;
/// What a node does beside.
const NOISE: Duration = Duration::from_millis(150);
/// Partitions of the topic that is named often.
const PARTITIONS: u32 = 50;
/// Records of a large batch, and how many connections send such batches at the same time.
const LARGE_RECORDS: usize = 200_000;
const LARGE_SENDERS: usize = 24;
/// What an answer may have beside what it says of each item, and of each byte of the request.
const ANSWER_BYTES: usize = 64 * 1024;
const ANSWER_BYTES_OF_BYTE: usize = 64;

/// CPU time of a process so far.
fn cpu(process: u32) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap();
    let fields: Vec<&str> = stat.rsplit_once(") ").unwrap().1.split(' ').collect();
    let ticks: u64 = fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap();
    Duration::from_millis(ticks * 10)
}

struct Node {
    address: String,
    process: u32,
}

impl Node {
    /// Sends a request; gives the CPU time that it took and the length of its answer.
    fn ask(&self, frame: &[u8]) -> std::io::Result<(Duration, usize)> {
        let before = cpu(self.process);
        let mut stream = TcpStream::connect(&self.address)?;
        stream.set_read_timeout(Some(Duration::from_secs(120)))?;
        stream.write_all(frame)?;
        let mut length = [0; 4];
        stream.read_exact(&mut length)?;
        let length = usize::try_from(i32::from_be_bytes(length)).unwrap();
        std::io::copy(&mut stream.take(length as u64), &mut std::io::sink())?;
        Ok((cpu(self.process).saturating_sub(before), length))
    }

    /// What is wrong with how an API takes a list; empty: nothing.
    fn judge(&self, schema: &RequestSchema, request: &Multiplied<'_>) -> String {
        let frames =
            [1, 2].map(|times| schema.frame(&Multiplied { count: times * ITEMS, ..request.clone() }));
        let mut wrong = String::new();
        // The second time only if the first was odd: another process may have been in the way.
        for _ in 0..2 {
            wrong.clear();
            let [once, twice] = match frames.each_ref().map(|frame| self.ask(frame)) {
                [Ok(once), Ok(twice)] => [once, twice],
                failed => return format!("not answered: {failed:?}"),
            };
            if twice.0 > once.0 * GROWTH_MAX + NOISE {
                write!(wrong, "{:?} of CPU, with twice the items {:?}; ", once.0, twice.0).unwrap();
            }
            let most = ANSWER_BYTES + ANSWER_BYTES_OF_BYTE * frames[1].len();
            if twice.1 > most {
                write!(wrong, "{} bytes are answered by {}", frames[1].len(), twice.1).unwrap();
            }
            if wrong.is_empty() {
                break;
            }
        }
        wrong
    }
}

#[test]
fn work_and_answers_grow_with_the_request() {
    let mut cluster = Cluster::start(1, &[("auto.create.topics.enable", "false")]).unwrap();
    cluster.create_topic("t", PARTITIONS, 1, &[]).unwrap();
    let node = Node { address: cluster.nodes[0].kafka(), process: cluster.nodes[0].process_id().unwrap() };
    let topic = metadata_request::Topic { name: Some("t".into()), ..Default::default() };
    let request = MetadataRequest { topics: Some(vec![topic]), ..Default::default() };
    let metadata = call_once(&node.address, Duration::from_secs(20), 12, &request).unwrap();
    let topic_id = metadata.topics[0].topic_id.into_bytes();
    let (mut wrong, mut tried) = (Vec::new(), 0);
    for schema in request_schemas().unwrap() {
        for version in schema.versions() {
            for list in schema.lists(version) {
                for items in [Items::Different, Items::Same] {
                    let request = Multiplied { list: &list, count: 0, items, version, topic_id };
                    let found = node.judge(&schema, &request);
                    tried += 1;
                    if !found.is_empty() {
                        wrong.push(format!("{} {version}, {list}, {items:?}: {found}", schema.name()));
                    }
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{} of {tried}:\n{}", wrong.len(), wrong.join("\n"));
    assert!(cluster.nodes[0].is_running());
}

/// Memory of a process that is not shared or in files, in bytes.
fn resident(process: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() * 1024
}

fn get(address: &str, path: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(20)))?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n")?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    Ok(text)
}

/// Whether the other side has closed a connection.
fn is_closed(stream: &mut TcpStream) -> bool {
    stream.set_nonblocking(true).unwrap();
    match stream.read(&mut [0]) {
        Ok(count) => count == 0,
        Err(error) => error.kind() != std::io::ErrorKind::WouldBlock,
    }
}

/// Silent connections have a time, are counted over all ports, and leave files for logs and room for others.
#[test]
fn silent_connections_take_nothing_from_others() {
    let mut cluster = Cluster::prepare(1, &[]).unwrap();
    cluster.nodes[0].run_by(&["prlimit", "--nofile=500"]);
    cluster.nodes[0].start().unwrap();
    cluster.await_brokers(1).unwrap();
    let (kafka, grpc, http) = (cluster.nodes[0].kafka(), cluster.nodes[0].grpc(), cluster.nodes[0].http());
    for address in [&http, &grpc, &kafka] {
        let connect = |_| TcpStream::connect(address).unwrap();
        let mut held: Vec<TcpStream> = (0..600).map(connect).collect();
        assert!(get(&http, "/livez").unwrap().ends_with("ok\n"), "beside silent connections to {address}");
        let name = format!("t{}", address.rsplit_once(':').unwrap().1);
        cluster.create_topic(&name, 5, 1, &[]).unwrap();
        if address != &kafka {
            // Less than the 30 s that a connection gets once it has sent a byte.
            let what = format!("silent connections to {address} are closed");
            ottla_tests::eventually(Duration::from_secs(15), &what, || {
                Ok(held.iter_mut().all(is_closed).then_some(()))
            })
            .unwrap();
        }
    }
    assert!(cluster.nodes[0].is_running());
    assert!(get(&http, "/metrics").unwrap().contains("ottla_connections_sent_away_total"));
}

/// Who does not take answers is not given more of them, whatever it asks, and is closed in the end.
#[test]
fn answers_that_nobody_takes_are_bounded_for_all_connections_together() {
    let limits = [("ottla.network.memory.bytes", "16777216"), ("ottla.connections.stalled.max.ms", "2000")];
    let cluster = Cluster::start(1, &limits).unwrap();
    cluster.create_topic("many", 1_000, 1, &[]).unwrap();
    let process = cluster.nodes[0].process_id().unwrap();
    let before = resident(process);
    let schemas = request_schemas().unwrap();
    let metadata = schemas.iter().find(|schema| schema.name() == "Metadata").unwrap();
    // Without a list, all topics.
    let mut frame = metadata.frame(&Multiplied {
        list: "topics",
        count: 0,
        items: Items::Same,
        version: 0,
        topic_id: [0; 16],
    });
    assert_eq!(frame.len(), 22);
    frame = frame.repeat(1_000);
    let mut held = Vec::new();
    for _ in 0..20 {
        let mut stream = TcpStream::connect(cluster.nodes[0].kafka()).unwrap();
        stream.write_all(&frame).unwrap();
        held.push(stream);
    }
    let all = format!("ottla_connections_stalled_total {}\n", held.len());
    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        let grown = resident(process).saturating_sub(before) >> 20;
        assert!(grown < 200, "{grown} MiB for answers that nobody takes");
        // Others are served meanwhile, in time.
        let metrics = get(&cluster.nodes[0].http(), "/metrics").unwrap();
        if metrics.contains(&all) {
            break;
        }
        assert!(Instant::now() < deadline, "connections that take nothing stay");
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// A client can have many writes wait for followers. Their records are in the log by then.
#[test]
fn writes_that_wait_for_followers_keep_no_records_in_memory() {
    let patient = [("replica.lag.time.max.ms", "600000"), ("broker.session.timeout.ms", "600000")];
    let mut cluster = Cluster::start(3, &patient).unwrap();
    cluster.create_topic("waiting", 1, 3, &["max.message.bytes=4000000"]).unwrap();
    let leader = cluster.leader("waiting", 0).unwrap();
    let node = cluster.node(leader).unwrap();
    let (process, log) = (node.process_id().unwrap(), node.data_directory().join("waiting-0"));
    let mut connection = Connection::open(&node.kafka(), Duration::from_secs(60)).unwrap();
    let is_leading =
        || Ok((connection.produce("waiting", 0, -1, "first")?.error == ErrorCode::None).then_some(()));
    ottla_tests::eventually(Duration::from_secs(60), "the first write", is_leading).unwrap();
    cluster.node(leader % 3 + 1).unwrap().pause().unwrap();
    let (before, value) = (resident(process), "v".repeat(3_000_000));
    for _ in 0..100 {
        connection.send_produce("waiting", 0, -1, &value).unwrap();
    }
    let written =
        || Ok((std::fs::metadata(log.join(format!("{:020}.log", 0)))?.len() > 300_000_000).then_some(()));
    ottla_tests::eventually(Duration::from_secs(60), "all records are in the log", written).unwrap();
    let grown = resident(process).saturating_sub(before) >> 20;
    assert!(grown < 150, "{grown} MiB for writes that wait");
}

/// Unread answers are bounded on the gRPC port too, where one connection carries a thousand requests.
#[test]
fn unread_answers_on_the_grpc_port_count_too() {
    let limits = [("ottla.network.memory.bytes", "16777216"), ("ottla.connections.stalled.max.ms", "2000")];
    let cluster = Cluster::start(1, &limits).unwrap();
    cluster.create_topic("many", 5_000, 1, &[]).unwrap();
    let process = cluster.nodes[0].process_id().unwrap();
    let before = resident(process);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let endpoint = format!("http://{}", cluster.nodes[0].grpc());
    let refused = runtime.block_on(async {
        let mut calls = Vec::new();
        for _ in 0..5 {
            // Smaller than one answer. A busy node answers only a few calls, and they would all fit into the default window.
            let endpoint =
                Endpoint::from_shared(endpoint.clone()).unwrap().initial_stream_window_size(16_384);
            let channel = endpoint.connect().await.unwrap();
            for _ in 0..200 {
                let mut client = Grpc::new(channel.clone());
                calls.push(tokio::spawn(async move {
                    // The node may already have closed the connection.
                    client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
                    let request = Request::new(DescribeTopicsRequest { names: vec!["many".into()] });
                    let path = PathAndQuery::from_static("/ottla.admin.v1.Admin/DescribeTopics");
                    // As a stream, of which nothing is read.
                    let codec = ProstCodec::<_, DescribeTopicsReply>::default();
                    client.server_streaming(request, path, codec).await
                }));
            }
        }
        let mut answers = Vec::new();
        for call in calls {
            answers.push(call.await.unwrap());
        }
        let grown = resident(process).saturating_sub(before) >> 20;
        assert!(grown < 200, "{grown} MiB for answers that nobody reads");
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            let metrics = get(&cluster.nodes[0].http(), "/metrics").unwrap();
            let has = |line: &str| metrics.lines().any(|one| one == line);
            if has("ottla_network_memory_bytes 0") && !has("ottla_connections_stalled_total 0") {
                break;
            }
            assert!(Instant::now() < deadline, "connections that read nothing stay");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        answers.iter().filter(|answer| answer.is_err()).count()
    });
    assert!((100..1_000).contains(&refused), "{refused} of 1,000 were refused");
    // Who reads is served.
    cluster.ottla(&["topic", "describe", "many"]).unwrap().ok().unwrap();
}

/// Topics that are made by being asked for count as others do.
#[test]
fn topics_made_on_demand_are_held_to_the_quota() {
    let cluster = Cluster::start(1, &[]).unwrap();
    let quota = ["quota", "set", "controller_mutation_rate=1", "--user", "ANONYMOUS"];
    cluster.ottla(&quota).unwrap().ok().unwrap();
    let topic =
        |number| metadata_request::Topic { name: Some(format!("t{number}").into()), ..Default::default() };
    let request = MetadataRequest {
        topics: Some((0..300).map(topic).collect()),
        allow_auto_topic_creation: true,
        ..Default::default()
    };
    let answer = call_once(&cluster.nodes[0].kafka(), Duration::from_secs(60), 4, &request).unwrap();
    assert_eq!(answer.topics.len(), 300);
    assert!(answer.throttle_time_ms > 0);
    let listed = cluster.ottla(&["--output", "json", "topic", "list"]).unwrap().ok().unwrap().json().unwrap();
    let count = listed["topics"].as_array().unwrap().len();
    assert!((1..50).contains(&count), "{count} topics at a quota of one a second");
    // The gRPC port is no way around it: after the first topic at the latest, the user has nothing left.
    let create = |name| cluster.ottla(&["topic", "create", name, "--partitions", "100"]).unwrap();
    let [_, refused] = ["first", "second"].map(create);
    assert_ne!(refused.code, Some(0));
    assert!(refused.stderr.contains("controller_mutation_rate"), "{}", refused.stderr);
}

/// Records that take next to nothing compressed.
fn batch_of_empty_records(count: usize) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions { codec: Codec::Zstd, ..BatchOptions::default() });
    let now_ms = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap();
    for _ in 0..count {
        builder.add(now_ms, None, None, &[]).unwrap();
    }
    builder.finish().unwrap()
}

/// A few kilobytes can hold so many records that a node needs long to check them. Clients that send nothing of the kind do not wait.
#[test]
fn batches_that_grow_large_delay_only_their_client() {
    let cluster = Cluster::start(1, &[]).unwrap();
    cluster.create_topic("t", 2, 1, &[]).unwrap();
    let address = cluster.nodes[0].kafka();
    let large = batch_of_empty_records(LARGE_RECORDS);
    assert!(large.len() < 200_000);
    let (checked, stops) = (AtomicUsize::new(0), AtomicBool::new(false));
    let open = || Connection::open(&address, Duration::from_secs(120)).unwrap();
    let waits = std::thread::scope(|scope| {
        for _ in 0..LARGE_SENDERS {
            scope.spawn(|| {
                let mut connection = open();
                while !stops.load(Ordering::Relaxed) {
                    connection.send_batch("t", 0, 1, large.clone()).unwrap();
                    assert_eq!(connection.receive_produced().unwrap().error, ErrorCode::None);
                    checked.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        let mut waits = Vec::new();
        while waits.len() < 30 || checked.load(Ordering::Relaxed) < LARGE_SENDERS {
            let began = Instant::now();
            let produced = open().produce("t", 1, 1, "small").unwrap();
            waits.push(began.elapsed());
            assert_eq!(produced.error, ErrorCode::None);
            std::thread::sleep(Duration::from_millis(50));
        }
        stops.store(true, Ordering::Relaxed);
        waits.sort_unstable();
        waits
    });
    let median = waits[waits.len() / 2];
    assert!(
        median < Duration::from_millis(150),
        "half of the others wait for {median:?} or longer: {waits:?}"
    );
}

/// A topic's codec can turn a few hundred bytes into megabytes, and a request can have a batch for each of many partitions.
#[test]
fn one_request_cannot_write_far_more_than_its_quota() {
    let cluster = Cluster::start(1, &[]).unwrap();
    cluster
        .create_topic("plain", 40, 1, &["compression.type=uncompressed", "max.message.bytes=16000000"])
        .unwrap();
    cluster
        .ottla(&["quota", "set", "--user", "ANONYMOUS", "producer_byte_rate=1048576"])
        .unwrap()
        .ok()
        .unwrap();
    let mut builder = BatchBuilder::new(BatchOptions { codec: Codec::Zstd, ..BatchOptions::default() });
    builder.add(1, None, Some(&vec![0; 8_000_000]), &[]).unwrap();
    let batch = builder.finish().unwrap();
    let data = |index| PartitionData { index, records: Some(Records::Bytes(batch.clone())) };
    let topic =
        TopicData { name: "plain".into(), partition_data: (0..40).map(data).collect(), ..Default::default() };
    let request =
        ProduceRequest { acks: 1, timeout_ms: 30_000, topic_data: vec![topic], transactional_id: None };
    let response = call_once(&cluster.nodes[0].kafka(), Duration::from_secs(120), 9, &request).unwrap();
    let answers = &response.responses[0].partition_responses;
    let count = |error: ErrorCode| answers.iter().filter(|answer| answer.error_code == error.code()).count();
    let (written, refused) = (count(ErrorCode::None), count(ErrorCode::NotEnoughReplicas));
    assert!((1..20).contains(&written) && written + refused == 40, "{written} written, {refused} refused");
}

/// With `acks=0`, a refusal would lose the records.
#[test]
fn batches_without_acks_that_grow_too_much_wait() {
    let cluster = Cluster::start(1, &[("quota.window.num", "2")]).unwrap();
    cluster.create_topic("plain", 8, 1, &["compression.type=uncompressed"]).unwrap();
    let quota = ["quota", "set", "--user", "ANONYMOUS", "producer_byte_rate=1048576"];
    cluster.ottla(&quota).unwrap().ok().unwrap();
    let mut builder = BatchBuilder::new(BatchOptions { codec: Codec::Zstd, ..BatchOptions::default() });
    builder.add(1, None, Some(&vec![0; 1_000_000]), &[]).unwrap();
    let batch = builder.finish().unwrap();
    let data = |index| PartitionData { index, records: Some(Records::Bytes(batch.clone())) };
    let topic =
        TopicData { name: "plain".into(), partition_data: (0..8).map(data).collect(), ..Default::default() };
    let request =
        ProduceRequest { acks: 0, timeout_ms: 30_000, topic_data: vec![topic], transactional_id: None };
    let mut connection = Connection::open(&cluster.nodes[0].kafka(), Duration::from_secs(120)).unwrap();
    let began = Instant::now();
    connection.send(9, &request).unwrap();
    // The broker handles the next request only after the last batch, and after the client's pause.
    let next = connection.produce("plain", 7, 1, "next").unwrap();
    assert_eq!((next.error, next.base_offset), (ErrorCode::None, 1));
    assert!(began.elapsed() > Duration::from_secs(2));
}

/// The limits for clients are tested one by one in `ottla-admin`. This shows that a stranger's connections are subject to them.
#[test]
fn a_stranger_gets_few_connections_to_the_grpc_port() {
    let rules = [("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")];
    let mut cluster = Cluster::prepare(1, &rules).unwrap();
    cluster.nodes[0].start().unwrap();
    let node = &cluster.nodes[0];
    let is_ready = || Ok(node.log().contains("ready node=").then_some(()));
    ottla_tests::eventually(Duration::from_secs(30), "the node is ready", is_ready).unwrap();
    let open = |_| {
        let mut connection = TcpStream::connect(node.grpc()).unwrap();
        connection.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").unwrap();
        connection.read_exact(&mut [0; 9]).is_ok().then_some(connection)
    };
    let served: Vec<_> = (0..100).filter_map(open).collect();
    assert_eq!(served.len(), 64);
}
