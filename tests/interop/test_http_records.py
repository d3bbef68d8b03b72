"""Records over HTTP on three nodes that require a login. Kafka clients look from the other side."""
import base64
import concurrent.futures
import http.client
import itertools
import json
import socket
import subprocess
import threading
import time
import uuid

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AclBinding, AclOperation, AclPermissionType, NewTopic, ResourcePatternType, ResourceType

import servers
from conftest import _await_cluster, _cluster

USERS = ["admin", "alice", "bob", "slow"]
INSTANCES_PER_USER = 3
# Longer than a test takes between two calls for an instance on a busy machine. One test waits for it to pass.
IDLE_SECONDS = 8


@pytest.fixture(scope="module")
def cluster(pytestconfig):
    """Kafka clients and the nodes use a listener without a login. The second listener brings the users."""
    if pytestconfig.getoption("--product") == "kafka":
        pytest.skip("Apache Kafka has no REST API")
    passwords = " ".join(f'user_{user}="{user}-secret"' for user in USERS)
    nodes = _cluster(pytestconfig, 3, **{
        "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,USERS:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.users.plain.sasl.jaas.config": f"org.apache.kafka.common.security.plain.PlainLoginModule required {passwords};",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS;User:admin;User:slow",
        "group.consumer.heartbeat.interval.ms": 500,
        "group.consumer.min.heartbeat.interval.ms": 500,
        "quota.window.num": 2,
        "ottla.rest.consumers.max": 4 * INSTANCES_PER_USER,
        "ottla.rest.consumer.timeout.ms": 1000 * IDLE_SECONDS,
    })
    write, ports = nodes._write, servers.free_ports(3)

    def write_with_users(node):
        both = f"PLAINTEXT://127.0.0.1:{nodes.kafka[node]},USERS://127.0.0.1:{ports[node]}"
        nodes.properties |= {"listeners": f"{both},CONTROLLER://127.0.0.1:{nodes.control[node]}", "advertised.listeners": both}
        write(node)

    nodes._write = write_with_users
    with nodes:
        _await_cluster(nodes)
        yield nodes


class Http:
    """A user at one node."""

    def __init__(self, cluster, user="admin", node=1, format="json"):
        self.port = cluster.rest[node - 1]
        media_type = f"application/vnd.kafka.{format}.v2+json"
        login = base64.b64encode(f"{user}:{user}-secret".encode()).decode()
        self.format, self.headers = format, {"Authorization": f"Basic {login}", "Content-Type": media_type, "Accept": media_type}

    def call(self, method, path, body=None):
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        connection.request(method, path, None if body is None else json.dumps(body), self.headers)
        response = connection.getresponse()
        answer = json.loads(response.read() or "null")
        connection.close()
        return response.status, answer

    def ok(self, method, path, body=None):
        status, answer = self.call(method, path, body)
        assert status < 300, answer
        return answer

    def code(self, method, path, body=None):
        status, answer = self.call(method, path, body)
        return status if status < 300 else answer["error_code"]

    def produce(self, topic, values, partitions=1, **more):
        records = [{"value": value, "partition": place % partitions} for place, value in enumerate(values)]
        return self.ok("POST", f"/topics/{topic}", {"records": records, **more})["offsets"]

    def consumer(self, group, settings=None, **subscription):
        """Creates an instance and returns its path."""
        made = self.ok("POST", f"/consumers/{group}", {"format": self.format, "auto.offset.reset": "earliest", **(settings or {})})
        path = made["base_uri"].removeprefix(f"http://127.0.0.1:{self.port}")
        if subscription:
            self.ok("POST", f"{path}/subscription", subscription)
        return path

    def poll(self, path, query="timeout=100"):
        return [record["value"] for record in self.ok("GET", f"{path}/records?{query}")]

    def read(self, path, count):
        values = []
        eventually(lambda: values.extend(self.poll(path)) or len(values) >= count)
        return values


def eventually(condition):
    deadline = time.monotonic() + 60
    while not (result := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.02)
    return result


def committed(cluster, group, topic):
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group})
    offset = consumer.committed([TopicPartition(topic, 0)], 30)[0].offset
    consumer.close()
    return offset


def allow(cluster, user, operation, resource, name):
    admin = cluster.admin()
    binding = AclBinding(resource, name, ResourcePatternType.LITERAL, f"User:{user}", "*", operation, AclPermissionType.ALLOW)
    admin.create_acls([binding])[binding].result(30)


