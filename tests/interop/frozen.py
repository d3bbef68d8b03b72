"""What `freeze.py` and `test_upgrade.py` share: the cluster, the questions that it answers, and the protobuf interfaces."""
import base64
import contextlib
import json
import os
import pathlib
import signal
import socket
import struct
import subprocess
import tempfile
import urllib.request

import servers
from confluent_kafka import Consumer, Producer, ShareConsumer
from conftest import HERE, _cluster
from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorSet
from grpc_tools import protoc
from programs import eventually

RELEASES = HERE / "releases"
SECONDS_MAX = 90
PASSWORD = "a password of the tests"
INT_MAX = 2**31 - 1
CENTURY_MS = 100 * 365 * 86_400_000
# Nothing may expire, however old the files are. Some limits end at 24 days, so the nodes never check those.
TIMELESS = {
    "log.retention.ms": -1,
    "log.cleaner.delete.retention.ms": CENTURY_MS,
    "offsets.retention.minutes": CENTURY_MS // 60_000,
    "delegation.token.expiry.time.ms": CENTURY_MS,
    "delegation.token.max.lifetime.ms": CENTURY_MS,
    # this check also expires producers
    "log.retention.check.interval.ms": INT_MAX,
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": INT_MAX,
    "transaction.remove.expired.transaction.cleanup.interval.ms": INT_MAX,
}


def nodes(config):
    """Three nodes that have not started yet. They trust anonymous clients, and check the ACLs of those that use `sasl`."""
    cluster = _cluster(config, 3, **TIMELESS)
    (cluster.directory / "tier").mkdir()
    cluster.sasl = servers.free_ports(3)
    cluster.properties |= {
        "offsets.topic.num.partitions": 1,
        "transaction.state.log.num.partitions": 1,
        "share.coordinator.state.topic.num.partitions": 1,
        "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "SCRAM-SHA-256,SCRAM-SHA-512",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS;User:admin",
        "delegation.token.secret.key": "a secret of the tests",
        "ottla.cluster.secret": "a-cluster-secret-that-only-the-tests-use",
        "remote.log.storage.system.enable": "true",
        "ottla.tier.url": (cluster.directory / "tier").as_uri(),
    }
    return cluster


@contextlib.contextmanager
def running(cluster, **more):
    """Starts the nodes on the directories that they have, and kills them at the end. A failure prints their log."""
    try:
        for node in range(cluster.count):
            clients = f"PLAINTEXT://127.0.0.1:{cluster.kafka[node]},SASL_PLAINTEXT://127.0.0.1:{cluster.sasl[node]}"
            listeners = {"listeners": f"{clients},CONTROLLER://127.0.0.1:{cluster.control[node]}", "advertised.listeners": clients}
            own, cluster.properties = cluster.properties, cluster.properties | listeners | more
            cluster._write(node)
            cluster.properties = own
        cluster.start()
        await_healthy(cluster)
        yield cluster
    except BaseException:
        print(log(cluster)[-20_000:])
        raise
    finally:
        cluster.stop(signal.SIGKILL)


def log(cluster):
    return (cluster.directory / "server.log").read_text(errors="replace")


def command(cluster, line):
    addresses = ",".join(f"127.0.0.1:{port}" for port in cluster.control)
    return [cluster.binary, "--server", addresses, "--timeout", f"{SECONDS_MAX}s", *line.split(" ")]


def ottla(cluster, line, text=""):
    """Runs a command that must succeed, and returns what it prints."""
    done = subprocess.run(command(cluster, line), input=text, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{line}: {done.stdout[-2000:]}{done.stderr[-2000:]}"
    return done.stdout


def as_user(cluster, user, password):
    """The options with which a command signs in."""
    file = cluster.directory / "password"
    file.write_text(password)
    address = f"--bootstrap 127.0.0.1:{cluster.sasl[0]} --server-protocol PLAINTEXT"
    return f"{address} --sasl-mechanism SCRAM-SHA-256 --sasl-user {user} --sasl-password-file {file}"


def await_healthy(cluster):
    ottla(cluster, f"cluster await --brokers {cluster.count} --healthy")


def registry(cluster, path, body=None, method=None):
    login = base64.b64encode(f"admin:{PASSWORD}".encode()).decode()
    headers = {"Authorization": f"Basic {login}", "Content-Type": "application/json"}
    data = body and json.dumps(body).encode()
    request = urllib.request.Request(f"http://127.0.0.1:{cluster.registry[0]}{path}", data, headers, method=method)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=SECONDS_MAX) as response:
        return json.load(response)


