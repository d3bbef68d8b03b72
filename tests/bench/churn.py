"""Checks that a node's memory, open files and threads do not grow while topics, groups and clients come and go.

    tests/bench/run --program churn.py [--minutes 60] [--only KIND,...] [--speed 1] [--ottla PATH]

Each kind comes and goes on three nodes at a fixed rate. Some clients leave in order, and others just disappear. Everything expires
within a minute or two, and the rates fill the nodes' caches within ten minutes. The program compares the median of the samples
in the second sixth of the run with that in the last sixth, and fails if a node has grown by more than 5%.

A run of less than an hour begins to compare while the caches still fill, unless you raise `--speed`. So does a run on a
machine that is too busy to reach the planned rates.
"""
import argparse
import collections
import heapq
import itertools
import json
import os
import pathlib
import socket
import statistics
import struct
import sys
import threading
import time
import urllib.request

from kafka.record.default_records import DefaultRecordBatchBuilder

from protocol import Connection, error_codes
from servers import Cluster

HERE = pathlib.Path(__file__).resolve().parent
NODES = 3
GROWTH_MAX = 0.05
# A step can fail when a leader changes. If more fail, the run proves nothing.
FAILED_MAX = 0.02
SAMPLES = 720
# Samples in each median: ten minutes of an hour. The Raft log's write buffer takes about that long to fill before it is freed, and its
# 4 MiB alone are more than 5% of a node.
COMPARED_SAMPLES = 120
SAMPLES_PER_LINE = 24
SESSION_MS = 10_000
PROPERTIES = {
    "auto.create.topics.enable": "false",
    "offsets.retention.minutes": 1,
    "offsets.retention.check.interval.ms": 5_000,
    "transactional.id.expiration.ms": 30_000,
    "transaction.remove.expired.transaction.cleanup.interval.ms": 5_000,
    "producer.id.expiration.ms": 30_000,
    "log.roll.ms": 60_000,
    "log.retention.ms": 60_000,
    "log.retention.check.interval.ms": 5_000,
    "log.segment.delete.delay.ms": 5_000,
    "log.cleaner.backoff.ms": 1_000,
    "log.cleaner.delete.retention.ms": 30_000,
    "metadata.log.max.snapshot.interval.ms": 30_000,
    "group.streams.initial.rebalance.delay.ms": 0,
    **{f"{topic}.num.partitions": NODES for topic in ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic")},
    **{f"group.{kind}.{least}session.timeout.ms": SESSION_MS for kind in ("consumer", "share", "streams") for least in ("", "min.")},
}
# Topics that stay: one that gets records, and one that gets none.
BUSY, QUIET = "busy", "quiet"
GROUP, TRANSACTION = 0, 1
UNKNOWN_TOPIC, UNKNOWN_MEMBER, TOPIC_EXISTS, GROUP_NOT_FOUND, MEMBER_ID_REQUIRED = 3, 25, 36, 69, 79
# Errors that pass while a topic, a leader or a coordinator is new, or while a transaction ends.
PASSING = {UNKNOWN_TOPIC, 5, 6, 7, 14, 15, 16, 19, 51, 100}
PATIENCE_SECONDS = 20


class Refused(Exception):
    pass


class Client:
    """A connection to each node, for one thread."""

    def __init__(self, cluster):
        self.cluster, self.connections, self.topics = cluster, {}, {}

    def reset(self):
        for connection in self.connections.values():
            connection.close()
        self.connections, self.topics = {}, {}

    def ask(self, find_node, api, version, allowed=(), **request):
        """Sends a request until it gets no passing error. `find_node` is called for each attempt; the first node is 0."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while True:
            node = find_node()
            if node not in self.connections:
                self.connections[node] = Connection(self.cluster.kafka[node])
            response = self.connections[node].call(api, version, **request)
            errors = set(error_codes(response)) - set(allowed)
            if not errors:
                return response
            if errors - PASSING or time.monotonic() > deadline:
                raise Refused(f"{api}: error {min(errors - PASSING or errors)}")
            self.topics.clear()
            time.sleep(0.1)

    def ask_any(self, api, version, **request):
        return self.ask(lambda: 0, api, version, **request)

    def topic(self, name):
        if name not in self.topics:
            self.topics[name] = self.ask_any("metadata", 12, topics=[{"name": name}], allow_auto_topic_creation=False)["topics"][0]
        return self.topics[name]

    def leader(self, topic, partition):
        return lambda: next(one["leader_id"] for one in self.topic(topic)["partitions"] if one["partition_index"] == partition) - 1

    def coordinator(self, kind, key):
        return lambda: self.ask_any("find-coordinator", 3, key=key, key_type=kind)["node_id"] - 1

    def ask_group(self, group, api, version, **request):
        return self.ask(self.coordinator(GROUP, group), api, version, group_id=group, **request)

    def create(self, names, partitions, configs=None):
        configs = [{"name": name, "value": value} for name, value in (configs or {}).items()]
        topics = [{"name": name, "num_partitions": partitions, "replication_factor": NODES, "configs": configs} for name in names]
        self.ask_any("create-topics", 4, allowed=[TOPIC_EXISTS], topics=topics)

    def delete(self, names):
        self.ask_any("delete-topics", 4, allowed=[UNKNOWN_TOPIC], topic_names=names, timeout_ms=60_000)
        self.topics.clear()

    def produce(self, topic, partition, producer=(-1, -1), transactional_id=None, version=11):
        batch = DefaultRecordBatchBuilder(2, 0, transactional_id is not None, *producer, min(producer[0], 0), 1_000)
        batch.append(0, int(time.time() * 1000), b"key", b"value", [])
        data = [{"name": topic, "partition_data": [{"index": partition, "records": bytes(batch.build())}]}]
        self.ask(self.leader(topic, partition), "produce", version,
                 transactional_id=transactional_id, acks=-1, timeout_ms=10_000, topic_data=data)

    def commit(self, group, topics, member="", epoch=-1):
        self.ask_group(group, "offset-commit", 9, member_id=member, generation_id_or_member_epoch=epoch, topics=offsets(topics))

    def delete_group(self, group):
        self.ask(self.coordinator(GROUP, group), "delete-groups", 2, allowed=[GROUP_NOT_FOUND], groups_names=[group])


def offsets(topics):
    return [{"name": topic, "partitions": [{"partition_index": 0, "committed_offset": 1}]} for topic in topics]


# Each function below is the life of one thing, or of a few. It yields when it wants to go on some seconds later.


def new_topics(client, number):
    names = [f"topic-{number}-{one}" for one in range(8)]
    is_compacted = number % 10 == 0
    client.create(names, 1, {"cleanup.policy": "compact", "segment.ms": "1"} if is_compacted else {"retention.ms": "60000"})
    try:
        yield 1
        client.produce(names[0], 0)
        client.commit("reads-new-topics", names[:1])
        yield 1
        if is_compacted:
            # Closes the first segment, so that the cleaner has work.
            client.produce(names[0], 0)
            yield 3
    finally:
        client.delete(names)


def same_topics(client, number):
    names = [f"same-{one}" for one in range(3)]
    client.delete(names)
    client.create(names, 2)
    client.produce(names[number % len(names)], 0)
    yield 0


def join_classic(client, group, is_complete=True):
    # Version 0 of a consumer's subscription, with one topic and no user data.
    subscription = struct.pack(">hih", 0, 1, len(BUSY)) + BUSY.encode() + struct.pack(">i", -1)
    join = {"session_timeout_ms": SESSION_MS, "rebalance_timeout_ms": 1, "protocol_type": "consumer",
            "protocols": [{"name": "range", "metadata": subscription}]}
    member = client.ask_group(group, "join-group", 7, allowed=[MEMBER_ID_REQUIRED], **join)["member_id"]
    if not is_complete:
        return None
    join["rebalance_timeout_ms"] = SESSION_MS
    generation = client.ask_group(group, "join-group", 7, member_id=member, **join)["generation_id"]
    client.ask_group(group, "sync-group", 4, member_id=member, generation_id=generation, assignments=[{"member_id": member}])
    return member, generation


def leave_classic(client, group, member):
    client.ask_group(group, "leave-group", 4, allowed=[UNKNOWN_MEMBER], members=[{"member_id": member}])


def heartbeat(client, kind, group, member, epoch):
    """Epoch 0 joins, and -1 leaves. Returns the member's epoch."""
    # On a busy machine, a member can time out before it leaves.
    request = {"allowed": [UNKNOWN_MEMBER]}
    if epoch == 0 and kind == "streams":
        topology = {"subtopologies": [{"subtopology_id": "0", "source_topics": [BUSY]}]}
        request = {"topology": topology, "process_id": member, "active_tasks": [], "standby_tasks": [], "warmup_tasks": []}
    elif epoch == 0:
        request = {"subscribed_topic_names": [BUSY], "topic_partitions": []}
    if epoch == 0:
        request["rebalance_timeout_ms"] = SESSION_MS
    version = 0 if kind == "streams" else 1
    return client.ask_group(group, f"{kind}-group-heartbeat", version, member_id=member, member_epoch=epoch, **request)["member_epoch"]


def end_group(client, number, group, leave):
    """A third of the groups are deleted, a third expire, and in a third the member disappears first."""
    if number % 3 > 0:
        leave()
    if number % 3 > 1:
        client.delete_group(group)


def classic_groups(client, number):
    group = f"classic-{number}"
    member, generation = join_classic(client, group)
    client.commit(group, [BUSY], member, generation)
    yield 1
    end_group(client, number, group, lambda: leave_classic(client, group, member))


def groups_of(kind):
    def groups(client, number):
        group, member = f"{kind}-{number}", f"member-{number}"
        client.commit(group, [BUSY], member, heartbeat(client, kind, group, member, 0))
        yield 1
        end_group(client, number, group, lambda: heartbeat(client, kind, group, member, -1))

    return groups


def share_groups(client, number):
    group, member, partition = f"share-{number}", f"member-{number}", number % NODES
    heartbeat(client, "share", group, member, 0)
    try:
        yield 1
        topics = [{"topic_id": client.topic(BUSY)["topic_id"], "partitions": [{"partition_index": partition}]}]
        fetch = {"group_id": group, "member_id": member, "topics": topics, "max_records": 10, "batch_size": 10}
        # The session ends with its connection, while the member still has records.
        with Connection(client.cluster.kafka[client.leader(BUSY, partition)()]) as connection:
            connection.call("share-fetch", 1, share_session_epoch=0, **fetch)
            yield 1
            client.produce(BUSY, partition)
            connection.call("share-fetch", 1, share_session_epoch=1, **fetch)
        if number % 2:
            heartbeat(client, "share", group, member, -1)
        yield 2 * SESSION_MS / 1000
    finally:
        # As in Kafka, share groups do not expire.
        client.delete_group(group)


def members(client, number):
    """Of groups that stay."""
    member, kind = f"member-{number}", ("classic", "consumer", "share", "streams")[number % 4]
    stays_silent = number // 4 % 2
    if kind != "classic":
        heartbeat(client, kind, f"lasting-{kind}", member, 0)
        yield 1
        if not stays_silent:
            heartbeat(client, kind, f"lasting-{kind}", member, -1)
    elif stays_silent:
        # In a group of its own, because a rebalance would wait for it.
        join_classic(client, "lasting-unjoined", is_complete=False)
    else:
        leave_classic(client, "lasting-classic", join_classic(client, "lasting-classic")[0])


def connections(client, number):
    """Each from another address."""
    partition, way = number % NODES, number // NODES % 4
    source = socket.inet_ntoa(struct.pack(">I", (127 << 24) + 256 + number % 1_000_000))
    fetch = {"topics": [{"topic": QUIET, "partitions": [{"partition": partition, "partition_max_bytes": 1_000}]}], "min_bytes": 1}
    with Connection(client.cluster.kafka[client.leader(QUIET, partition)()], source) as connection:
        if way == 0:
            connection.call("fetch", 12, session_epoch=0, **fetch)
        elif way == 1:
            connection.send("fetch", 12, session_epoch=0, max_wait_ms=5_000, **fetch)
        elif way == 2:
            connection.socket.sendall(struct.pack(">ih", 1_000, 3))
        else:
            connection.call("api-versions", 3, client_software_name="churn", client_software_version=str(number))
            # Closing resets the connection.
            connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        yield 0.2


def client_ids(client, number):
    """Each has a quota of its own, and gets an ID for its metrics."""
    for node in range(NODES):
        client.ask(lambda: node, "get-telemetry-subscriptions", 0, client_id=f"client-{number}")
    yield 0


def new_producer(response):
    return response["producer_id"], response["producer_epoch"]


def producers(client, number):
    producer = new_producer(client.ask(lambda: number % NODES, "init-producer-id", 4, transactional_id=None))
    client.produce(BUSY, number % NODES, producer)
    yield 0


def transactions(client, number):
    """Half of them use version 2 of transactions. Of five, one is aborted and one times out."""
    name, partition, is_version_2 = f"transaction-{number}", number % NODES, number % 2

    def ask(api, version, **request):
        return client.ask(client.coordinator(TRANSACTION, name), api, version, transactional_id=name, **request)

    producer = new_producer(ask("init-producer-id", 4, transaction_timeout_ms=SESSION_MS))
    ids = {"producer_id": producer[0], "producer_epoch": producer[1]}
    if not is_version_2:
        ask("add-partitions-to-txn", 3, v3_and_below_transactional_id=name, v3_and_below_producer_id=producer[0],
            v3_and_below_producer_epoch=producer[1], v3_and_below_topics=[{"name": BUSY, "partitions": [partition]}])
    client.produce(BUSY, partition, producer, name, 12 if is_version_2 else 11)
    if is_version_2:
        client.ask_group(f"group-of-{name}", "txn-offset-commit", 5, transactional_id=name, topics=offsets([BUSY]), **ids)
    yield 0.2
    if number % 5 > 0:
        ask("end-txn", 5 if is_version_2 else 4, committed=number % 5 > 1, **ids)


def scrapes(client, number):
    """Metrics have labels for topics and groups."""
    with urllib.request.urlopen(f"http://127.0.0.1:{client.cluster.http[number % NODES]}/metrics", timeout=60) as page:
        page.read()
    yield 0


# Each kind with the lives that begin per second, and the things in each life.
KINDS = {
    "topics": (new_topics, 3, 8),
    "same-topics": (same_topics, 1, 3),
    "classic-groups": (classic_groups, 4, 1),
    "consumer-groups": (groups_of("consumer"), 4, 1),
    "streams-groups": (groups_of("streams"), 3, 1),
    "share-groups": (share_groups, 3, 1),
    "members": (members, 8, 1),
    "connections": (connections, 20, 1),
    "client-ids": (client_ids, 25, 1),
    "producers": (producers, 10, 1),
    "transactions": (transactions, 4, 1),
    "scrapes": (scrapes, 0.2, 1),
}


class Churn(threading.Thread):
    """Begins the lives of one kind at its rate, and goes on with those that are due."""

    def __init__(self, cluster, kind, speed):
        super().__init__(name=kind, daemon=True)
        self.life, rate, self.things = KINDS[kind]
        self.client, self.pause = Client(cluster), 1 / (rate * speed)
        self.begun, self.failures, self.stopping = 0, collections.Counter(), threading.Event()

    def run(self):
        # By the time at which they go on; one of them has not begun yet.
        waiting = [(time.monotonic(), 0, self.life(self.client, 0))]
        while not self.stopping.wait(waiting[0][0] - time.monotonic()):
            at, number, life = heapq.heappop(waiting)
            if number == self.begun:
                self.begun += 1
                # After a delay it does not catch up, because a burst would take more memory.
                heapq.heappush(waiting, (max(at + self.pause, time.monotonic()), self.begun, self.life(self.client, self.begun)))
            try:
                for seconds in itertools.islice(life, 1):
                    heapq.heappush(waiting, (time.monotonic() + seconds, number, life))
            except (Refused, OSError) as error:
                self.failures[str(error)] += 1
                self.client.reset()
        # Lives that are cut short clean up, which needs the nodes.
        for _, _, life in waiting:
            try:
                life.close()
            except (Refused, OSError):
                pass


def prepare(cluster):
    client = Client(cluster)
    while len(client.ask_any("metadata", 12)["brokers"]) < NODES:
        time.sleep(0.1)
    client.create([BUSY, QUIET], NODES)
    # Nobody reaches this quota, but the nodes have to measure each client ID.
    quota = {"entity": [{"entity_type": "client-id", "entity_name": None}], "ops": [{"key": "request_percentage", "value": 1e6}]}
    client.ask_any("alter-client-quotas", 1, entries=[quota])
    client.reset()


def sample(process):
    status = dict(line.split(":", 1) for line in pathlib.Path(f"/proc/{process.pid}/status").read_text().splitlines())
    return {"resident MiB": int(status["VmRSS"].split()[0]) / 1024, "open files": len(os.listdir(f"/proc/{process.pid}/fd")),
            "threads": int(status["Threads"])}


def watch(cluster, churns, seconds):
    """Returns the samples, each a list by node."""
    samples, began = [], time.monotonic()
    for count in range(1, SAMPLES + 1):
        time.sleep(max(began + seconds * count / SAMPLES - time.monotonic(), 0))
        if any(process.poll() is not None for process in cluster.processes):
            sys.exit("a node has ended:\n" + (cluster.directory / "server.log").read_text(errors="replace")[-2000:])
        if not all(churn.is_alive() for churn in churns):
            sys.exit("a thread of this program has failed")
        samples.append([sample(process) for process in cluster.processes])
        if count % SAMPLES_PER_LINE == 0:
            shown = (f"{what} " + " ".join(f"{median(samples[-SAMPLES_PER_LINE:], node, what):.4g}" for node in range(NODES))
                     for what in samples[0][0])
            print(f"{time.monotonic() - began:5.0f} s: " + ", ".join(shown), file=sys.stderr)
    return samples


def median(samples, node, what):
    return statistics.median(nodes[node][what] for nodes in samples)


def report(samples, churns, seconds):
    """Prints both tables, and returns what is wrong."""
    problems = []
    print("| kind | came and went | part of the planned rate | failed |\n|---|---|---|---|")
    for churn in churns:
        failed = ", ".join(f"{count} times {error}" for error, count in churn.failures.most_common())
        print(f"| {churn.name} | {churn.begun * churn.things} | {churn.begun * churn.pause / seconds:.0%} | {failed or 'none'} |")
        if churn.failures.total() > FAILED_MAX * churn.begun:
            problems.append(f"too many {churn.name} have failed")
    print("\n| node | measurement | second sixth | last sixth | change |\n|---|---|---|---|---|")
    for what, node in itertools.product(samples[0][0], range(NODES)):
        first, last = median(samples[SAMPLES // 6:][:COMPARED_SAMPLES], node, what), median(samples[-COMPARED_SAMPLES:], node, what)
        print(f"| {node + 1} | {what} | {first:.4g} | {last:.4g} | {last / first - 1:+.1%} |")
        if last > first * (1 + GROWTH_MAX):
            problems.append(f"node {node + 1} has grown by more than {GROWTH_MAX:.0%}: {what}")
    return problems


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--only", default=",".join(KINDS), metavar="KIND,...", help="run only some of: " + ", ".join(KINDS))
    parser.add_argument("--speed", type=float, default=1, help="multiply all rates by this")
    parser.add_argument("--ottla", default=str(HERE.parent.parent / "target/release/ottla"))
    parser.add_argument("--out", help="write all samples to this file as JSON")
    options = parser.parse_args()
    kinds = options.only.split(",")
    if unknown := set(kinds) - set(KINDS):
        parser.error(f"unknown kind {min(unknown)}; choose from {', '.join(KINDS)}")
    with Cluster("ottla", NODES, options.ottla, **PROPERTIES) as cluster:
        prepare(cluster)
        churns = [Churn(cluster, kind, options.speed) for kind in kinds]
        for churn in churns:
            churn.start()
        samples = watch(cluster, churns, options.minutes * 60)
        print(f"CPU seconds: {cluster.cpu_seconds():.0f} for the nodes, {time.process_time():.0f} for this program", file=sys.stderr)
        for churn in churns:
            churn.stopping.set()
        for churn in churns:
            churn.join()
    if options.out:
        pathlib.Path(options.out).write_text(json.dumps(samples))
    sys.exit("\n".join(report(samples, churns, options.minutes * 60)) or None)


if __name__ == "__main__":
    main()
