"""What slow, full and busy disks cost the clients of Ottla. Each row takes about a minute.

    tests/bench/run --program disks.py [--rows slow,full,upkeep,directory,pressure] [--ottla PATH]

slow       Each sync of the active controller's node takes 2 s, under full load. Two other nodes have a topic to themselves.
full       Somebody else fills the disk of one node of three. As root that is a tmpfs; otherwise writes fail as if it were full.
upkeep     Single records with acks=all while compaction, retention and new segments keep the disk busy.
directory  One of the two log directories of a single node is slow, and clients write to both.
pressure   How long write(2) takes while the kernel has more dirty pages than it allows. This row starts no node.

A row that compares alternates between its cases, so that all of them see the same machine. It needs `cc` for tests/shim/faulty.c.
"""
import argparse
import contextlib
import errno
import itertools
import json
import mmap
import multiprocessing
import os
import pathlib
import struct
import subprocess
import tempfile
import threading
import time
import urllib.request

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from failures import IMPATIENT, described, leaders, quorum_leader, spread_topic, until, whole
from servers import Cluster

HERE = pathlib.Path(__file__).resolve().parent
# Places in the file that steers tests/shim/faulty.c.
KNOBS = {"loaded": 0, "write_error": 2, "create_error": 4, "sync_delay_ms": 6, "write_delay_ms": 7, "failures_left": 8}
# A process that has threads of librdkafka must not fork.
PROCESSES = multiprocessing.get_context("spawn")


class FaultyCluster(Cluster):
    """Every node loads the shim. It covers the node's files below `faulty`, and `dirs` are the node's log directories."""

    def __init__(self, options, nodes, dirs=("log",), faulty="", **properties):
        super().__init__("ottla", nodes, options.ottla, **properties)
        self.dirs, self.faulty, self.knobs = dirs, faulty, {}
        self.library = self.directory / "faulty.so"
        subprocess.run(["cc", "-shared", "-fPIC", "-O2", "-o", self.library, HERE.parent / "shim/faulty.c", "-ldl"], check=True)

    def home(self, node):
        return self.directory / f"node-{node + 1}"

    def _write(self, node):
        self.properties["log.dirs"] = ",".join(str(self.home(node) / name) for name in self.dirs)
        self.properties["metadata.log.dir"] = self.home(node) / "metadata"
        super()._write(node)

    def _process(self, node):
        control = self.directory / f"knobs-{node + 1}"
        control.write_bytes(bytes(4096))
        with control.open("r+b") as file:
            self.knobs[node] = mmap.mmap(file.fileno(), 0)
        environment = {**os.environ, "LD_PRELOAD": str(self.library), "OTTLA_SHIM_CONTROL": str(control),
                       "OTTLA_SHIM_PREFIX": str(self.home(node) / self.faulty)}
        log = (self.directory / "server.log").open("ab")
        return subprocess.Popen([self.binary, "server", "--config", str(self._file(node))], stdout=log, stderr=log, env=environment)

    @contextlib.contextmanager
    def fault(self, node, **knobs):
        if not struct.unpack_from("q", self.knobs[node], 8 * KNOBS["loaded"])[0]:
            raise RuntimeError("the node has not loaded the shim: is the binary linked statically?")
        for name, value in knobs.items():
            struct.pack_into("q", self.knobs[node], 8 * KNOBS[name], value)
        try:
            yield
        finally:
            for name in knobs:
                struct.pack_into("q", self.knobs[node], 8 * KNOBS[name], 0)

    def metric(self, name):
        """Its value on each node."""
        pages = [urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=60).read().decode() for port in self.http]
        return [next(float(line.split()[1]) for line in page.splitlines() if line.startswith(f"{name} ")) for page in pages]


