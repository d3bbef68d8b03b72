"""The schema registry in a cluster whose nodes fail, and topics that require schemas. Apache Kafka has no registry, so these tests always
run Ottla."""
import json
import signal
import socket
import struct
import subprocess
import time
import urllib.request
import uuid

import pytest
from confluent_kafka import ElectionType, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import NewTopic
from kafka.record import MemoryRecordsBuilder

import servers
from conftest import Nodes, _await_cluster
from programs import eventually
from registries import Registry, kill_the_leader, leader_of_schemas, record

SHORT_LEASES = {"broker.session.timeout.ms": 3000, "broker.heartbeat.interval.ms": 500}


@pytest.fixture
def cluster(pytestconfig):
    with Nodes("ottla", 3, pytestconfig.getoption("--ottla"), **SHORT_LEASES) as cluster:
        _await_cluster(cluster)
        cluster.nodes = [Registry(port).wait() for port in cluster.registry]
        yield cluster


def create(cluster, topic, replicas, **config):
    admin = cluster.admin()
    admin.create_topics([NewTopic(topic, 1, replica_assignment=[replicas], config=config)])[topic].result(30)
    cluster.await_isr(topic, len(replicas))


def send(cluster, topic, *records, **config):
    """The error code of each record, all in one batch; 0 if it was written."""
    producer, codes = Producer({"bootstrap.servers": cluster.bootstrap, "linger.ms": 1000, **config}), []
    producer.list_topics(topic, 10)
    for fields in records:
        producer.produce(topic, on_delivery=lambda error, _: codes.append(error.code() if error else 0), **fields)
    assert producer.flush(30) == 0
    return codes


def text(value):
    return struct.pack(">h", len(value)) + value


def call(port, api_key, version, body):
    """The bytes of the response; none if the node closes the connection."""
    frame = struct.pack(">hhi", api_key, version, 1) + text(b"test") + body
    with socket.create_connection(("127.0.0.1", port), 30) as connection, connection.makefile("rb") as response:
        connection.sendall(struct.pack(">i", len(frame)) + frame)
        return response.read(int.from_bytes(response.read(4), "big"))


def produce_response(port, topic, values):
    """librdkafka does not pass on which record a response names."""
    builder = MemoryRecordsBuilder(2, 0, 1 << 20)
    for value in values:
        builder.append(None, None, value)
    builder.close()
    partitions = struct.pack(">iii", 1, 0, builder.size_in_bytes()) + builder.buffer()
    return call(port, 0, 8, struct.pack(">hhii", -1, 1, 30_000, 1) + text(topic.encode()) + partitions)


def marked(id, rest=b"payload"):
    return struct.pack(">bi", 0, id) + rest


def test_every_node_answers_with_what_any_node_has_written(cluster):
    assert cluster.nodes[0].call("DELETE", "/subjects/none")[0] == 404
    assert "_schemas" not in cluster.admin().list_topics(timeout=10).topics
    for version in range(1, 31):
        id = cluster.nodes[version % 3].register("orders", record("Order", version))
        assert [node.ok("GET", "/subjects/orders/versions/latest")["id"] for node in cluster.nodes] == [id] * 3
    cluster.nodes[0].ok("DELETE", "/subjects/orders")
    assert cluster.nodes[1].ok("POST", "/subjects/orders/versions", record("Order", 30))["version"] == 31


def test_no_id_is_lost_or_given_twice_when_the_leader_is_killed(cluster):
    count, _ = kill_the_leader(cluster, "killed")
    assert count >= 400


def test_a_leader_that_was_suspended_does_not_use_its_old_state(cluster):
    assert cluster.nodes[0].register("a", record("A")) == 1
    old = leader_of_schemas(cluster)
    cluster.processes[old].send_signal(signal.SIGSTOP)
    deadline = time.monotonic() + 60
    while (answer := cluster.nodes[old - 1].call("POST", "/subjects/b/versions", record("B")))[0] != 200:
        assert answer[0] >= 500 and time.monotonic() < deadline, answer
    cluster.processes[old].send_signal(signal.SIGCONT)
    assert (answer[1]["id"], cluster.nodes[old].register("c", record("C"))) == (2, 3)