def test_acls_apply_and_instances_are_private_and_limited(cluster):
    topic, alice, bob = cluster.topic(), Http(cluster, "alice"), Http(cluster, "bob")
    one = {"records": [{"value": 1}]}
    assert Http(cluster, "nobody").code("GET", "/topics") == 40101
    assert alice.ok("GET", "/topics") == []
    assert alice.code("GET", f"/topics/{topic}") == alice.code("GET", "/topics/absent") == 40301
    assert alice.code("POST", f"/topics/{topic}", one) == alice.code("POST", "/consumers/hers") == 40301

    allow(cluster, "alice", AclOperation.READ, ResourceType.GROUP, "hers")
    allow(cluster, "bob", AclOperation.READ, ResourceType.GROUP, "hers")
    allow(cluster, "alice", AclOperation.WRITE, ResourceType.TOPIC, topic)
    eventually(lambda: alice.code("POST", f"/topics/{topic}", one) == 200)
    assert alice.ok("GET", "/topics") == [topic]
    assert alice.ok("GET", f"/topics/{topic}")["configs"] == {}
    assert alice.code("GET", f"/topics/{topic}/partitions/0/records") == 40301
    cluster_id = alice.ok("GET", "/v3/clusters")["data"][0]["cluster_id"]
    assert alice.code("DELETE", f"/v3/clusters/{cluster_id}/topics/{topic}") == 40301

    path, *_ = [alice.consumer("hers") for _ in range(INSTANCES_PER_USER)]
    assert (alice.code("POST", "/consumers/hers"), bob.code("POST", "/consumers/hers")) == (429, 200)
    assert alice.code("POST", f"{path}/subscription", {"topics": [topic]}) == 40301
    assert (bob.code("DELETE", path), alice.code("DELETE", path)) == (40403, 204)


def test_a_refused_record_fails_alone_and_requests_are_limited(cluster):
    topic, client = cluster.topic(**{"max.message.bytes": 1000}), Http(cluster)
    offsets = client.produce(topic, ["a" * 600, "b" * 2000, "c" * 600])
    assert [(one["offset"], one["error_code"]) for one in offsets] == [(0, None), (None, 50002), (1, None)]
    assert client.code("POST", f"/topics/{topic}", {"records": [{"value": "x" * (8 << 20)}]}) == 413
    assert client.code("POST", f"/topics/{topic}", {"records": [{}] * 10_001}) == 422
    assert client.poll(f"/topics/{topic}/partitions/0", "offset=1") == ["c" * 600]
    assert client.code("GET", f"/topics/{topic}/partitions/0/records?offset=99") == 40002


@pytest.mark.parametrize("format, schema", [
    pytest.param("avro", '{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "int"}]}', id="avro"),
    pytest.param("jsonschema", '{"type": "object", "properties": {"id": {"type": "integer"}}}', id="jsonschema"),
    pytest.param("protobuf", 'syntax = "proto3"; message Order { int32 id = 1; }', id="protobuf"),
])
def test_a_schema_from_one_node_works_on_the_others(cluster, format, schema):
    topic = cluster.topic()
    first, second, third = (Http(cluster, node=node, format=format) for node in (1, 2, 3))
    first.produce(topic, [{"id": 1}], value_schema=schema)
    assert first.code("POST", f"/topics/{topic}", {"records": [{"value": {"id": "x"}}], "value_schema": schema}) == 42203
    cluster_id = second.ok("GET", "/v3/clusters")["data"][0]["cluster_id"]
    answer = second.ok("POST", f"/v3/clusters/{cluster_id}/topics/{topic}/records", {"value": {"data": {"id": 2}}})
    assert (answer["value"]["type"], answer["value"]["schema_version"]) == (format.upper(), 1)
    assert [third.poll(f"/topics/{topic}/partitions/0", f"offset={offset}&max_bytes=1") for offset in (0, 1)] == [[{"id": 1}], [{"id": 2}]]


def test_a_stream_answers_while_it_is_open(cluster):
    topic, client = cluster.topic(), Http(cluster)
    cluster_id = client.ok("GET", "/v3/clusters")["data"][0]["cluster_id"]
    with socket.create_connection(("127.0.0.1", client.port), 30) as connection:
        connection.sendall(
            f"POST /v3/clusters/{cluster_id}/topics/{topic}/records HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n"
            f"Content-Type: application/json\r\nAuthorization: {client.headers['Authorization']}\r\n\r\n".encode()
        )
        response, good = http.client.HTTPResponse(connection), b'{"value": {"type": "JSON", "data": 1}}'
        for text, expected in [(good, (200, 0)), (b'{"partition_id": 9}', (40402, None)), (good, (200, 1)), (b"{]}", (400, None))]:
            connection.sendall(b"%x\r\n%s\r\n" % (len(text), text))
            response.begin()
            answer = json.loads(response.readline())
            assert (answer["error_code"], answer.get("offset")) == expected
        assert response.read() == b""


def test_parallel_requests_do_not_get_around_a_quota(cluster):
    command = [cluster.binary, "quota", "set", "--user", "slow", "producer_byte_rate=100000"]
    subprocess.run([*command, "--server", f"127.0.0.1:{cluster.control[0]}"], check=True, capture_output=True)
    # Every node that knows this topic knows the quota too.
    topic, client = cluster.topic(), Http(cluster, "slow")
    began = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(20) as pool:
        answers = list(pool.map(lambda _: client.produce(topic, ["x" * 20_000]), range(20)))
    assert sorted(answer[0]["offset"] for answer in answers) == list(range(20))
    assert time.monotonic() - began > 1.5