class Writer(threading.Thread):
    """Writes numbered records to one partition, one at a time. `waits` holds (when it began, seconds) of each."""

    def __init__(self, cluster, topic, partition, pause_s=0.002):
        super().__init__(daemon=True)
        self.producer = Producer({"bootstrap.servers": cluster.bootstrap, "acks": "all", "log_level": 0, **IMPATIENT})
        self.topic, self.partition, self.pause_s = topic, partition, pause_s
        self.waits, self.acknowledged, self.failed, self.ending = [], {}, 0, threading.Event()
        self.start()
        until(f"a first record in {topic}", lambda: self.waits, 60)

    def run(self):
        for number in itertools.count():
            if self.ending.is_set():
                return
            began = time.monotonic()
            self.producer.produce(self.topic, b"%0100d" % number, b"%d" % (number % 50), self.partition, on_delivery=self._delivered)
            while not self.producer.poll(1):
                pass
            self.waits.append((began, time.monotonic() - began))
            time.sleep(self.pause_s)

    def _delivered(self, error, message):
        if error:
            self.failed += 1
        else:
            self.acknowledged[message.offset()] = message.value()

    def finish(self):
        self.ending.set()
        self.join(120)
        if self.is_alive():
            raise RuntimeError(f"a record for {self.topic}-{self.partition} is not acknowledged")


class Periods(dict):
    """The times during which each case was measured."""

    def measure(self, case, seconds):
        began = time.monotonic()
        time.sleep(seconds)
        self.setdefault(case, []).append((began, time.monotonic()))

    def waits(self, case, writers):
        """Of the records that were under way during a case."""
        return [seconds for writer in writers for began, seconds in writer.waits
                if any(began < end and start < began + seconds for start, end in self[case])]


def percentile_ms(seconds, part):
    return sorted(seconds)[min(int(len(seconds) * part), len(seconds) - 1)] * 1e3


def consumer(cluster):
    return contextlib.closing(Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "disks", "enable.auto.commit": False,
                                        "enable.partition.eof": True, "log_level": 0}))


def watermarks(cluster, topic):
    """The first and the next offset of each partition."""
    with consumer(cluster) as client:
        return [client.get_watermark_offsets(TopicPartition(topic, index), 60) for index in leaders(cluster, topic)]


def missing(cluster, writer):
    """How many acknowledged records are not at their offsets."""
    left, deadline = dict(writer.acknowledged), time.monotonic() + 120
    with consumer(cluster) as client:
        client.assign([TopicPartition(writer.topic, writer.partition, 0)])
        while left and time.monotonic() < deadline:
            message = client.poll(1)
            if message is None:
                continue
            if message.error() and message.error().code() == KafkaError._PARTITION_EOF:
                break
            if not message.error() and left.get(message.offset()) == message.value():
                del left[message.offset()]
    return len(left)


@contextlib.contextmanager
def full_load(cluster, topic, records_per_second):
    load = subprocess.Popen([cluster.binary, "--server", f"127.0.0.1:{cluster.control[0]}", "perf", "produce", topic, "--quiet",
                             "--duration", "1h", "--record-size", "1024", "--batch-size", "262144", "--rate", str(records_per_second)],
                            stdout=subprocess.DEVNULL)
    try:
        yield
        if load.poll() is not None:
            raise RuntimeError(f"the load has ended with {load.returncode}")
    finally:
        load.kill()
        load.wait()