def test_without_a_leader_known_schemas_work_and_nothing_is_called_missing(cluster):
    create(cluster, "_schemas", [1], **{"cleanup.policy": "compact"})
    create(cluster, "t", [2], **{"confluent.value.schema.validation": "true"})
    node = cluster.nodes[1]
    id = node.register("t-value", record("A"))
    cluster.kill(1)
    assert node.register("t-value", record("A")) == node.ok("GET", "/subjects/t-value/versions/latest")["id"] == id
    assert send(cluster, "t", {"value": marked(id)}) == [0]
    assert send(cluster, "t", {"value": marked(id + 1)}, retries=0) == [KafkaError.NOT_ENOUGH_REPLICAS]
    assert node.call("GET", f"/schemas/ids/{id + 1}")[0] == 503


def test_all_nodes_agree_after_an_unclean_election(cluster):
    create(cluster, "_schemas", [1, 2], **{"cleanup.policy": "compact", "min.insync.replicas": "1"})
    cluster.nodes[2].register("kept", record("A"))
    cluster.end(1, signal.SIGTERM)
    cluster.nodes[2].register("lost", record("B"))
    cluster.kill(1)
    cluster.processes[1] = cluster._process(1)
    deadline, admin = time.monotonic() + 60, cluster.admin()
    while leader_of_schemas(cluster) != 1:
        assert time.monotonic() < deadline
        admin.elect_leaders(ElectionType.UNCLEAN, [TopicPartition("_schemas", 0)]).exception(30)
    cluster.nodes[1].wait().register("new", record("C"))
    # A node that has long been without a leader answers with what it has, until it has found the next one.
    metrics = f"http://127.0.0.1:{cluster.http[2]}/metrics"
    eventually(60, "node 3 follows again", lambda: b"\nottla_registry_behind 0\n" in urllib.request.urlopen(metrics, timeout=30).read())
    assert [node.ok("GET", "/subjects") for node in cluster.nodes[1:]] == [["kept", "new"]] * 2


def test_a_topic_that_would_lose_schemas_is_refused_and_a_deleted_one_is_forgotten(cluster):
    create(cluster, "_schemas", [1])
    key, value = {"keytype": "SCHEMA", "subject": "old", "version": 1, "magic": 1}, {"id": 5, **record("A")}
    assert send(cluster, "_schemas", {"key": "?", "value": "?"}, {"key": json.dumps(key), "value": json.dumps(value)}) == [0, 0]
    node, admin = cluster.nodes[1], cluster.admin()
    assert node.ok("GET", "/subjects") == ["old"]
    assert "cleanup.policy" in node.call("POST", "/subjects/new/versions", record("B"))[1]["message"]
    admin.delete_topics(["_schemas"])["_schemas"].result(30)
    deadline = time.monotonic() + 30
    while node.ok("GET", "/subjects"):
        assert time.monotonic() < deadline
    node.register("new", record("B"))
    assert [node.ok("GET", "/subjects") for node in cluster.nodes] == [["new"]] * 3


@pytest.mark.parametrize("codec", ["none", "zstd"])
def test_a_topic_takes_only_records_with_a_schema_of_its_subject(cluster, codec):
    create(cluster, "t", [3], **{"confluent.value.schema.validation": "true", "redpanda.key.schema.id.validation": "true"})
    node, config = cluster.nodes[0], {"compression.type": codec}
    key, value = node.register("t-key", record("K")), node.register("t-value", record("V"))
    guid = b"\1" + uuid.UUID(node.ok("GET", f"/schemas/ids/{value}")["guid"]).bytes
    good = [
        {"key": marked(key), "value": marked(value, b"x" * 101)},
        {"key": marked(key)},
        {"value": b"bare", "headers": [("other", b"x"), ("__value_schema_id", guid)]},
    ]
    assert send(cluster, "t", *good * 1000, **config) == [0] * 3000
    for bad in [
        {"value": b""},
        {"value": guid},
        {"value": b"bare", "headers": [("__value_schema_id", guid), ("__value_schema_id", None)]},
        {"value": marked(value)[:4]},
        {"value": marked(key)},
        {"key": marked(99)},
        {"value": marked(value), "headers": [("__value_schema_id", marked(key))]},
    ]:
        assert send(cluster, "t", good[0], bad, **config) == [KafkaError.INVALID_RECORD] * 2, bad
    answer = produce_response(cluster.kafka[2], "t", [marked(value), marked(99)])
    message = b"the value has the schema id 99, which is not registered under the subject 't-value'"
    assert struct.pack(">ii", 1, 1) + text(message) in answer, "one record error, for the second record"


