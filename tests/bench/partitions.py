"""What many partitions cost.

    tests/bench/partitions [--rows idle,create,topics,stop,restart] [--products ottla,kafka] [--ottla PATH]

row      nodes  partitions  what it measures
idle     1      10,000      memory, open files and CPU of a node that nobody uses, and its restart
create   1      10,000      from CreateTopics until every partition has acknowledged a record
topics   1      3,000       the same for topics of 3 partitions; their deletion until no node has their directories; both again
stop     3      30,000      from SIGTERM to all nodes until the last has ended: just after a write to each partition, and when idle
restart  3      100,000     from the start of one node, after a clean stop, until all its replicas are in sync

--nodes, --replicas and --partitions replace these numbers. Each node has a replica of each partition unless you say otherwise.
A topic has 1,000 partitions, except in `topics`. In `idle`, memory is resident memory above that of the same node without the
partitions. A replica takes 8 KiB of disk, and 12 KiB with a record. Kafka keeps a file open for each replica, and two or more
once it is written to: raise the limit (`ulimit -n 400000`), or lower --partitions.
"""
import argparse
import json
import os
import pathlib
import re
import resource
import signal
import sys
import time
import urllib.request

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from all_partitions import await_in_sync, described, repeat_until, write_to_all
from servers import Cluster

HERE = pathlib.Path(__file__).resolve().parent
TOPIC_PARTITIONS = 1000
# Logs give their files and buffers back after ten to twenty seconds without an append.
REST_SECONDS = 25