def slow(options):
    properties = {"log.retention.check.interval.ms": 500, "log.segment.delete.delay.ms": 0}
    with FaultyCluster(options, 3, **properties) as cluster:
        small = {"segment.bytes": str(32 << 20), "file.delete.delay.ms": "0"}
        loaded = spread_topic(cluster, "load", 3, **small, **{"retention.bytes": str(32 << 20)})
        carried = spread_topic(cluster, "carried", 3, **{"segment.ms": "2000"})
        victim = quorum_leader(cluster)
        others = [node for node in (1, 2, 3) if node != victim]
        admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
        apart = NewTopic("apart", 2, replica_assignment=[others, others[::-1]], config={"min.insync.replicas": "2"})
        admin.create_topics([apart])["apart"].result(30)
        until("the leaders", lambda: sorted(leaders(cluster, "apart").values()) == others)
        elsewhere = [Writer(cluster, "apart", index) for index in range(2)]
        here = [Writer(cluster, carried, index, pause_s=0.01) for index in range(3)]
        counters = {"elections of a partition's leader": "leader_elections_total", "fencings": "broker_fencings_total"}

        def counts():
            return {"elections of the active controller": max(cluster.metric("ottla_controller_raft_term")),
                    **{what: sum(cluster.metric(f"ottla_controller_{name}")) for what, name in counters.items()}}

        def loaded_records():
            return sum(end for _, end in watermarks(cluster, loaded))

        before, periods, records = counts(), Periods(), {"usual": 0, "slow": 0}
        with full_load(cluster, loaded, options.rate):
            time.sleep(2)
            for case, delay_ms in [("usual", 0), ("slow", 2_000)] * options.rounds:
                records[case] -= loaded_records()
                with cluster.fault(victim - 1, sync_delay_ms=delay_ms):
                    periods.measure(case, options.seconds)
                records[case] += loaded_records()
                # Syncs that have begun are still slow.
                time.sleep(delay_ms / 1e3)
        for writer in elsewhere + here:
            writer.finish()
        out = {what: count - before[what] for what, count in counts().items()}
        for case in periods:
            out[f"{case}: load MB/s"] = records[case] * 1024 / 1e6 / (options.seconds * options.rounds)
            out[f"{case}: p99 ms, partitions on the other nodes"] = percentile_ms(periods.waits(case, elsewhere), 0.99)
            out[f"{case}: p99 ms, partitions on all nodes"] = percentile_ms(periods.waits(case, here), 0.99)
            out[f"{case}: longest ms, partitions on all nodes"] = percentile_ms(periods.waits(case, here), 1)
        p99 = "p99 ms, partitions on the other nodes"
        out["ratio of p99, partitions on the other nodes"] = out[f"slow: {p99}"] / out[f"usual: {p99}"]
        return {**out, **read_back(cluster, elsewhere + here)}


def read_back(cluster, writers):
    return {"acknowledged records": sum(len(writer.acknowledged) for writer in writers),
            "of them missing": sum(missing(cluster, writer) for writer in writers),
            "failed records": sum(writer.failed for writer in writers)}


@contextlib.contextmanager
def filled(directory):
    filler = directory / "filler"
    try:
        with filler.open("wb", buffering=0) as file:
            while True:
                file.write(bytes(1 << 20))
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise
    try:
        yield
    finally:
        filler.unlink()


def full(options):
    # By default, leadership returns to the preferred replica only every five minutes.
    cluster = FaultyCluster(options, 3, dirs=("disk/log",), faulty="disk", **{"leader.imbalance.check.interval.seconds": 1})
    disk = cluster.home(0) / "disk"
    disk.mkdir(parents=True)
    is_real = subprocess.run(["mount", "-t", "tmpfs", "-o", "size=128m", "tmpfs", disk], stderr=subprocess.DEVNULL).returncode == 0
    with contextlib.ExitStack() as stack:
        # The first one also covers a start that fails; the second comes before the directory is removed.
        unmount = ["umount", "--lazy", "--quiet", disk]
        stack.callback(subprocess.run, unmount, stderr=subprocess.DEVNULL)
        stack.enter_context(cluster)
        stack.callback(subprocess.run, unmount, stderr=subprocess.DEVNULL)
        topic = spread_topic(cluster, "full", 6)
        preferred = {partition.id: partition.replicas[0] for partition in described(cluster, topic)}
        writers = [Writer(cluster, topic, index) for index in preferred]
        periods, in_sync, leading = Periods(), [], []
        for _ in range(options.rounds):
            no_space = {"write_error": errno.ENOSPC, "create_error": errno.ENOSPC, "failures_left": -1}
            with filled(disk) if is_real else cluster.fault(0, **no_space):
                periods.measure("full", 4)
                if 1 in leaders(cluster, topic).values():
                    raise RuntimeError("the node with the full disk still leads")
            began = time.monotonic()
            whole(cluster, topic)
            in_sync.append(time.monotonic() - began)
            until("the preferred leaders", lambda: leaders(cluster, topic) == preferred)
            leading.append(time.monotonic() - began)
        for writer in writers:
            writer.finish()
        return {"the disk is a tmpfs": int(is_real),
                "longest time until every partition takes writes ms": percentile_ms(periods.waits("full", writers), 1),
                "with room again: longest time until in sync s": max(in_sync),
                "with room again: longest time until it leads s": max(leading), **read_back(cluster, writers)}