def test_a_subject_can_be_named_after_the_record(cluster):
    node, on = cluster.nodes[0], {"confluent.value.schema.validation": "true"}
    two_messages = {"schemaType": "PROTOBUF", "schema": 'syntax = "proto3"; package p; message A {} message B {}'}
    avro, protobuf = node.register("Order", record("Order")), node.register("both-p.B", two_messages)
    values = [marked(avro), marked(protobuf, b"\0"), marked(protobuf, b"\2\2")]
    for topic, strategy, valid in [("record", "RecordNameStrategy", 0), ("both", "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy", 2)]:
        create(cluster, topic, [2], **on, **{"confluent.value.subject.name.strategy": strategy})
        for index, value in enumerate(values):
            assert send(cluster, topic, {"value": value}) == [0 if index == valid else KafkaError.INVALID_RECORD]


def test_changes_count_towards_the_quota_for_producing(cluster):
    quota = ["quota", "set", "producer_byte_rate=100", "--user", "ANONYMOUS"]
    subprocess.run([cluster.binary, "--server", f"127.0.0.1:{cluster.control[0]}", *quota], check=True)
    node = cluster.nodes[0]
    id = node.register("a", record("A", 1000))
    assert node.call("POST", "/subjects/b/versions", record("B"))[0] == 429
    assert node.register("a", record("A", 1000)) == id


def test_the_console_does_not_expand_defaults_without_limit(cluster):
    create(cluster, "t", [1])
    item = {"type": "record", "name": "R", "fields": [{"name": "f", "type": "string", "default": "x" * 300_000}]}
    cluster.nodes[0].register("t-value", {"schema": json.dumps({"type": "array", "items": item})})
    console = Registry(cluster.http[0]).connection
    console.request("POST", "/api/v1/topics/t/messages", json.dumps({"value": {"json": json.dumps([{}] * 50)}}), {"x-ottla-console": "1"})
    assert console.getresponse().status == 400, "it is refused before it becomes a batch, which would give 413"


def is_relayed(port, api_key, body):
    """Whether a node answers a request in the name of User:admin, or closes the connection."""
    relay = text(b"User:admin") + text(b"127.0.0.1") + struct.pack(">hhi", api_key, 0, len(body)) + body
    return call(port, 31000, 0, relay) != b""


def test_only_brokers_can_speak_in_the_name_of_a_client(pytestconfig):
    metadata, alter_client_quotas = (3, bytes(4)), (49, bytes(5))
    cluster, (outside,) = Nodes("ottla", 1, pytestconfig.getoption("--ottla"), "rules"), servers.free_ports(1)
    listeners = f"PLAINTEXT://127.0.0.1:{cluster.kafka[0]},OUTSIDE://127.0.0.1:{outside}"
    cluster.properties |= {
        "listeners": f"{listeners},CONTROLLER://127.0.0.1:{cluster.control[0]}",
        "advertised.listeners": listeners,
        "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,OUTSIDE:PLAINTEXT",
    }
    with cluster:
        assert is_relayed(cluster.kafka[0], *metadata)
        assert call(cluster.kafka[0], 49, 0, bytes(5)) != b"", "the request is valid when a client sends it itself"
        assert not is_relayed(cluster.kafka[0], *alter_client_quotas)
        assert not is_relayed(outside, *metadata)
    without_rights = {"allow.everyone.if.no.acl.found": "false", "super.users": "User:admin"}
    with Nodes("ottla", 1, pytestconfig.getoption("--ottla"), "rules", **without_rights) as cluster:
        assert not is_relayed(cluster.kafka[0], *metadata)
