"""Whole clusters of Apache Kafka, taken over in place by `ottla server --adopt`. Each cluster is filled once; the tests use copies."""
import contextlib
import json
import random
import re
import shutil
import signal
import threading
import time
import types

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, ConsumerGroupTopicPartitions, KafkaError, KafkaException, Producer, TopicCollection, TopicPartition
from confluent_kafka.admin import NewTopic, OffsetSpec

import test_connect
import test_share_groups
import test_streams
from clients import java, librdkafka
from moving import Moving, copy
from programs import eventually
from records import bulk
from test_adopt import known, transact, values

pytestmark = [pytest.mark.long, pytest.mark.ottla_only, pytest.mark.timeout(1400)]

# Version, brokers, separate controllers.
SHAPES = {
    "combined": ("4.4.0", 3, 0),
    "separate": ("4.4.0", 3, 3),
    "old_separate": ("3.9.1", 2, 1),
    "old_alone": ("3.9.1", 1, 0),
}
MOMENTS = 10
LINES = test_streams.lines(400, 7)
WAIT_SECONDS_MAX = 300


def tool(cluster, name, *arguments):
    return java.tool(name, "--bootstrap-server", cluster.bootstrap, *arguments)


def tokens(cluster, *arguments):
    """kafka-delegation-tokens as alice, who signs in with her password."""
    file = cluster.directory / "alice.properties"
    file.write_text(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n"
        'sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="alice" password="secret";\n'
    )
    return java.tool("DelegationTokenCommand", "--bootstrap-server", f"127.0.0.1:{cluster.sasl[0]}", "--command-config", file, *arguments)


def records(cluster, partitions, isolation):
    """Everything that a consumer gets, by partition."""
    settings = {"group.id": "unused", "isolation.level": isolation, "enable.partition.eof": True, "enable.auto.commit": False}
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "check.crcs": True, "log_level": 0, **settings})
    consumer.assign([TopicPartition(*partition, OFFSET_BEGINNING) for partition in partitions])
    found, unfinished = {partition: [] for partition in partitions}, set(partitions)
    while unfinished:
        message = consumer.poll(60)
        assert message is not None, f"nothing more comes from {unfinished}"
        partition = (message.topic(), message.partition())
        if message.error():
            assert message.error().name() == "_PARTITION_EOF", message.error()
            unfinished.discard(partition)
        else:
            found[partition].append((message.key(), message.value(), message.offset(), message.timestamp(), message.headers()))
    consumer.close()
    return found


def answers(cluster, left_out=()):
    """Everything that a client can ask, apart from who leads and which software answers."""
    admin = cluster.admin()
    seen = admin.list_topics(timeout=30)
    told = {"cluster": seen.cluster_id, "brokers": {number: broker.port for number, broker in seen.brokers.items()}}
    told["settings"], told["rules"], told["users"] = known(cluster)
    for name, future in admin.describe_topics(TopicCollection(list(seen.topics))).items():
        topic = future.result(30)
        replicas = [([node.id for node in one.replicas], sorted(node.id for node in one.isr)) for one in topic.partitions]
        told[f"topic {name}"] = (str(topic.topic_id), topic.is_internal, replicas)
    names = [name for name in seen.topics if not name.startswith("__") and name not in left_out]
    partitions = [(name, number) for name in names for number in seen.topics[name].partitions]
    for isolation in ("read_committed", "read_uncommitted"):
        for (name, number), found in records(cluster, partitions, isolation).items():
            # compaction may run at any time
            is_compacted = "compact" in told["settings"][name].get("cleanup.policy", "")
            told[f"{isolation} {name}-{number}"] = {record[0]: record for record in found} if is_compacted else found
    for which in ("earliest", "latest"):
        asked = {TopicPartition(*partition): getattr(OffsetSpec, which)() for partition in partitions}
        told[which] = {(one.topic, one.partition): future.result(30).offset for one, future in admin.list_offsets(asked).items()}
    groups = [line.split() for line in tool(cluster, "GroupsCommand", "--list").splitlines()[1:] if line.strip()]
    told["groups"] = sorted(groups)
    for group, kind, *_ in groups:
        if kind == "Share":
            told[f"group {group}"] = test_share_groups.places(cluster, group)
            continue
        (future,) = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)]).values()
        told[f"group {group}"] = {(one.topic, one.partition): one.offset for one in future.result(30).topic_partitions}
    for kind in ("users", "clients"):
        told[f"quotas of {kind}"] = words(tool(cluster, "ConfigCommand", "--describe", "--entity-type", kind))
    for entity in (["--entity-default"], ["--entity-name", 1]):
        described = tool(cluster, "ConfigCommand", "--describe", "--entity-type", "brokers", *entity)
        told[f"settings of brokers {entity}"] = sorted(re.findall(r"^\s+(\S+=\S*) sensitive", described, re.MULTILINE))
    told["tokens"] = words(tokens(cluster, "--describe"))
    levels = re.findall(r"Feature: (\S+).*FinalizedVersionLevel: (\S+)", tool(cluster, "FeatureCommand", "describe"))
    told["features"] = {name: level for name, level in levels if level != "0" and name not in ("metadata.version", "kraft.version")}
    # without the column of the coordinator
    listed = [line.split() for line in tool(cluster, "TransactionsCommand", "list").splitlines()[1:] if line.strip()]
    told["transactions"] = sorted((name, producer, state) for name, _, producer, state in listed)
    directories = json.loads(tool(cluster, "LogDirsCommand", "--describe").splitlines()[-1])["brokers"]
    told["directories"] = {
        one["logDir"]: sorted(replica["partition"] for replica in one["partitions"]) for broker in directories for one in broker["logDirs"]
    }
    return told