def avro(*names):
    fields = [{"name": name, "type": "int", "default": 0} for name in names]
    return {"schema": json.dumps({"type": "record", "name": "Order", "fields": fields})}


def ask(cluster, line):
    """The answer to a command, or to a path of the schema registry, as JSON."""
    if line.startswith("/"):
        return registry(cluster, line)
    if line.startswith("consume "):
        records = [json.loads(record) for record in ottla(cluster, f"{line} --exit-at-end --json").splitlines()]
        return sorted(records, key=lambda record: (record["topic"], record["partition"], record["offset"]))
    answer = json.loads(ottla(cluster, f"{line} -o json"))
    # by name, because later versions list more features
    return {feature["name"]: feature["level"] for feature in answer["features"]} if line == "feature list" else answer


def raft_files(cluster):
    """What the binary finds in the snapshot and the Raft log of each stopped node."""
    dumps = [ask(cluster, f"metadata dump {cluster.directory}/data-{number}") for number in [1, 2, 3]]
    return [
        {"snapshot": dump["snapshot"]["index"], "records": dump["snapshot"]["record_count"], "last": dump["entries"][-1]["index"]}
        for dump in dumps
    ]


def differences(old, new, path):
    """Where an answer differs from the frozen one. It may have more keys."""
    if isinstance(old, dict) and isinstance(new, dict):
        return [found for key in old for found in differences(old[key], new.get(key, "no such key"), f"{path}.{key}")]
    if isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        return [found for number, pair in enumerate(zip(old, new)) for found in differences(*pair, f"{path}[{number}]")]
    return [] if old == new else [f"{path}: was {old!r}, is {new!r}"]


def producer(cluster, **settings):
    return Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "linger.ms": 0, "log_level": 4, **settings})


def write(writer, topic, value, **more):
    """Writes one record to partition 0, or to the one in `more`, and returns its offset."""
    reports = []
    writer.produce(topic, value, on_delivery=lambda *report: reports.append(report), **{"partition": 0, **more})
    assert writer.flush(SECONDS_MAX) == 0
    ((error, message),) = reports
    assert error is None, error
    return message.offset()


def read_in_group(cluster, group, protocol, topic):
    """Joins the group, commits the next record, and leaves. Returns the record's offset."""
    settings = {"group.id": group, "group.protocol": protocol, "auto.offset.reset": "earliest", "enable.auto.commit": False}
    with contextlib.closing(Consumer({"bootstrap.servers": cluster.bootstrap, **settings})) as consumer:
        consumer.subscribe([topic])
        message = consumer.poll(SECONDS_MAX)
        assert message is not None and message.error() is None, f"{group} received no record"
        consumer.commit(message, asynchronous=False)
        return message.offset()


def read_in_share_group(cluster, group, topic, settle):
    """Acknowledges the records of one poll as `settle` says for each offset. Returns their offsets and delivery counts."""
    with ShareConsumer({"bootstrap.servers": cluster.bootstrap, "group.id": group, "share.acknowledgement.mode": "explicit"}) as consumer:
        consumer.subscribe([topic])
        messages = list(eventually(SECONDS_MAX, f"{group} receives records", lambda: consumer.poll(1)))
        for message in messages:
            consumer.acknowledge(message, settle(message.offset()))
        assert not any(consumer.commit_sync(SECONDS_MAX).values())
        return [[message.offset(), message.delivery_count()] for message in messages]