def topics(count):
    return [(f"many-{n}", min(TOPIC_PARTITIONS, count - n * TOPIC_PARTITIONS)) for n in range(-(-count // TOPIC_PARTITIONS))]


def producer(cluster):
    return Producer({"bootstrap.servers": cluster.bootstrap, "acks": "all", "log_level": 0, "linger.ms": 20, "message.timeout.ms": 120_000,
                     "topic.metadata.refresh.interval.ms": 500, "reconnect.backoff.ms": 10, "reconnect.backoff.max.ms": 200})


def connect(cluster):
    """An admin client. The nodes have created, written and deleted a topic before, so that no row measures their start."""
    admin, first = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0}), [("first", cluster.count)]
    repeat_until("all nodes serve", lambda: len(admin.list_topics(timeout=60).brokers) == cluster.count)
    create(admin, first, cluster.count)
    write_to_all(cluster.kafka[0], first)
    delete(cluster, admin, first)
    return admin


def create(admin, names, replicas):
    """Kafka refuses a request that needs more than 10,000 metadata records."""
    step = max(1, 5000 // names[0][1])
    for at in range(0, len(names), step):
        new = [NewTopic(topic, partitions, replicas) for topic, partitions in names[at : at + step]]
        for created in admin.create_topics(new, operation_timeout=300, request_timeout=300).values():
            created.result(300)


def delete(cluster, admin, names):
    """Both products answer before they have renamed all directories, and remove the files a minute later."""
    for deleted in admin.delete_topics([topic for topic, _ in names], operation_timeout=300, request_timeout=300).values():
        deleted.result(300)
    directories = {f"{topic}-{index}" for topic, count in names for index in range(count)}
    repeat_until("the directories are renamed",
                 lambda: all(directories.isdisjoint(os.listdir(data)) for data in cluster.directory.glob("data-*")))


def troubles(cluster):
    """What Ottla's nodes have counted so far. No metric counts heartbeats between controllers, so those come from the log."""
    if cluster.product != "ottla":
        return {}
    pages = "".join(urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=60).read().decode() for port in cluster.http)

    def values(name):
        return [float(value) for value in re.findall(rf"^ottla_{name} (\S+)$", pages, re.MULTILINE)]

    return {
        "missed answers of controllers": (cluster.directory / "server.log").read_text().count("a controller does not respond"),
        "elections of a controller": max(values("controller_raft_term")),
        "fenced brokers": sum(values("controller_broker_fencings_total")),
        "elections of partition leaders": sum(values("controller_leader_elections_total")),
        "replicas that left the ISR": sum(values("isr_shrinks_total")),
    }


def troubles_since(cluster, before):
    return {what: count - before[what] for what, count in troubles(cluster).items()}


def seconds(work, *arguments):
    began = time.monotonic()
    work(*arguments)
    return time.monotonic() - began


def open_files(cluster):
    return sum(len(list(pathlib.Path(f"/proc/{process.pid}/fd").iterdir())) for process in cluster.processes)


def at_rest(cluster):
    """Resident KiB and open files after everything has settled; and the CPU of doing nothing."""
    time.sleep(REST_SECONDS)
    cpu = cluster.cpu_seconds()
    time.sleep(10)
    return cluster.resident_mib() * 1024, open_files(cluster), (cluster.cpu_seconds() - cpu) * 10


def restart(cluster, last):
    began = time.monotonic()
    cluster.stop()
    stopped = time.monotonic()
    cluster.start()
    out, failed = producer(cluster), []
    out.produce(*last, on_delivery=lambda error, _: error and failed.append(error))
    assert out.flush(300) == 0 and not failed, failed
    return stopped - began, time.monotonic() - stopped


def idle_row(cluster, partitions, replicas):
    names = topics(partitions)
    name, count = names[-1]
    cluster.stop()
    cluster.start()
    base_kib, _, base_cpu = at_rest(cluster)
    out = {"creation s": seconds(create, connect(cluster), names, replicas)}
    out["a record in each s"] = seconds(write_to_all, cluster.kafka[0], names)
    written_kib, _, _ = at_rest(cluster)
    out["clean stop s"], out["restart s"] = restart(cluster, (name, b"x", None, count - 1))
    kib, out["open files"], cpu = at_rest(cluster)
    out["KiB a replica, written to once"] = (written_kib - base_kib) / (partitions * replicas)
    out["KiB a replica, after the restart"] = (kib - base_kib) / (partitions * replicas)
    out["idle CPU %"] = cpu
    out["idle CPU % without partitions"] = base_cpu
    # Nothing was written since: the second stop is that of an idle node.
    out["clean stop of an idle node s"], out["second restart s"] = restart(cluster, (name, b"x", None, count - 1))
    return out


def create_row(cluster, partitions, replicas):
    admin, names = connect(cluster), topics(partitions)
    before, cpu = troubles(cluster), cluster.cpu_seconds()
    answered = seconds(create, admin, names, replicas)
    writable = answered + seconds(write_to_all, cluster.kafka[0], names)
    out = {"CreateTopics answered s": answered, "all have taken a record s": writable, "CPU s": cluster.cpu_seconds() - cpu}
    # The first flush of the new logs follows, and may delay the controllers too.
    time.sleep(5)
    return out | troubles_since(cluster, before)


def topics_row(cluster, partitions, replicas):
    admin, names = connect(cluster), [(f"small-{n}", 3) for n in range(partitions // 3)]
    before, cpu, out = troubles(cluster), cluster.cpu_seconds(), {}
    for again in ("", " again"):
        answered = seconds(create, admin, names, replicas)
        out[f"created{again}, and all have taken a record s"] = answered + seconds(write_to_all, cluster.kafka[0], names)
        out[f"deleted{again} s"] = seconds(delete, cluster, admin, names)
    out["all four s"] = sum(out.values())
    out["CPU s"] = cluster.cpu_seconds() - cpu
    return out | troubles_since(cluster, before)


def stop_row(cluster, partitions, replicas):
    admin, names = connect(cluster), topics(partitions)
    before = troubles(cluster)
    out = {"created, and all have taken a record s": seconds(create, admin, names, replicas) + seconds(write_to_all, cluster.kafka[0], names)}
    out |= troubles_since(cluster, before)
    del admin
    for what in ("stop after the first write s", "stop after another write s", "stop without a write s"):
        if not cluster.processes:
            cluster.start()
            await_in_sync(cluster.kafka[0], names, replicas)
        if "another" in what:
            write_to_all(cluster.kafka[0], names)
        out[what] = seconds(cluster.stop)
    return out


def restart_row(cluster, partitions, replicas):
    names, last = topics(partitions), cluster.count - 1
    create(connect(cluster), names, replicas)
    write_to_all(cluster.kafka[0], names)
    await_in_sync(cluster.kafka[0], names, replicas)
    out = {"stop of one node s": seconds(cluster.end, last, signal.SIGTERM)}
    if cluster.count > 1:
        # Otherwise an old answer could pass for the new one.
        repeat_until("the others know of the stop",
                     lambda: any(not leader or in_sync < replicas for leader, in_sync in described(cluster.kafka[0]).values()))
    out["start until in sync s"] = seconds(cluster.spawn, last) + seconds(await_in_sync, cluster.kafka[0], names, replicas)
    out["resident KiB a replica"] = cluster.resident_mib() * 1024 / (partitions * replicas)
    return out


ROWS = {"idle": (idle_row, 1, 10_000), "create": (create_row, 1, 10_000), "topics": (topics_row, 1, 3_000),
        "stop": (stop_row, 3, 30_000), "restart": (restart_row, 3, 100_000)}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", default="idle")
    parser.add_argument("--nodes", type=int)
    parser.add_argument("--replicas", type=int)
    parser.add_argument("--partitions", type=int)
    parser.add_argument("--products", default="ottla,kafka")
    parser.add_argument("--ottla", default=str(HERE.parent.parent / "target/release/ottla"))
    parser.add_argument("--out", help="a file for the figures as JSON")
    options = parser.parse_args()
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    products, figures = options.products.split(","), {}
    for row in options.rows.split(","):
        measure, nodes, partitions = ROWS[row]
        nodes, partitions = options.nodes or nodes, options.partitions or partitions
        replicas, found = options.replicas or nodes, figures.setdefault(row, {})
        for product in products:
            with Cluster(product, nodes, options.ottla) as cluster:
                found[product] = measure(cluster, partitions, replicas)
            print(f"{row}, {product}: done", file=sys.stderr)
        print(f"| {row}: partitions {partitions}, replicas {replicas}, nodes {nodes} | " + " | ".join(products) + " |")
        print("|---" * (len(products) + 1) + "|")
        for what in dict.fromkeys(what for product in products for what in found[product]):
            cells = (f"{found[product][what]:.3g}" if what in found[product] else "" for product in products)
            print(f"| {what} | " + " | ".join(cells) + " |")
        print(flush=True)
    if options.out:
        pathlib.Path(options.out).write_text(json.dumps(figures, indent=1))


if __name__ == "__main__":
    main()