def test_auto_commit_leaves_the_last_records_of_a_vanished_client_to_the_next(cluster):
    topic, client = cluster.topic(), Http(cluster)
    client.produce(topic, range(5))
    vanished = client.consumer(topic, topics=[topic])
    assert [eventually(lambda: client.poll(vanished, "max_bytes=1")) for _ in range(2)] == [[0], [1]]
    eventually(lambda: committed(cluster, topic, topic) == 1)
    # The group is asked, because a call for the instance would keep it alive.
    admin = cluster.admin()
    eventually(lambda: not admin.describe_consumer_groups([topic])[topic].result(30).members)
    assert client.code("GET", f"{vanished}/subscription") == 40403
    path = client.consumer(topic, topics=[topic])
    assert client.read(path, 4) == [1, 2, 3, 4]
    client.ok("DELETE", path)
    assert committed(cluster, topic, topic) == 5


def test_a_seek_does_not_count_for_a_later_topic_of_the_same_name(cluster):
    topic, client, admin = cluster.topic(), Http(cluster), cluster.admin()
    client.produce(topic, range(5))
    path, partition = client.consumer(topic), {"topic": topic, "partition": 0}
    client.ok("POST", f"{path}/assignments", {"partitions": [partition]})
    client.ok("POST", f"{path}/positions", {"offsets": [{**partition, "offset": 3}]})
    admin.delete_topics([topic])[topic].result(30)
    eventually(lambda: client.code("GET", f"/topics/{topic}") == 40401)
    admin.create_topics([NewTopic(topic, 1, 3)])[topic].result(30)
    eventually(lambda: client.code("GET", f"/topics/{topic}") == 200)
    client.produce(topic, range(10, 15))
    assert eventually(lambda: client.poll(path))[0] == 10
    client.ok("DELETE", path)


def test_a_pattern_finds_a_new_topic_and_aborted_records_are_skipped(cluster):
    prefix, client = uuid.uuid4().hex, Http(cluster)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": prefix})
    path = client.consumer(prefix, {"isolation.level": "read_committed"}, topic_pattern=f"{prefix}-.*")
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        reading = pool.submit(client.read, path, 1)
        topic = cluster.topic(prefix)
        producer.init_transactions(30)
        for value, end in [(b"1", producer.abort_transaction), (b"2", producer.commit_transaction)]:
            producer.begin_transaction()
            producer.produce(topic, value)
            producer.flush(30)
            end(30)
        assert reading.result() == [2]
    client.ok("DELETE", path)


def share_a_group(cluster, node, settings):
    topic, client = cluster.topic(partitions=4), Http(cluster, node=node)
    path = client.consumer(topic, topics=[topic])
    eventually(lambda: client.ok("GET", f"{path}/assignments")["partitions"])
    other = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": topic, "auto.offset.reset": "earliest", **settings})
    other.subscribe([topic])
    ours, theirs = [], []

    def poll_both():
        ours.extend(client.poll(path))
        theirs.extend(int(message.value()) for message in other.consume(100, 0.05))

    eventually(lambda: poll_both() or len(other.assignment()) == len(client.ok("GET", f"{path}/assignments")["partitions"]) == 2)
    client.produce(topic, range(40), partitions=4)
    eventually(lambda: poll_both() or len(ours + theirs) >= 40)
    assert len(ours) == 20 and sorted(ours + theirs) == list(range(40))
    other.close()
    client.produce(topic, range(40, 44), partitions=4)
    assert sorted(client.read(path, 4)) == [40, 41, 42, 43]
    client.ok("DELETE", path)


def test_groups_of_each_kind_are_shared_with_a_kafka_client(cluster):
    kinds = [{"partition.assignment.strategy": name, "heartbeat.interval.ms": 300} for name in ("range", "cooperative-sticky")]
    with concurrent.futures.ThreadPoolExecutor(3) as pool:
        list(pool.map(share_a_group, [cluster] * 3, (1, 2, 3), [*kinds, {"group.protocol": "consumer"}]))


def test_no_record_is_lost_or_doubled_when_a_leader_is_killed(cluster):
    topic = cluster.topic(partitions=3)
    leader = cluster.leader(topic)
    client, numbers, written, read, stop = Http(cluster, node=leader % 3 + 1), itertools.count(), [], [], threading.Event()
    path = client.consumer(topic, topics=[topic])

    def write():
        while not stop.is_set():
            values = [next(numbers) for _ in range(3)]
            assert [one["error"] for one in client.produce(topic, values, partitions=3)] == [None] * 3
            written.extend(values)

    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        writers = [pool.submit(write) for _ in range(4)]
        try:
            read += client.read(path, 60)
            cluster.kill(leader)
            read += client.read(path, len(written) - len(read) + 60)
        finally:
            stop.set()
        for writer in writers:
            writer.result()
    read += client.read(path, len(written) - len(read))
    assert sorted(read) == sorted(written)
    assert sum(client.ok("GET", f"/topics/{topic}/partitions/{index}/offsets")["end_offset"] for index in range(3)) == len(written)
    cluster.restart(leader)