def churn(bootstrap, topic, ending):
    """Writes about 2 MB per second, with few keys."""
    producer, value = Producer({"bootstrap.servers": bootstrap, "acks": "all", "log_level": 0}), os.urandom(10_000)
    for number in itertools.count():
        if ending.wait(0.005):
            break
        producer.produce(topic, value, b"%d" % (number % 100))
        producer.poll(0)
    producer.flush(30)


@contextlib.contextmanager
def beside(work, *arguments):
    """Runs work in another process, until its last argument is set."""
    ending = PROCESSES.Event()
    process = PROCESSES.Process(target=work, args=(*arguments, ending))
    process.start()
    try:
        yield
    finally:
        ending.set()
        process.join()
    if process.exitcode:
        raise RuntimeError(f"{work.__name__} has ended with {process.exitcode}")


def upkeep(options):
    """The measured partition itself is compacted and gets new segments too. `writes` has the other writer, but no upkeep."""
    properties = {"log.retention.check.interval.ms": 500, "log.cleaner.backoff.ms": 100}
    with FaultyCluster(options, options.nodes, **properties) as cluster:
        busy = {"cleanup.policy": "compact,delete", "retention.ms": "1500", "segment.ms": "250", "file.delete.delay.ms": "0",
                "min.cleanable.dirty.ratio": "0.01"}
        cases = {"idle": ({}, False), "writes": ({}, True), "upkeep": (busy, True)}
        waits = {case: [] for case in cases}
        for case, (configs, _) in cases.items():
            for name in (case, f"{case}-other"):
                spread_topic(cluster, name, 1, **configs)
        for case, (_, has_other) in list(cases.items()) * options.rounds:
            periods = Periods()
            with beside(churn, cluster.bootstrap, f"{case}-other") if has_other else contextlib.nullcontext():
                writer = Writer(cluster, case, 0, pause_s=0.0005)
                time.sleep(1)
                periods.measure(case, options.seconds * 2 / 3)
                writer.finish()
            waits[case] += periods.waits(case, [writer])
            if case == "upkeep":
                until("retention", lambda: all(start == end for start, end in watermarks(cluster, "upkeep-other")))
            os.sync()
        out = {}
        for case in cases:
            out[f"{case}: records"] = len(waits[case])
            for name, part in [("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999), ("longest", 1)]:
                out[f"{case}: {name} ms"] = percentile_ms(waits[case], part)
        for case in ("idle", "writes"):
            out[f"ratio of p99.9, upkeep to {case}"] = out["upkeep: p99.9 ms"] / out[f"{case}: p99.9 ms"]
        out["compactions"] = sum(cluster.metric("ottla_compactions_total"))
        return out


def directory(options):
    properties = {"log.retention.check.interval.ms": 500, "log.cleaner.backoff.ms": 100}
    with FaultyCluster(options, 1, dirs=("slow", "other"), faulty="slow", **properties) as cluster:
        topic = spread_topic(cluster, "both", 8, **{"cleanup.policy": "compact,delete", "retention.ms": "5000", "segment.ms": "1000"})
        writers = [Writer(cluster, topic, index, pause_s=0.005) for index in range(8)]
        where = {name: [writer for writer in writers if (cluster.home(0) / name / f"{topic}-{writer.partition}").exists()]
                 for name in cluster.dirs}
        cases = {"usual": {}, "syncs take 5 s": {"sync_delay_ms": 5_000}, "writes take 0.2 s": {"write_delay_ms": 200}}
        periods = Periods()
        for case, knobs in list(cases.items()) * options.rounds:
            with cluster.fault(0, **knobs):
                periods.measure(case, options.seconds / 2)
            time.sleep(max(knobs.values(), default=0) / 1e3)
        for writer in writers:
            writer.finish()
        return {f"{case}: {name} ms, {place} directory": percentile_ms(periods.waits(case, where[place]), part)
                for case in cases for place in where for name, part in [("p99", 0.99), ("longest", 1)]}


def dirty_bytes(name):
    """A figure of /proc/vmstat that counts pages."""
    return int(dict(line.split() for line in pathlib.Path("/proc/vmstat").read_text().splitlines())[name]) * mmap.PAGESIZE


def make_dirty(path, size, ending):
    block = os.urandom(1 << 20)
    with open(path, "wb", buffering=0) as file:
        for position in itertools.cycle(range(0, size, len(block))):
            if ending.is_set():
                return
            os.pwrite(file.fileno(), block, position)


def pressure(options):
    """Appends 16 KiB every millisecond, as a log would, beside a process that writes as fast as it can."""
    limit = dirty_bytes("nr_dirty_threshold")
    size = int(options.pressure_gb * 1e9) if options.pressure_gb else limit * 5 // 4
    block, out = os.urandom(16 << 10), {"limit of dirty pages MB": limit / 1e6}
    with tempfile.TemporaryDirectory(prefix="bench-pressure-") as folder, open(f"{folder}/log", "wb", buffering=0) as log:
        for case, seconds in [("idle", options.seconds), ("pressure", 4 * options.seconds)]:
            with beside(make_dirty, f"{folder}/other", size) if case == "pressure" else contextlib.nullcontext():
                took, dirty, deadline = [], 0, time.monotonic() + seconds
                while time.monotonic() < deadline:
                    began = time.perf_counter()
                    log.write(block)
                    took.append(time.perf_counter() - began)
                    if len(took) % 100 == 0:
                        dirty = max(dirty, dirty_bytes("nr_dirty") + dirty_bytes("nr_writeback"))
                    time.sleep(0.001)
            # The kernel slows writers down from about three quarters of the limit on.
            out[f"{case}: most dirty pages MB"] = dirty / 1e6
            for name, part in [("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999), ("longest", 1)]:
                out[f"{case}: {name} ms"] = percentile_ms(took, part)
    return out


ROWS = {row.__name__: row for row in (slow, full, upkeep, directory, pressure)}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", default=",".join(ROWS))
    parser.add_argument("--ottla", default=str(HERE.parent.parent / "target/release/ottla"))
    parser.add_argument("--rounds", type=int, default=3, help="how often a row measures each case")
    parser.add_argument("--seconds", type=float, default=8, help="about how long it measures a case each time")
    parser.add_argument("--rate", type=int, default=0, help="slow: records of 1 KiB per second of the load; 0 means as many as possible")
    parser.add_argument("--nodes", type=int, default=3, help="upkeep: how many nodes")
    parser.add_argument("--pressure-gb", type=float, help="pressure: size of the file; by default a quarter more than may be dirty")
    parser.add_argument("--out", help="a file for the figures as JSON")
    options = parser.parse_args()
    figures = {}
    for row in options.rows.split(","):
        figures[row] = ROWS[row](options)
        print(f"| {row} | |\n|---|---|")
        for what, figure in figures[row].items():
            print(f"| {what} | {figure:.0f} |" if figure >= 100 else f"| {what} | {figure:.3g} |")
        print(flush=True)
    if options.out:
        pathlib.Path(options.out).write_text(json.dumps(figures, indent=1))


if __name__ == "__main__":
    main()