def words(text):
    return sorted(re.findall(r"[^\s,]+", text))


def assert_same(cluster, before, left_out=()):
    """Right after a start, a coordinator may still be loading, and a high watermark may be a moment behind."""

    def check():
        try:
            after = answers(cluster, left_out)
        except KafkaException as error:
            # The admin client does not ask again if a partition has just got a new leader.
            assert error.args[0].code() not in (KafkaError.FENCED_LEADER_EPOCH, KafkaError.NOT_LEADER_FOR_PARTITION), error
            raise
        different = {name: (before.get(name), after.get(name)) for name in before | after if before.get(name) != after.get(name)}
        assert not different, str(different)[:4000]
        return True

    eventually(60, "the same answers as from Kafka", check)


def fill(cluster):
    """Records and metadata of every kind."""
    for codec in librdkafka.COMPRESSIONS:
        topic = cluster.topic(codec, partitions=2, **{"retention.ms": -1})
        librdkafka.produce(cluster.bootstrap, topic, bulk(codec, 300), codec, idempotent=True)
    librdkafka.consume_group(cluster.bootstrap, topic, "classic", 100)
    if cluster.version == java.VERSION:
        librdkafka.consume_group(cluster.bootstrap, topic, "consumer", 200, protocol="consumer")
        test_share_groups.configure(cluster, "share", "share.auto.offset.reset=earliest")
        test_share_groups.consume(cluster, topic, "share", 300)
    compacted = cluster.topic("compacted", **{"cleanup.policy": "compact", "segment.ms": 100, "min.cleanable.dirty.ratio": 0})
    for _ in range(3):
        librdkafka.produce(cluster.bootstrap, compacted, bulk("key", 50), "lz4")
        time.sleep(0.2)
    tool(cluster, "AclCommand", "--add", "--allow-principal", "User:alice", "--operation", "Read", "--topic", topic)
    for kind, entity, setting in [
        ("users", ["--entity-name", "alice"], "SCRAM-SHA-256=[password=secret]"),
        ("users", ["--entity-name", "alice"], "consumer_byte_rate=4096"),
        ("clients", ["--entity-name", "slow"], "producer_byte_rate=8192"),
        ("brokers", ["--entity-default"], "log.retention.ms=999999999"),
        ("brokers", ["--entity-name", 1], "log.cleaner.backoff.ms=1000"),
    ]:
        tool(cluster, "ConfigCommand", "--alter", "--entity-type", kind, *entity, "--add-config", setting)
    tokens(cluster, "--create", "--max-life-time-period", -1)


