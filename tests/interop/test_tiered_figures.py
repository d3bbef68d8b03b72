"""Measures what docs/tiered-storage.md states. Run it with -s, a release build and a quiet machine."""
import collections
import contextlib
import statistics
import subprocess
import threading
import time

import pytest
from programs import eventually
from s3_store import MIB, TIERED, Store, command, document, is_all_stored, ottla

pytestmark = [pytest.mark.long, pytest.mark.ottla_only, pytest.mark.timeout(3_600)]


def records(cluster, topic):
    return sorted(ottla(cluster, f"consume {topic} --from beginning --exit-at-end --format %p,%o,%v\n").splitlines())


def settings(cluster):
    group = document(cluster, "group describe readers")["groups"][0]
    assert len(group["partitions"]) == 1_000
    return group["partitions"], ottla(cluster, "apply --export")


def test_a_thousand_partitions_come_back(pytestconfig):
    with Store() as store:
        properties = {"ottla.tier.upload.interval.ms": 5_000, "remote.log.manager.task.interval.ms": 1_000}
        with store.cluster(pytestconfig, **properties) as cluster:
            topics = [cluster.topic(partitions=100, **TIERED) for _ in range(10)]
            ottla(cluster, "quota set --user alice producer_byte_rate=123456")
            for topic in topics:
                ottla(cluster, f"perf produce {topic} --records 10000 --batch-size 2000")
                ottla(cluster, f"group reset readers --topic {topic} --to 7 --execute")
            written = [records(cluster, topic) for topic in topics]
            # The stated bound: one upload interval and one round.
            time.sleep(6)
            eventually(60, "everything is uploaded", lambda: all(is_all_stored(cluster, topic) for topic in topics))
            before = settings(cluster)
            for number in (1, 2, 3):
                cluster.kill(number)
        with store.cluster(pytestconfig, **properties) as cluster:
            store.requests.clear()
            began = time.monotonic()
            ottla(cluster, "tier recover --yes")
            recovered_s, requests = time.monotonic() - began, len(store.requests)
            assert [records(cluster, topic) for topic in topics] == written
            print(f"recovered in {recovered_s:.1f} s with {requests} requests; all records read after {time.monotonic() - began:.1f} s")
            assert settings(cluster) == before


@pytest.mark.parametrize("partitions", [1, 100])
def test_requests_for_each_gigabyte(pytestconfig, partitions):
    """1 TB a month is 1.39 GB an hour. Here an hour takes 30 seconds."""
    hours, hour_s, hour_bytes = 2, 30, 1_390_000_000
    with Store() as store, store.cluster(pytestconfig, **{"ottla.tier.upload.interval.ms": hour_s * 1_000}) as cluster:
        topic = cluster.topic(partitions=partitions, **TIERED)
        store.requests.clear()
        size = f"--record-size 100000 --batch-size {MIB // 2}"
        ottla(cluster, f"perf produce {topic} --records {hours * hour_bytes // 100_000} --rate {hour_bytes // hour_s // 100_000} {size}")
        eventually(300, "everything is uploaded", lambda: is_all_stored(cluster, topic))
        methods = collections.Counter("LIST" if "list-type" in path else method for method, path in store.requests)
        gigabytes = hours * hour_bytes / 1e9
        paid = sum(methods[method] for method in ("PUT", "POST", "LIST")) / gigabytes
        print(f"{partitions} partitions: {paid:.1f} PUT, POST and LIST per GB; {dict(methods)} for {gigabytes} GB")
        assert paid < 19


def test_latency_beside_fifty_readers_of_old_records(pytestconfig):
    """Each reader gets 200 kB/s, so that the cores, which the store and the readers share with the nodes, are not the limit."""
    with Store() as store, store.cluster(pytestconfig, **{"ottla.tier.cache.bytes": 256 * MIB}) as cluster:
        old, live = cluster.topic(partitions=6, **TIERED, **{"segment.bytes": 16 * MIB}), cluster.topic(**TIERED)
        ottla(cluster, f"perf produce {old} --records 60000 --record-size 10000 --batch-size 100000")
        eventually(120, "old segments leave the disks", lambda: all(len(cluster.files(old, one)) == 1 for one in range(6)))

        def p99(readers):
            with contextlib.ExitStack() as running:
                for number in range(readers):
                    line = f"consume {old} --partition {number % 6} --from {number * 100} --format %v"
                    reader = running.enter_context(subprocess.Popen(command(cluster, line), stdout=subprocess.PIPE))
                    running.callback(reader.kill)
                    pipes.append(reader.stdout)
                draining = threading.Thread(target=drain)
                draining.start()
                time.sleep(3)
                measured = document(cluster, f"perf latency {live} --records 5000")
                pipes.clear()
                draining.join()
                return measured["read"]["p99_ms"]

        def drain():
            while pipes:
                for pipe in list(pipes):
                    pipe.read(20_000)
                time.sleep(0.1)

        pipes = []
        pairs = [(p99(0), p99(50)) for _ in range(5)]
        downloads = store.requests_for_records().count("GET")
        print(f"p99 in ms without and with readers: {pairs}; median ratio {statistics.median(b / a for a, b in pairs):.2f}; {downloads} GETs")
        assert downloads > 50