def send_batch(cluster, topic, batch):
    """Sends these very bytes to partition 0 with Produce version 3, as a producer does when it retries. Returns their offset."""
    # API key, version, correlation ID, no client ID; no transactional ID, acks=all, timeout; one topic with one partition
    request = struct.pack(">hhih", 0, 3, 1, -1) + struct.pack(">hhi", -1, -1, SECONDS_MAX * 1000)
    request += struct.pack(">ih", 1, len(topic)) + topic.encode() + struct.pack(">iii", 1, 0, len(batch))
    with socket.create_connection(("127.0.0.1", cluster.kafka[cluster.leader(topic) - 1]), SECONDS_MAX) as connection:
        connection.sendall(struct.pack(">i", len(request + batch)) + request + batch)
        with connection.makefile("rb") as stream:
            response = stream.read(int.from_bytes(stream.read(4), "big"))
    error, offset = struct.unpack_from(">hq", response, 18 + len(topic))
    assert error == 0, f"Produce failed with error code {error}"
    return offset


def interfaces(directory):
    """Compiles `ottla/*.proto` in a directory. Returns the messages, enums and methods by their full names."""
    with tempfile.TemporaryDirectory() as temporary:
        out = os.path.join(temporary, "descriptors")
        assert protoc.main(["protoc", f"-I{directory}", f"-o{out}", *map(str, sorted(directory.glob("ottla/*.proto")))]) == 0
        files = FileDescriptorSet.FromString(pathlib.Path(out).read_bytes()).file
    messages, enums, methods = {}, {}, {}

    def collect(scope, own_messages, own_enums):
        enums.update({f"{scope}.{enum.name}": enum for enum in own_enums})
        for message in own_messages:
            messages[f"{scope}.{message.name}"] = message
            collect(f"{scope}.{message.name}", message.nested_type, message.enum_type)

    for file in files:
        collect(file.package, file.message_type, file.enum_type)
        for service in file.service:
            for method in service.method:
                signature = (method.client_streaming, method.input_type, method.server_streaming, method.output_type)
                methods[f"{file.package}.{service.name}.{method.name}"] = signature
    return messages, enums, methods


def _declarations(kind):
    """The fields of a message or the values of an enum, as text by number."""
    if hasattr(kind, "value"):
        return {value.number: value.name for value in kind.value}
    found = {}
    for field in kind.field:
        label = "repeated " if field.label == field.LABEL_REPEATED else "optional " if field.proto3_optional else ""
        if field.HasField("oneof_index") and not field.proto3_optional:
            label = f"oneof {kind.oneof_decl[field.oneof_index].name}: "
        type_name = field.type_name or FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower()
        found[field.number] = f"{label}{type_name} {field.name}"
    return found


def _is_reserved(kind, number):
    # The end of a range belongs to it in an enum, but not in a message.
    return any(span.start <= number < span.end + hasattr(kind, "value") for span in kind.reserved_range)


def broken_interfaces(old_directory, new_directory):
    """The changes that break the old interfaces. A new name counts as one, because two swapped numbers look the same."""
    (*old_kinds, old_methods), (*new_kinds, new_methods) = interfaces(old_directory), interfaces(new_directory)
    broken = [f"{name}: the method is gone or has other types" for name in old_methods if new_methods.get(name) != old_methods[name]]
    for olds, news in zip(old_kinds, new_kinds):
        for name, old in olds.items():
            if name not in news:
                # A map's entry goes with its field, which is checked itself.
                if not getattr(old.options, "map_entry", False):
                    broken.append(f"{name} is gone")
                continue
            now = _declarations(news[name])
            for number, was in _declarations(old).items():
                if now.get(number) != was and not _is_reserved(news[name], number):
                    state = f"`{now[number]}`" if number in now else "gone but not reserved"
                    broken.append(f"{name} = {number}: was `{was}`, is {state}")
            broken += [f"{name} = {number}: was reserved, is `{now[number]}`" for number in now if _is_reserved(old, number)]
    return broken
