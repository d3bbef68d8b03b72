"""Measures the schema registry: tests/bench/run --program registries.py [--ottla PATH]"""
import argparse
import concurrent.futures
import http.client
import json
import pathlib
import statistics
import struct
import threading
import time

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

import servers


class Registry:
    """One connection to the registry of one node."""

    def __init__(self, port):
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)

    def call(self, method, path, body=None):
        """The status and the body of the response; 0 if the connection has failed."""
        try:
            self.connection.request(method, path, body and json.dumps(body), {"Content-Type": "application/json"})
            response = self.connection.getresponse()
            return response.status, json.loads(response.read())
        except (OSError, http.client.HTTPException) as error:
            self.connection.close()
            return 0, str(error)

    def ok(self, method, path, body=None):
        status, answer = self.call(method, path, body)
        assert status == 200, (method, path, status, answer)
        return answer

    def register(self, subject, body):
        return self.ok("POST", f"/subjects/{subject}/versions", body)["id"]

    def wait(self, path="/subjects?limit=1"):
        deadline = time.monotonic() + 60
        while (last := self.call("GET", path))[0] != 200:
            assert time.monotonic() < deadline, last
            time.sleep(0.002)
        return self


def record(name, fields=1):
    """An Avro record in its canonical text. Each field adds about 50 bytes."""
    fields = [{"name": f"field_{number}", "type": "string", "default": "none"} for number in range(fields)]
    return {"schema": json.dumps({"type": "record", "name": name, "fields": fields}, separators=(",", ":"))}


def leader_of_schemas(cluster):
    """Counted from 0."""
    topics = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0}).list_topics("_schemas", timeout=10).topics
    return topics["_schemas"].partitions[0].leader - 1


def kill_the_leader(cluster, prefix, clients=50):
    """Kills the leader of _schemas while clients register schemas on all nodes, and starts it again. Checks that no id was given twice
    and that every node has every schema. Returns their number, and the longest time in seconds without a registration."""
    done, registered = threading.Event(), []

    def register(client):
        nodes, attempt, number = [Registry(port) for port in cluster.registry], client, 0
        while not done.is_set():
            name, attempt = f"{prefix}_{client}_{number}", attempt + 1
            status, answer = nodes[attempt % len(nodes)].call("POST", f"/subjects/{name}/versions", record(name))
            assert status in (0, 200, 500, 503), answer
            if status == 200:
                registered.append((time.monotonic(), answer["id"], name))
                number += 1

    def await_more(count):
        goal, deadline = len(registered) + count, time.monotonic() + 60
        while len(registered) < goal:
            assert time.monotonic() < deadline, "registrations have stopped"
            time.sleep(0.01)

    with concurrent.futures.ThreadPoolExecutor(clients) as pool:
        running = [pool.submit(register, client) for client in range(clients)]
        try:
            await_more(200)
            leader = leader_of_schemas(cluster)
            cluster.end(leader, 9)
            await_more(200)
        finally:
            done.set()
        for client in running:
            client.result()
    cluster.spawn(leader)
    assert len({id for _, id, _ in registered}) == len(registered), "an id was given twice"
    for port in cluster.registry:
        node = Registry(port).wait()
        for _, id, name in registered:
            found = node.ok("GET", f"/schemas/ids/{id}?subject={name}")
            assert (found["schema"], found["subject"], found["version"]) == (record(name)["schema"], name, 1)
    times = sorted(at for at, _, _ in registered)
    return len(times), max(later - earlier for earlier, later in zip(times, times[1:]))


def failover(binary):
    with servers.Cluster("ottla", 3, binary) as cluster:
        for round in range(5):
            for port in cluster.registry:
                Registry(port).wait()
            count, pause = kill_the_leader(cluster, f"round{round}")
            print(f"leader killed under 50 clients: {count} schemas, none lost, no id twice, longest pause {pause * 1000:.0f} ms")


def many_schemas(binary, count=10_000):
    with servers.Cluster("ottla", 1, binary) as cluster:
        node = Registry(cluster.registry[0]).wait()
        empty_mib, began = cluster.resident_mib(), time.monotonic()
        for number in range(count):
            node.register(f"topic{number}-value", record(f"Record{number}", 38))
        print(f"{count} schemas of {len(record('Record', 38)['schema'])} bytes registered in {time.monotonic() - began:.1f} s")
        cluster.stop()
        began = time.monotonic()
        cluster.start()
        node.wait(f"/schemas/ids/{count}")
        print(f"start until the first lookup: {(time.monotonic() - began) * 1000:.0f} ms")
        times = []
        for number in range(2 * count):
            began = time.perf_counter()
            node.ok("GET", f"/schemas/ids/{number * 7919 % count + 1}")
            times.append((time.perf_counter() - began) * 1000)
        print(f"lookup by id, with the client's time: median {statistics.median(times):.2f} ms, p99 {statistics.quantiles(times, n=100)[98]:.2f} ms")
        print(f"memory: {cluster.resident_mib():.0f} MiB; {empty_mib:.0f} MiB without schemas")


def validation(binary, records=2_000_000):
    with servers.Cluster("ottla", 1, binary) as cluster:
        value = struct.pack(">bi95x", 0, Registry(cluster.registry[0]).wait().register("true-value", record("R")))
        admin, costs = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0}), {"false": [], "true": []}
        for topic in costs:
            admin.create_topics([NewTopic(topic, 1, 1, config={"confluent.value.schema.validation": topic})])[topic].result()
        for topic in list(costs) * 5:
            failures = []
            producer = Producer({"bootstrap.servers": cluster.bootstrap, "queue.buffering.max.messages": records, "log_level": 0,
                                 "delivery.report.only.error": True, "on_delivery": lambda error, _: failures.append(error)})
            before = cluster.cpu_seconds()
            for _ in range(records):
                producer.produce(topic, value)
            assert producer.flush(60) == 0 and not failures
            costs[topic].append((cluster.cpu_seconds() - before) / records * 1e9)
        without, checked = map(statistics.median, costs.values())
        print(f"CPU for a record of 100 bytes: {without:.0f} ns, with schema validation {checked:.0f} ns")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ottla", default=str(pathlib.Path(__file__).resolve().parents[2] / "target" / "release" / "ottla"))
    for measure in (failover, many_schemas, validation):
        measure(parser.parse_args().ottla)
