"""Freezes the formats of a release in `releases/VERSION`, for test_upgrade.py. Usage: python freeze.py BINARY"""
import json
import lzma
import re
import shutil
import signal
import subprocess
import sys
import tarfile
import time
import types

from conftest import ROOT  # first, because it adds the folder of `servers` to the path

import frozen
import servers
from clients import java
from confluent_kafka import AcknowledgeType, Consumer, TopicPartition
from frozen import PASSWORD, SECONDS_MAX, ask, avro, ottla, producer, registry, write
from programs import eventually

BYTES_MAX = 300_000
# With segment.ms=1, each batch gets its own segment.
TOPICS = {
    "orders": "--partitions 2 --set segment.ms=1 --set max.message.bytes=500000",
    "prices": "--partitions 1 --set segment.ms=1 --set cleanup.policy=compact --set min.cleanable.dirty.ratio=0",
    "payments": "--partitions 1",
    "jobs": "--partitions 1 --set index.interval.bytes=1",
    "archive": "--partitions 1 --set segment.ms=1 --set remote.storage.enable=true --set local.retention.bytes=1",
    "deleted": "--partitions 1",
}
# The first run compacts, uploads and writes snapshots at once.
BUSY = {
    "metadata.log.max.snapshot.interval.ms": 1000,
    "log.cleaner.backoff.ms": 200,
    "log.retention.check.interval.ms": 200,
    "remote.log.manager.task.interval.ms": 200,
    "log.segment.delete.delay.ms": 0,
}
QUESTIONS = [
    "user list",
    "acl list",
    "quota list",
    "config get --cluster",
    "config get --group share",
    "/schemas",
    "/config/orders-value",
    "feature list",
    "topic describe orders prices payments jobs archive late",
    "consume orders prices payments jobs archive late",
    "consume payments --isolation read_committed",
    "topic offsets orders --time max-timestamp",
    "group describe classic consumer share copier",
    "transaction list",
    "transaction describe open",
    "producer list payments --partition 0",
    "producer list late --partition 0",
]
# These depend on the ports, the elections, the clock or the binary, and not on the files.
CHANGING = {"leader", "leader_epoch", "isr", "elr", "coordinator", "size_bytes", "tier", "documentation"}


def lasting(answer):
    if isinstance(answer, dict):
        return {key: lasting(value) for key, value in answer.items() if key not in CHANGING}
    return [lasting(value) for value in answer] if isinstance(answer, list) else answer


def write_segments(cluster, topic, count, **settings):
    writer = producer(cluster, **settings)
    for number in range(count):
        write(writer, topic, f"{topic} {number} " * 10, key=f"key {number % 2}", headers={"number": str(number)})
        time.sleep(0.01)


def transaction(cluster, name):
    writer = producer(cluster, **{"transactional.id": name, "transaction.timeout.ms": 900_000})
    writer.init_transactions(SECONDS_MAX)
    writer.begin_transaction()
    write(writer, "payments", name)
    return writer


def create_token(cluster):
    """With Kafka's tool, because `ottla token` needs a gRPC listener with SASL."""
    file = cluster.directory / "alice.properties"
    login = f'org.apache.kafka.common.security.scram.ScramLoginModule required username="alice" password="{PASSWORD}";'
    file.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config={login}\n")
    options = ["--bootstrap-server", f"127.0.0.1:{cluster.sasl[0]}", "--command-config", file, "--create", "--max-life-time-period", -1]
    printed = java.run("org.apache.kafka.tools.DelegationTokenCommand", *options)
    return re.search(r"^(?P<id>\S+)\s+(?P<hmac>\S+)\s+User:alice", printed, re.MULTILINE).groupdict()


def fill(cluster):
    """What the Raft snapshot covers."""
    for topic, options in TOPICS.items():
        ottla(cluster, f"topic create {topic} {options}")
    for user in ["admin", "alice", "removed"]:
        ottla(cluster, f"user add {user}", PASSWORD)
    ottla(cluster, "acl add --principal User:alice --topic orders --operation read,write")
    ottla(cluster, "acl add --principal User:removed --cluster --operation all")
    ottla(cluster, "quota set producer_byte_rate=10485760 --user alice")
    ottla(cluster, "config set --cluster message.max.bytes=2000000")
    ottla(cluster, "config set --group share share.auto.offset.reset=earliest share.heartbeat.interval.ms=5000")
    registry(cluster, "/subjects/orders-value/versions", avro("id"))
    registry(cluster, "/subjects/prices-value/versions", {"schemaType": "JSON", "schema": '{"type":"number"}'})
    registry(cluster, "/subjects/jobs-value/versions", {"schemaType": "PROTOBUF", "schema": 'syntax = "proto3"; message Job {}'})
    token = create_token(cluster)
    for compression in ["none", "gzip", "snappy", "lz4", "zstd"]:
        write_segments(cluster, "orders", 1, **{"compression.type": compression})
    write(producer(cluster), "orders", None, key="no value", partition=1)
    ottla(cluster, "topic trim orders --partition 0 --before-offset 1 --yes")
    write_segments(cluster, "prices", 6)
    write(producer(cluster), "prices", "leaves nothing more to compact", key="last key")
    write_segments(cluster, "archive", 4)
    write_segments(cluster, "jobs", 4)
    transaction(cluster, "committed").commit_transaction(SECONDS_MAX)
    transaction(cluster, "aborted").abort_transaction(SECONDS_MAX)
    for group in ["classic", "consumer"]:
        assert frozen.read_in_group(cluster, group, group, "jobs") == 0
    eventually(SECONDS_MAX, "compaction ends", lambda: [record["offset"] for record in ask(cluster, "consume prices")] == [4, 5, 6])
    for number in [1, 2, 3]:
        eventually(SECONDS_MAX, "old records leave the disk", lambda: int(cluster.files("archive", number=number)[0].stem) > 0)
    # time for one more snapshot
    time.sleep(3)
    return token


