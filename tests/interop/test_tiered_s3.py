"""Tiered storage against a server that speaks the S3 protocol (moto), also while that server refuses everything."""
import os
import time
import urllib.request

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from programs import eventually
from s3_store import MIB, TIERED, Store

pytestmark = [pytest.mark.long, pytest.mark.ottla_only]


@pytest.fixture
def store():
    with Store() as store:
        yield store


@pytest.fixture
def cluster(pytestconfig, store):
    with store.cluster(pytestconfig) as cluster:
        yield cluster


def produce(cluster, topic, count):
    values = [os.urandom(100_000) for _ in range(count)]
    failures = []
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "batch.num.messages": 1})
    for value in values:
        producer.produce(topic, value, partition=0, on_delivery=lambda error, _: error and failures.append(error))
    assert producer.flush(120) == 0 and not failures
    return values


def consume(cluster, topic, offset, count, seconds=120):
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "unused", "auto.offset.reset": "error"})
    consumer.assign([TopicPartition(topic, 0, offset)])
    values, deadline = [], time.monotonic() + seconds
    while len(values) < count and time.monotonic() < deadline:
        if message := consumer.poll(0.5):
            assert message.error() is None
            values.append(message.value())
    consumer.close()
    return values


def await_only_active_segments(cluster, topic):
    eventually(90, "old segments leave all disks", lambda: all(len(cluster.files(topic, number=n)) == 1 for n in (1, 2, 3)))


def test_a_large_segment_goes_up_in_pieces_and_is_deleted_with_its_topic(cluster, store):
    topic = cluster.topic(**TIERED, **{"segment.bytes": 140 * MIB})
    store.requests.clear()
    values = produce(cluster, topic, 1500)
    await_only_active_segments(cluster, topic)
    # Begin, two pieces, complete; and each follower looks for the object.
    assert sorted(store.requests_for_records()) == ["HEAD", "HEAD", "POST", "POST", "PUT", "PUT"]
    assert [size // MIB for size in store.sizes()] == [139]
    cluster.kill(cluster.leader(topic))
    assert consume(cluster, topic, 0, len(values)) == values
    admin = cluster.admin()
    admin.delete_topics([topic])[topic].result(60)
    eventually(90, "the objects are deleted", lambda: not store.sizes())


def test_new_records_do_not_wait_for_a_store_that_is_down(cluster, store):
    topic = cluster.topic(**TIERED, **{"segment.bytes": MIB})
    old = produce(cluster, topic, 35)
    await_only_active_segments(cluster, topic)
    store.fault = "refuses"
    new = produce(cluster, topic, 35)
    metrics = f"http://127.0.0.1:{cluster.http[cluster.leader(topic) - 1]}/metrics"
    eventually(60, "the outage is reported", lambda: b"ottla_tier_store_up 0" in urllib.request.urlopen(metrics).read())
    assert consume(cluster, topic, 35, 35) == new
    assert consume(cluster, topic, 0, 1, seconds=3) == [], "it neither gets records nor skips them"
    store.fault = None
    await_only_active_segments(cluster, topic)
    assert consume(cluster, topic, 0, 70) == old + new
    admin = cluster.admin()
    for deleted in admin.delete_records([TopicPartition(topic, 0, 45)]).values():
        deleted.result(60)
    eventually(90, "only objects with later records are left", lambda: len(store.sizes()) == 2)
