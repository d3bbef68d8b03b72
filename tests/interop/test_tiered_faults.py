"""`ottla verify` on a tiered topic while nodes are killed and paused, and the store fails. Then the cluster is lost, and recovered."""
import collections
import contextlib
import hashlib
import random
import signal
import subprocess
import threading
import time

import pytest
from confluent_kafka import Consumer, TopicPartition
from programs import eventually
from s3_store import FAULTS, MIB, TIERED, Store, command, document, is_all_stored, ottla

pytestmark = [pytest.mark.long, pytest.mark.ottla_only, pytest.mark.timeout(3_600)]

PARTITIONS = 6


def read(cluster, topic, partition, offset, count, seconds):
    """The digests of the records from an offset on, up to the end."""
    settings = {"group.id": "unused", "auto.offset.reset": "error", "enable.partition.eof": True, "log_level": 0}
    with contextlib.closing(Consumer({"bootstrap.servers": cluster.bootstrap, **settings})) as consumer:
        consumer.assign([TopicPartition(topic, partition, offset)])
        records, deadline = [], time.monotonic() + seconds
        while len(records) < count and time.monotonic() < deadline:
            if (message := consumer.poll(0.2)) is None:
                continue
            if message.error():
                break
            records.append((message.offset(), hashlib.sha1(message.value()).digest()))
    return records


def read_all(cluster, topic):
    return [read(cluster, topic, partition, 0, 1 << 40, 300) for partition in range(PARTITIONS)]


def cause_faults(cluster, store, dice, seconds):
    """Faults of the store and of nodes overlap."""
    caused, deadline = collections.Counter(), time.monotonic() + seconds
    while time.monotonic() < deadline:
        store.fault = dice.choice(FAULTS + [None] * 3)
        time.sleep(dice.uniform(0, 4))
        fault, number = dice.choice(["kill", "pause", None]), dice.randint(1, 3)
        caused.update([store.fault, fault])
        if fault == "kill":
            cluster.kill(number)
        elif fault == "pause":
            cluster.processes[number - 1].send_signal(signal.SIGSTOP)
        time.sleep(dice.uniform(1, 9))
        if dice.random() < 0.5:
            store.fault = None
        if fault == "kill":
            cluster.restart(number)
        cluster.processes[number - 1].send_signal(signal.SIGCONT)
        time.sleep(dice.uniform(2, 6))
    store.fault = None
    del caused[None]
    return dict(caused)


def test_no_record_is_lost_or_read_wrongly_and_no_orphan_stays(pytestconfig):
    seconds, seed = int(pytestconfig.getoption("--minutes") * 60), random.randrange(1 << 32)
    print(f"seed {seed}")
    properties = {"ottla.tier.upload.interval.ms": 5_000, "remote.log.manager.task.interval.ms": 1_000, "ottla.tier.cache.bytes": 256 * MIB}
    with Store() as store:
        with store.cluster(pytestconfig, **properties) as cluster:
            topic = cluster.topic(partitions=PARTITIONS, **TIERED, **{"segment.bytes": MIB})
            samples, ends, ended = [], [0] * PARTITIONS, threading.Event()

            def read_old_records():
                dice = random.Random(seed)
                while not ended.wait(2):
                    partition = dice.randrange(PARTITIONS)
                    offset = dice.randint(0, ends[partition])
                    samples.append((partition, offset, records := read(cluster, topic, partition, offset, 2_000, 5)))
                    ends[partition] = max(ends[partition], offset + len(records))

            line = f"verify --topic {topic} --duration {seconds}s --rate 200 --record-size 1500"
            with subprocess.Popen(command(cluster, line), stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as verify:
                (reader := threading.Thread(target=read_old_records)).start()
                try:
                    print(cause_faults(cluster, store, random.Random(seed), seconds - 20))
                    print(verify.communicate(timeout=600)[0])
                finally:
                    ended.set()
                    reader.join()
                    verify.kill()
            assert verify.returncode == 0
            cluster.await_whole()
            eventually(120, "everything is uploaded", lambda: is_all_stored(cluster, topic))
            print(ottla(cluster, "tier check"))
            eventually(120, "no orphan is left", lambda: document(cluster, "tier check")["topics"][0]["unused_objects"] == 0)
            checked = document(cluster, "tier check")["topics"][0]
            eventually(60, "the store has nothing else", lambda: len(store.sizes()) == document(cluster, "tier check")["topics"][0]["objects"])
            written = read_all(cluster, topic)
            assert all(cluster.files(topic, partition)[0].stem.strip("0") for partition in range(PARTITIONS)), "old records left the disk"
            assert all(records == written[partition][offset : offset + len(records)] for partition, offset, records in samples)
            print(f"{sum(len(records) for *_, records in samples)} old records were read during the faults; {checked}")
        with store.cluster(pytestconfig, **properties) as cluster:
            print(ottla(cluster, "tier recover --yes"))
            assert read_all(cluster, topic) == written