def fill_more(cluster):
    """What only the entries after the snapshot and the ends of the logs contain. Returns the last batch of an idempotent producer."""
    ottla(cluster, "topic create late --partitions 1 --set retention.bytes=1000000000")
    ottla(cluster, "topic delete deleted --yes")
    ottla(cluster, "user add bob --mechanism SCRAM-SHA-256", PASSWORD)
    ottla(cluster, "user remove removed --yes")
    ottla(cluster, "acl add --principal User:bob --topic pay --prefixed --deny --operation write")
    ottla(cluster, "acl remove --principal User:removed --yes")
    ottla(cluster, "quota set consumer_byte_rate=20971520 --client-id")
    registry(cluster, "/subjects/orders-value/versions", avro("id", "count"))
    registry(cluster, "/config/orders-value", {"compatibility": "FULL"}, "PUT")
    copier = transaction(cluster, "copier")
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "copier"})
    copier.send_offsets_to_transaction([TopicPartition("jobs", 0, 3)], consumer.consumer_group_metadata(), SECONDS_MAX)
    copier.commit_transaction(SECONDS_MAX)
    consumer.close()
    transaction(cluster, "open")
    write(producer(cluster), "payments", "after the open transaction")
    settled = [AcknowledgeType.ACCEPT, AcknowledgeType.RELEASE, AcknowledgeType.REJECT, AcknowledgeType.ACCEPT]
    assert frozen.read_in_share_group(cluster, "share", "jobs", settled.__getitem__) == [[offset, 1] for offset in range(4)]
    write(producer(cluster), "late", "only once")
    return cluster.files("late", number=cluster.leader("late"))[0].read_bytes()


def pack(cluster, path):
    def anonymous(member):
        member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
        return member

    with tarfile.open(path, "w:xz") as archive:
        for name in ["data-1", "data-2", "data-3", "tier"]:
            archive.add(cluster.directory / name, name, filter=anonymous)
    assert bytes(cluster.directory) not in lzma.decompress(path.read_bytes()), "the files depend on their path"


def freeze(binary):
    version = subprocess.run([binary, "--version"], capture_output=True, text=True, check=True).stdout.split()[1]
    release = frozen.RELEASES / version
    if release.exists():
        sys.exit(f"{release} exists. If {version} is not released yet, delete the folder and try again.")
    # The metadata keeps these ports, and a node may try them later. No test listens on them.
    servers._PORTS = iter(range(7_100, 7_900))
    cluster = frozen.nodes(types.SimpleNamespace(getoption={"--product": "ottla", "--ottla": binary}.get))
    try:
        with frozen.running(cluster, **BUSY):
            token = fill(cluster)
            cluster.stop()
        with frozen.running(cluster):
            batch = fill_more(cluster)
            answers = {line: lasting(ask(cluster, line)) for line in QUESTIONS}
            cluster.end(0, signal.SIGTERM)
        is_clean = [(cluster.directory / f"data-{number}" / ".kafka_cleanshutdown").exists() for number in [1, 2, 3]]
        assert is_clean == [True, False, False]
        raft = frozen.raft_files(cluster)
        assert all(0 < node["snapshot"] < node["last"] for node in raft), raft
        (release / "ottla").mkdir(parents=True)
        pack(cluster, release / "directories.tar.xz")
    finally:
        shutil.rmtree(cluster.directory)
    kept = {"raft": raft, "token": token, "batch": batch.hex(), "answers": answers}
    (release / "answers.json").write_text(json.dumps(kept, indent=1) + "\n")
    for file in (ROOT / "proto" / "ottla").glob("*.proto"):
        shutil.copy(file, release / "ottla")
    size = sum(file.stat().st_size for file in release.rglob("*") if file.is_file())
    assert size < BYTES_MAX, f"{release} has {size} bytes"
    print(f"wrote {size} bytes to {release}")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    freeze(sys.argv[1])
