"""The schema registry with Confluent's serialisers in four languages, Connect's Avro converter and a user interface."""
import base64
import contextlib
import functools
import os
import pathlib
import re
import select
import subprocess
import sys

import confluent_kafka
import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient

import registry
import servers
from clients import CALL_SECONDS_MAX, java
from programs import SAY_SECONDS_MAX, Program, eventually
from registry import FORMATS

pytestmark = pytest.mark.ottla_only

# The libraries for Go and JavaScript take minutes to install.
LONG_LANGUAGES = ["go", "javascript"]
QUICK_LANGUAGES = ["python", "java"]
LANGUAGES = [*QUICK_LANGUAGES, *(pytest.param(language, marks=pytest.mark.long) for language in LONG_LANGUAGES)]

# The broker refuses a record whose schema is not registered for its topic.
VALIDATED = {"confluent.value.schema.validation": "true"}


def order(writer):
    return {
        "number": -7,
        "customer": {"name": f"Zoë of {writer}"},
        "lines": [{"item": "tea", "price": 2.5}, {"item": "茶碗", "price": 11.25}],
        "labels": {"wrap": "blue"},
        "state": "PAID",
        "pickup": True,
    }


def url(cluster):
    return f"http://127.0.0.1:{cluster.registry[0]}"


def request(cluster, format, topic, **content):
    return {"url": url(cluster), "format": format, "topic": topic, "schema": registry.schema(format), **content}


def produce(cluster, topic, *values):
    producer, errors = confluent_kafka.Producer({"bootstrap.servers": cluster.bootstrap}), []
    for value in values:
        producer.produce(topic, base64.b64decode(value), on_delivery=lambda error, _: errors.append(error))
    producer.flush(CALL_SECONDS_MAX)
    assert errors == [None] * len(values)


def first_value(cluster, topic):
    settings = {"bootstrap.servers": cluster.bootstrap, "group.id": topic, "enable.auto.commit": False}
    with contextlib.closing(confluent_kafka.Consumer(settings)) as consumer:
        consumer.assign([confluent_kafka.TopicPartition(topic, 0, 0)])
        record = consumer.poll(CALL_SECONDS_MAX)
        assert record is not None and record.error() is None, f"no record in {topic}"
        return base64.b64encode(record.value()).decode()


@pytest.fixture(scope="module")
def written(one, pytestconfig):
    """By writer and format: the request to read an order that went through a topic of its own."""
    reads = {}
    for writer in QUICK_LANGUAGES + (LONG_LANGUAGES if pytestconfig.getoption("--long") else []):
        topics = {format: one.topic(f"{writer}-{format}", **VALIDATED) for format in FORMATS}
        values = registry.ask(writer, {format: request(one, format, topic, value=order(writer)) for format, topic in topics.items()})
        for format, topic in topics.items():
            produce(one, topic, values[format])
            reads[writer, format] = request(one, format, topic, bytes=first_value(one, topic))
    return reads


@pytest.fixture(scope="module")
def read_by(written):
    """What a language makes of all those records. Its programs start only once."""
    return functools.cache(lambda reader: registry.ask(reader, written))


@pytest.mark.parametrize("format", FORMATS)
@pytest.mark.parametrize("reader", LANGUAGES)
@pytest.mark.parametrize("writer", LANGUAGES)
def test_serialisers_read_each_other(read_by, writer, reader, format):
    assert read_by(reader)[writer, format] == order(writer)


@pytest.mark.parametrize("format", FORMATS)
def test_python_and_java_get_the_same_id(written, format):
    """They spell a schema differently: for Protobuf, one sends a descriptor and the other a text."""
    from_python, from_java = (base64.b64decode(written[writer, format]["bytes"])[:5] for writer in ("python", "java"))
    assert from_python == from_java


def properties_file(path, properties):
    path.write_text("".join(f"{name}={value}\n" for name, value in properties.items()))
    return path


def test_connect_writes_and_reads_with_the_avro_converter(one, written, tmp_path):
    topic, lines, orders = one.topic("converted", **VALIDATED), tmp_path / "lines.txt", tmp_path / "orders.txt"
    lines.write_text("a line for Python\n")
    topics = {writer: read["topic"] for (writer, format), read in written.items() if format == "AVRO"}
    worker = {
        "bootstrap.servers": one.bootstrap,
        "listeners": f"http://127.0.0.1:{servers.free_ports(1)[0]}",
        "offset.storage.file.filename": tmp_path / "offsets",
        "plugin.discovery": "service_load",
        "key.converter": "org.apache.kafka.connect.storage.StringConverter",
        "value.converter": "io.confluent.connect.avro.AvroConverter",
        "value.converter.schema.registry.url": url(one),
    }
    source = {"name": "lines", "connector.class": "FileStreamSource", "file": lines, "topic": topic}
    source |= {"transforms": "wrap", "transforms.wrap.type": "org.apache.kafka.connect.transforms.HoistField$Value", "transforms.wrap.field": "line"}
    sink = {"name": "orders", "connector.class": "FileStreamSink", "file": orders, "topics": ",".join(topics.values())}
    files = [properties_file(tmp_path / f"{number}.properties", each) for number, each in enumerate([worker, source, sink])]
    how = {"version": java.CONNECT_VERSION, "classes": registry.java_class_path("AvroAndJson")}
    with Program(tmp_path / "worker.log", "org.apache.kafka.connect.cli.ConnectStandalone", *files, **how) as program:

        def has_all_orders():
            assert orders.exists() and orders.read_bytes().count(b"\n") == len(topics), program.said()[-3000:]
            return True

        eventually(SAY_SECONDS_MAX, "the sink has an order of each language", has_all_orders)
        converted = first_value(one, topic)
    for writer in topics:
        assert f"number=-7,customer=Struct{{name=Zoë of {writer}}}" in orders.read_text(encoding="utf-8")
    assert registry.python.answer(request(one, "AVRO", topic, bytes=converted)) == {"line": "a line for Python"}
    assert SchemaRegistryClient({"url": url(one)}).get_versions(f"{topic}-value") == [1]


@pytest.mark.long
def test_kaskade_shows_every_record_decoded(one, written, tmp_path):
    """Kaskade is a user interface for terminals. It has no schema but those of the registry."""
    topic = one.topic("shown")
    produce(one, topic, *(read["bytes"] for read in written.values()))
    command = [pathlib.Path(sys.executable).with_name("kaskade"), "consumer", "-b", one.bootstrap, "-t", topic, "--earliest"]
    command += ["--value", "registry", "--registry", f"url={url(one)}"]
    environment = {**os.environ, "HOME": str(tmp_path), "TERM": "xterm", "COLUMNS": "600", "LINES": "50"}
    (screen, terminal), drawn = os.openpty(), bytearray()

    def shows_all():
        while select.select([screen], [], [], 0)[0]:
            drawn.extend(os.read(screen, 1 << 16))
        # each row is drawn after an escape sequence with its number, and may be drawn many times
        rows = set(re.findall(r"\x1b\[(\d+);\d+H(?:(?!\x1b\[\d+;\d+H).)*'name': 'Zoë of (\w+)'", drawn.decode(errors="replace")))
        assert sorted(writer for _, writer in rows) == sorted(writer for writer, _ in written), drawn[-3000:]
        return True

    with subprocess.Popen(command, stdin=terminal, stdout=terminal, stderr=terminal, env=environment) as process:
        try:
            eventually(SAY_SECONDS_MAX, "each record has a row with its customer", shows_all)
        finally:
            process.kill()
            os.close(screen)
            os.close(terminal)
