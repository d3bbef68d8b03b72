"""Measures what docs/tiered-storage.md states. Run it with -s, a release build and a quiet machine."""
import collections
import concurrent.futures
import contextlib
import itertools
import os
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


@contextlib.contextmanager
def store_on_idle_cores():
    """Threads inherit their scheduling policy, so the store's threads only get what nobody else needs."""
    with concurrent.futures.ThreadPoolExecutor(1, initializer=yield_to_others) as thread, thread.submit(Store).result() as store:
        yield store


def yield_to_others():
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))


def test_latency_beside_fifty_readers_of_old_records(pytestconfig):
    """The store and the readers stand for other machines, so they get only idle cores. Each reader takes 200 kB/s, or pauses."""
    # Many short pairs, because the noise of a machine changes within seconds.
    pairs_count, readers_count, step_bytes = 101, 50, 20_000
    with store_on_idle_cores() as store, store.cluster(pytestconfig, **{"ottla.tier.cache.bytes": 256 * MIB}) as cluster:
        old, live = cluster.topic(partitions=readers_count, **TIERED, **{"segment.bytes": 16 * MIB}), cluster.topic(**TIERED)
        ottla(cluster, f"perf produce {old} --records {readers_count * 3_500} --record-size 10000 --batch-size 100000")
        eventually(600, "old segments leave the disks", lambda: all(len(cluster.files(old, one)) == 1 for one in range(readers_count)))
        os.sync()

        def drain(is_over):
            yield_to_others()
            read_bytes, began = 0, time.monotonic()
            for step in itertools.count(1):
                read_bytes += sum(len(reader.stdout.read(step_bytes)) for reader in readers)
                if is_over.wait(began + step / 10 - time.monotonic()):
                    return read_bytes / (time.monotonic() - began)

        def p99():
            time.sleep(0.25)
            return document(cluster, f"perf latency {live} --records 2000")["read"]["p99_ms"]

        def p99_beside_readers():
            is_over = threading.Event()
            with concurrent.futures.ThreadPoolExecutor(1) as thread:
                rate = thread.submit(drain, is_over)
                try:
                    measured = p99()
                finally:
                    is_over.set()
            rates.append(rate.result())
            return measured

        with contextlib.ExitStack() as running:
            readers, rates = [], []
            for number in range(readers_count):
                line = command(cluster, f"consume {old} --partition {number} --from beginning --format %v")
                readers.append(running.enter_context(subprocess.Popen(["chrt", "--idle", "0", *line], stdout=subprocess.PIPE)))
                running.callback(readers[-1].kill)
            # Starting them is not part of the measurement, and neither is the first round.
            assert all(reader.stdout.read(step_bytes) for reader in readers)
            p99_beside_readers()
            downloads = -store.requests_for_records().count("GET")
            pairs = [(p99(), p99_beside_readers()) for _ in range(pairs_count)]
            downloads += store.requests_for_records().count("GET")
        ratios = [beside / alone for alone, beside in pairs]
        low, median, high = statistics.quantiles(ratios)
        print("median p99 in ms without and with readers:", *map(statistics.median, zip(*pairs)))
        print(f"median ratio {median:.2f} (quartiles {low:.2f}, {high:.2f}); {statistics.median(rates) / 1e6:.1f} MB/s read; {downloads} GETs")
        assert downloads > readers_count and statistics.median(rates) > 8e6, "the readers did not load the nodes"
        assert median <= 1.1
