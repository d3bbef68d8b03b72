"""`ottla tier recover` with very many schemas and offsets, and when it cannot restore all of them."""
import contextlib
import json
import os
import subprocess

import pytest
from confluent_kafka import Consumer, TopicPartition
from programs import eventually
from s3_store import MIB, TIERED, Store, command, document, ottla

pytestmark = [pytest.mark.long, pytest.mark.ottla_only, pytest.mark.timeout(1_200)]

PARTITIONS = 20
NOTES = "one/cluster/0000000001/"
METADATA = "m" * 30_000
OFTEN = {"ottla.tier.upload.interval.ms": 1_000, "offsets.topic.num.partitions": 1}
ROOMY = {**OFTEN, "offset.metadata.max.bytes": 32_000}


def run(cluster, line, text=None):
    return subprocess.run(command(cluster, line), input=text, capture_output=True, text=True, timeout=900, check=False)


def register(cluster, subject, size):
    schema = json.dumps({"type": "record", "name": "a", "doc": os.urandom(size // 2).hex(), "fields": []})
    eventually(60, "the schema is registered", lambda: run(cluster, f"schema register {subject} -", schema).returncode == 0)


def consumer(cluster, group):
    return contextlib.closing(Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group}))


def commit(cluster, group, topic, metadata):
    with consumer(cluster, group) as one:
        one.commit(offsets=[TopicPartition(topic, index, 0, metadata) for index in range(PARTITIONS)], asynchronous=False)


def committed(cluster, group, topic):
    with consumer(cluster, group) as one:
        return [found.metadata for found in one.committed([TopicPartition(topic, index) for index in range(PARTITIONS)], 60)]


def parts(store, note):
    found = store.client.list_objects_v2(Bucket="records", Prefix=f"{NOTES}{note}.parts/")
    return {one["Key"]: one["Size"] for one in found.get("Contents", [])}


def listed_parts(store, note):
    """Without the replaced parts, which stay for some minutes."""
    head = store.client.get_object(Bucket="records", Key=NOTES + note)["Body"].read()
    return {key: size for key, size in parts(store, note).items() if bytes.fromhex(key[-16:])[::-1] in head}


def await_noted(store, note, text):
    def read(key):
        with contextlib.suppress(store.client.exceptions.NoSuchKey):
            return store.client.get_object(Bucket="records", Key=key)["Body"].read()
        return b""

    def is_noted():
        head = read(NOTES + note)
        # The object of a large note has the names of its parts as numbers.
        listed = [key for key in parts(store, note) if bytes.fromhex(key[-16:])[::-1] in head]
        return text.encode() in head or any(text.encode() in read(key) for key in listed)

    eventually(180, f"{note} has {text}", is_noted)


def fill(store, cluster, schemas, groups):
    """One user stores 0.9 MB for each schema and 0.6 MB for each group. Then another one stores a little."""
    topic = cluster.topic(partitions=PARTITIONS, **TIERED)
    for number in range(schemas):
        register(cluster, f"large-{number}", 900_000)
    for number in range(groups):
        commit(cluster, f"large-{number}", topic, METADATA)
    register(cluster, "small-value", 10)
    commit(cluster, "small", topic, "note")
    for note, text in [("catalog", topic), ("schemas", "small-value"), ("groups/0", "small")]:
        await_noted(store, note, text)
    return topic


def test_more_than_64_mib_of_schemas_and_of_offsets_come_back(pytestconfig):
    with Store() as store:
        with store.cluster(pytestconfig, **ROOMY) as cluster:
            topic = fill(store, cluster, schemas=80, groups=120)
            for note in ["schemas", "groups/0"]:
                eventually(60, "one copy is listed", lambda note=note: 64 * MIB < sum(listed_parts(store, note).values()) < 80 * MIB)
                assert max(parts(store, note).values()) < 6 * MIB
        with store.cluster(pytestconfig, **ROOMY) as cluster:
            assert document(cluster, "tier recover --yes")["groups"] == 121
            assert committed(cluster, "small", topic) == ["note"] * PARTITIONS
            assert all(committed(cluster, f"large-{number}", topic) == [METADATA] * PARTITIONS for number in range(0, 120, 7))
            eventually(60, "the last schema is back", lambda: run(cluster, "schema get small-value").returncode == 0)


def test_a_recovery_restores_what_it_can_and_names_the_rest(pytestconfig):
    with Store() as store:
        with store.cluster(pytestconfig, **ROOMY) as cluster:
            topic = fill(store, cluster, schemas=6, groups=1)
            eventually(60, "one copy is listed", lambda: len(listed_parts(store, "schemas")) == 2)
        lost = max(sizes := listed_parts(store, "schemas"), key=sizes.get)
        store.client.delete_object(Bucket="records", Key=lost)
        # This cluster refuses the metadata of the large group.
        with store.cluster(pytestconfig, **OFTEN) as cluster:
            for option, is_finished in [("", False), (" --allow-missing-schemas", True)]:
                done = run(cluster, f"tier recover --yes{option}")
                assert done.returncode == 1 and lost[-16:] in done.stderr and 'group "large-0"' in done.stderr, done.stderr
                assert ("the recovery is not finished" not in done.stderr) == is_finished
                assert committed(cluster, "small", topic) == ["note"] * PARTITIONS
            own = {"Bucket": "records", "Prefix": "one/cluster/0000000002/"}
            eventually(60, "the new cluster writes its own notes", lambda: "Contents" in store.client.list_objects_v2(**own))
            eventually(60, "the schemas of the other part are back", lambda: "small-value" in ottla(cluster, "schema list"))
