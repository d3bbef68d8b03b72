"""Writes a record to every partition of some topics, and tells whether they are in sync.

It speaks the protocol itself, with one request for up to 1,000 partitions. librdkafka sends one for each, and with tens of
thousands of partitions, we would measure the client.
"""
import collections
import concurrent.futures
import socket
import struct
import time

PRODUCE, METADATA = (0, 3), (3, 4)
REQUEST_PARTITIONS = 1000
PATIENCE_S = 300
# Metadata has not arrived, the replica is not created or has moved, or too few replicas are in sync yet.
PASSING_ERRORS = {3, 5, 6, 7, 19, 20}


def text(value):
    return struct.pack(">h", len(value)) + value.encode()


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def batch():
    """One record of 50 bytes, which is so short that each of its lengths takes one byte."""
    record = bytes([0, 0, 0, 1, 2 * 50]) + b"x" * 50 + bytes([0])
    now_ms = int(time.time() * 1000)
    checked = struct.pack(">hiqqqhii", 0, 0, now_ms, now_ms, -1, -1, -1, 1) + bytes([2 * len(record)]) + record
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked


class Answer:
    def __init__(self, data):
        self.data, self.at = data, 0

    def take(self, layout):
        values = struct.unpack_from(layout, self.data, self.at)
        self.at += struct.calcsize(layout)
        return values

    def count(self):
        return self.take(">i")[0]

    def text(self):
        return self.take(f">{max(0, self.take('>h')[0])}s")[0].decode()


def call(port, api, body):
    request = struct.pack(">hhi", *api, 0) + text("bench") + body
    with socket.create_connection(("127.0.0.1", port), PATIENCE_S) as connection, connection.makefile("rb") as answers:
        connection.sendall(struct.pack(">i", len(request)) + request)
        return Answer(answers.read(struct.unpack(">i", answers.read(4))[0])[4:])


def described(port, names=None):
    """The port of the leader, or None, and the size of the ISR, by topic and partition. Without names, of all topics."""
    asked = struct.pack(">i", len(names) if names else -1) + b"".join(map(text, names or []))
    answer, ports, partitions = call(port, METADATA, asked + struct.pack(">?", False)), {}, {}
    answer.take(">i")
    for _ in range(answer.count()):
        broker, _host, broker_port, _rack = answer.count(), answer.text(), answer.count(), answer.text()
        ports[broker] = broker_port
    _cluster_id, _controller = answer.text(), answer.count()
    for _ in range(answer.count()):
        _, topic, _ = answer.take(">h"), answer.text(), answer.take(">?")
        for _ in range(answer.count()):
            _, index, leader, replicas = answer.take(">hiii")
            answer.at += 4 * replicas
            in_sync = answer.count()
            answer.at += 4 * in_sync
            partitions[topic, index] = ports.get(leader), in_sync
    return partitions


def produce(port, partitions):
    """With acks=all. Returns those that have taken the record."""
    records, by_topic, written = batch(), collections.defaultdict(list), []
    for topic, index in partitions:
        by_topic[topic].append(struct.pack(">ii", index, len(records)) + records)
    topics = b"".join(text(topic) + struct.pack(">i", len(parts)) + b"".join(parts) for topic, parts in by_topic.items())
    answer = call(port, PRODUCE, struct.pack(">hhii", -1, -1, 30_000, len(by_topic)) + topics)
    for _ in range(answer.count()):
        topic = answer.text()
        for _ in range(answer.count()):
            index, error, _, _ = answer.take(">ihqq")
            assert not error or error in PASSING_ERRORS, f"{topic}-{index}: error {error}"
            if not error:
                written.append((topic, index))
    return written


def repeat_until(what, is_done):
    """Pauses for as long as an attempt takes, up to a point: the nodes need the processors too."""
    deadline = time.monotonic() + PATIENCE_S
    while True:
        began = time.monotonic()
        if is_done():
            return
        assert began < deadline, f"waited in vain until {what}"
        time.sleep(min(0.2, max(0.01, time.monotonic() - began)))


def write_to_all(port, topics):
    """`topics` has names and numbers of partitions. Returns when each partition has acknowledged a record."""
    left = {(topic, index) for topic, count in topics for index in range(count)}

    def attempt():
        by_leader = collections.defaultdict(list)
        for partition, (leader, _) in described(port).items():
            if leader and partition in left:
                by_leader[leader].append(partition)
        requests = [(at, leader, led[at : at + REQUEST_PARTITIONS])
                    for leader, led in by_leader.items() for at in range(0, len(led), REQUEST_PARTITIONS)]
        for written in pool.map(lambda request: produce(*request[1:]), sorted(requests)):
            left.difference_update(written)
        return not left

    with concurrent.futures.ThreadPoolExecutor(6) as pool:
        repeat_until("all partitions take a record", attempt)


def await_in_sync(port, topics, replicas):
    """Waits for one topic after the other: asking for 100,000 partitions again and again takes most of a core from the nodes."""
    def is_whole(topic, count):
        partitions = described(port, [topic])
        states = (partitions.get((topic, index), (None, 0)) for index in range(count))
        return all(leader and in_sync == replicas for leader, in_sync in states)

    for topic in topics:
        repeat_until("all replicas are in sync", lambda: is_whole(*topic))