class Applications:
    """Kafka Streams with exactly once, and Connect with a source and a sink. They stop after each half of the input."""

    def __init__(self, cluster, stack):
        self.cluster, directory = cluster, cluster.directory
        self.topics = cluster.topic("lines", partitions=2), cluster.topic("counts")
        self.copied, self.source, self.sink = cluster.topic("connect"), directory / "source.txt", directory / "sink.txt"
        self.source.touch()
        settings = {"processing.guarantee": "exactly_once_v2", "dsl.store.suppliers.class": test_streams.IN_MEMORY}
        settings |= {"group.protocol": "streams"} if cluster.version == java.VERSION else {}
        self.streams = stack.enter_context(test_streams.application(directory, cluster, "count", self.topics, **settings))
        self.workers = stack.enter_context(test_connect.Workers(cluster, directory, count=1))
        for name, config in {
            "source": {"connector.class": "FileStreamSource", "file": str(self.source), "topic": self.copied},
            "sink": {"connector.class": "FileStreamSink", "file": str(self.sink), "topics": self.copied},
        }.items():
            body = {"name": name, "config": config}
            eventually(WAIT_SECONDS_MAX, f"{name} is created", lambda body=body: self.workers.call(0, "POST", "/connectors", body))

    @property
    def programs(self):
        return [self.streams, *self.workers.programs]

    def work(self, first, end):
        """Feeds them these lines, and checks all their output so far."""
        producer = test_streams.producer(self.cluster)
        for line in LINES[first:end]:
            producer.produce(self.topics[0], line.encode())
        assert producer.flush(60) == 0
        test_connect.append(self.source, range(first, end))
        expected = test_streams.expected(LINES[:end])
        assert test_streams.Counts(self.cluster, self.topics[1]).read(sum(map(len, expected.values())), WAIT_SECONDS_MAX) == expected
        eventually(WAIT_SECONDS_MAX, "the file is copied", lambda: self.sink.exists() and self.sink.read_text().count("\n") >= end)
        assert test_connect.committed_values(self.cluster, self.copied, end) == self.source.read_text().splitlines()
        for program in self.programs:
            program.stop(WAIT_SECONDS_MAX)
        assert self.sink.read_text() == self.source.read_text()


def save_moments(cluster, topic):
    """Copies the disks as kill -9 would leave them while a producer writes. Gives the acknowledged values at each moment."""
    acknowledged, moments, done, dice = [], [], threading.Event(), random.Random(1)
    producer = test_streams.producer(cluster)

    def write():
        number = 0
        while not done.wait(0.003):
            producer.produce(topic, b"%d" % number, partition=number % 3, on_delivery=lambda error, one: error or acknowledged.append(one.value()))
            producer.poll(0)
            number += 1

    writer = threading.Thread(target=write)
    writer.start()
    try:
        for moment in range(MOMENTS):
            count = len(acknowledged)
            eventually(WAIT_SECONDS_MAX, "more records are acknowledged", lambda count=count: len(acknowledged) > count + 50)
            # A stopped process writes as little as a killed one, and need not start again.
            for process in dice.sample(cluster.processes, len(cluster.processes)):
                process.send_signal(signal.SIGSTOP)
                time.sleep(dice.random() / 20)
            time.sleep(0.2)
            moments.append(list(acknowledged))
            cluster.save(f"killed-{moment}")
            for process in cluster.processes:
                process.send_signal(signal.SIGCONT)
    finally:
        done.set()
        writer.join()
    assert producer.flush(WAIT_SECONDS_MAX) == 0
    return moments


