"""Compares two builds of Ottla: tests/bench/run --program builds.py BEFORE AFTER [--nodes 3] [--security tls]

On a virtual machine, two runs of the same build can differ by a factor of three. So both clusters run at the same time here, and take turns
in small steps: one record for latency, 50 MB for CPU time. The table shows medians, and percentiles over all records.
"""
import argparse
import statistics
import tempfile
import time

from confluent_kafka import Producer

from clusters import create, kcat, lines_file
from servers import Cluster

STEP_MEGABYTES = 50
WARM_UP_RECORDS = 1000


def in_turns(count):
    """The number of each step with the build whose turn it is. Each build goes first half of the time."""
    return ((step, build) for step in range(count) for build in ((0, 1), (1, 0))[step % 2])


def latency(clusters, options):
    settings = {"acks": "all", "linger.ms": 0, "log_level": 0}
    producers = [Producer({"bootstrap.servers": cluster.bootstrap, **settings, **cluster.client}) for cluster in clusters]
    for cluster in clusters:
        create(cluster, "latency", 1)
    samples_ms = ([], [])
    for step, build in in_turns(WARM_UP_RECORDS + options.records):
        began = time.perf_counter()
        producers[build].produce("latency", b"x" * 100)
        assert producers[build].flush(30) == 0
        if step >= WARM_UP_RECORDS:
            samples_ms[build].append((time.perf_counter() - began) * 1e3)
    quantiles = [statistics.quantiles(samples, n=1000) for samples in samples_ms]
    return {f"p{rank / 10:g} latency (ms)": [each[rank - 1] for each in quantiles] for rank in (500, 990, 999)}


def warm_up_pages(megabytes):
    """Fills pages of the cache and frees them for the next step. Memory that a virtual machine has not used for a while costs several
    times as much, which would hide what the builds do."""
    with tempfile.TemporaryFile() as file:
        for _ in range(megabytes):
            file.write(bytes(1 << 20))


def cpu_time(clusters, options):
    path = lines_file(STEP_MEGABYTES, options.record_bytes)
    gigabytes = path.stat().st_size / 1e9
    spent = {"produce": ([], []), "consume": ([], [])}
    for step, build in in_turns(options.steps):
        cluster = clusters[build]
        topic = create(cluster, f"step-{step}")
        warm_up_pages(2 * STEP_MEGABYTES * cluster.count)
        before = cluster.cpu_seconds()
        with path.open("rb") as lines:
            kcat(cluster, "-P", "-t", topic, "-z", options.codec, "-X", "acks=all", "-X", "linger.ms=5", stdin=lines)
        between = cluster.cpu_seconds()
        kcat(cluster, "-C", "-t", topic, "-o", "beginning", "-e", "-X", "fetch.wait.max.ms=10")
        spent["produce"][build].append((between - before) / gigabytes)
        spent["consume"][build].append((cluster.cpu_seconds() - between) / gigabytes)
    return {f"{name} CPU time (s/GB)": [statistics.median(each) for each in samples] for name, samples in spent.items()}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs=2, metavar="BINARY")
    parser.add_argument("--nodes", type=int, default=1)
    parser.add_argument("--security", default="plain", choices=("plain", "tls"))
    parser.add_argument("--codec", default="none")
    parser.add_argument("--record-bytes", type=int, default=1024)
    parser.add_argument("--records", type=int, default=30_000, help="for latency; 0 leaves it out")
    parser.add_argument("--steps", type=int, default=30, help=f"of {STEP_MEGABYTES} MB, for CPU time")
    options = parser.parse_args()
    before, after = (Cluster("ottla", options.nodes, binary, options.security) for binary in options.binaries)
    with before, after:
        figures = (latency((before, after), options) if options.records else {}) | cpu_time((before, after), options)
    print("| measurement | before | after | after / before |\n|---|---|---|---|")
    for name, (old, new) in figures.items():
        print(f"| {name} | {old:.3g} | {new:.3g} | {new / old:.2f} |")


if __name__ == "__main__":
    main()