@pytest.fixture(scope="module", params=SHAPES)
def left(request):
    """A filled cluster that Kafka has left, with its answers and the copies `stopped` and `killed-N`."""
    with contextlib.ExitStack() as stack:
        cluster = Moving(request.config, *SHAPES[request.param])
        stack.push(cluster)
        cluster.__enter__()
        fill(cluster)
        applications = Applications(cluster, stack)
        applications.work(0, len(LINES) // 2)
        transactional, busy = cluster.topic("transactional"), cluster.topic("busy", partitions=3)
        transact(cluster, transactional, [b"kept"], True)
        transact(cluster, transactional, [b"aborted"], False)
        settings = {"transactional.id": "open", "transaction.timeout.ms": 3_600_000, "log_level": 0}
        unfinished = Producer({"bootstrap.servers": cluster.bootstrap, **settings})
        unfinished.init_transactions(60)
        unfinished.begin_transaction()
        unfinished.produce(transactional, b"open")
        assert unfinished.flush(60) == 0
        checked = cluster.adopt("check")
        assert checked.returncode == 0 and "running" in checked.stdout, checked
        moments = save_moments(cluster, busy)
        cluster.await_whole()
        before = answers(cluster, [busy])
        cluster.stop_in_order()
        cluster.save("stopped")
        yield types.SimpleNamespace(**locals())


@pytest.fixture
def cluster(left):
    """The nodes of `left`. Their log is shown if the test fails."""
    yield left.cluster
    print(left.cluster.log())


def test_clients_get_the_same_answers_and_applications_go_on(left, cluster):
    cluster.restore("stopped")
    checked = cluster.adopt("check")
    assert checked.returncode == 0, checked
    cluster.become("ottla")
    assert_same(cluster, left.before, [left.busy])
    left.unfinished.produce(left.transactional, b"ended")
    left.unfinished.commit_transaction(60)
    assert values(cluster, left.transactional, 3) == [b"kept", b"open", b"ended"]
    for program in left.applications.programs:
        program.start()
    left.applications.work(len(LINES) // 2, len(LINES))


@pytest.mark.parametrize("moment", range(MOMENTS))
def test_nothing_is_lost_if_kafka_was_killed_and_ottla_is_killed_too(left, cluster, moment):
    cluster.restore(f"killed-{moment}")
    cluster.launch("ottla")
    # Each step of the first start leaves a file, so these moments do not depend on the speed of the machine.
    disks = cluster.directory / "disks"
    steps = ["*", "*/*/*/taking-over", "*/*/*/kafka-agreement" if len(cluster.nodes) > 1 else "*", "*/*/*/raft-log/db"]
    if moment // 2 < len(steps):
        await_file(lambda: any(disks.glob(steps[moment // 2])) or has_begun(disks))
    else:
        await_file(lambda: has_begun(disks))
    for node in cluster.nodes if moment % 2 else [cluster.voters[0]]:
        cluster.replace(node)
    cluster.await_serving()
    assert_same(cluster, left.before, [left.busy])
    found = records(cluster, [(left.busy, number) for number in range(3)], "read_committed")
    for (_, number), kept in found.items():
        assert [int(record[1]) for record in kept] == list(range(number, 3 * len(kept), 3)), "each record once and in order"
    assert set(left.moments[moment]) <= {record[1] for kept in found.values() for record in kept}


def has_begun(disks):
    """Whether a controller has ended its part of the take-over."""
    return any(not file.with_name("taking-over").exists() for file in disks.glob("*/*/*/raft-identity"))


def await_file(is_there):
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not is_there():
        assert time.monotonic() < deadline, "the first start does not get this far"
        time.sleep(0.002)


def test_kafka_gets_its_disks_back_or_the_refusal_comes_first(left, cluster):
    cluster.restore("stopped")
    cluster.become("ottla")
    cluster.stop(signal.SIGKILL)
    refused = cluster.adopt("undo")
    assert refused.returncode == 1 and "restore the snapshots" in refused.stderr, refused
    cluster.restore("stopped")
    cluster.launch("ottla")
    await_file(lambda: any((cluster.directory / "disks").glob("*/*/*/taking-over")))
    cluster.stop(signal.SIGKILL)
    undone = cluster.adopt("undo")
    assert undone.returncode == 0 and "belong to Kafka again" in undone.stdout, undone
    cluster.become("kafka")
    assert_same(cluster, left.before, [left.busy])
    if len(cluster.nodes) > 1:
        # Kafka has run again, so the copy is from another moment now.
        cluster.stop(signal.SIGKILL)
        shutil.rmtree(cluster.directory / "disks" / "1")
        copy(cluster.directory / "stopped" / "1", cluster.directory / "disks" / "1")
        checked = cluster.adopt("check")
        assert checked.returncode == 1 and "node 1 are from before its last start" in checked.stdout, checked


def test_time_without_service(pytestconfig):
    """Prints the time for 1,000 partitions with three replicas, whose disks hold `--gigabytes` together."""
    with Moving(pytestconfig, *SHAPES["combined"]) as cluster:
        admin, partitions, value = cluster.admin(), range(1000), bytes(500_000)
        admin.create_topics([NewTopic("wide", len(partitions), 3)], request_timeout=WAIT_SECONDS_MAX)["wide"].result()
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "queue.buffering.max.kbytes": 1 << 20, "log_level": 0})

        def write_to_all(value):
            failures = []
            for partition in partitions:
                producer.produce("wide", value, partition=partition, on_delivery=lambda error, _: error and failures.append(error))
            assert producer.flush(WAIT_SECONDS_MAX) == 0 and not failures, failures[:3]

        write_to_all(b"first")
        rounds = max(1, round(pytestconfig.getoption("--gigabytes") * 1e9 / (3 * len(partitions) * len(value))))
        for _ in range(rounds):
            write_to_all(value)
        began = time.monotonic()
        cluster.stop_in_order()
        stopped = time.monotonic()
        print(cluster.adopt("check").stdout)
        launched = time.monotonic()
        cluster.launch("ottla")
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "reconnect.backoff.max.ms": 200, "log_level": 0})
        write_to_all(b"last")
        print(f"Kafka stopped in {stopped - began:.1f} s; every partition took a write {time.monotonic() - launched:.1f} s after Ottla's start")
        print(f"Ottla used {cluster.cpu_seconds():.1f} s of CPU")
        ends = cluster.admin()
        for future in ends.list_offsets({TopicPartition("wide", partition): OffsetSpec.latest() for partition in partitions}).values():
            assert future.result(60).offset >= rounds + 2
