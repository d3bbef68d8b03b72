"""Confluent's serialisers in four languages; `run` of these tests installs them.

Each program reads one request per line and prints one answer per line, all in JSON:

    {"url", "format", "topic", "schema", "value"}    registers the schema and prints the record's bytes in base64
    {"url", "format", "topic", "schema", "bytes"}    fetches the record's schema and prints its value

Each request gets a new client, so that nothing comes from a cache. For Protobuf, "schema" is a FileDescriptorSet in base64, which stands
for the generated classes of a real program.
"""
import base64
import functools
import json
import os
import pathlib
import tempfile

from grpc_tools import protoc

from clients import CACHE, call, java

from . import python

HERE = pathlib.Path(__file__).resolve().parent
JARS = CACHE / "registry-java"
FORMATS = ("AVRO", "JSON", "PROTOBUF")


@functools.cache
def schema(format):
    """The schema of an order."""
    if format != "PROTOBUF":
        return (HERE / "schemas" / {"AVRO": "order.avsc", "JSON": "order.json"}[format]).read_text()
    with tempfile.NamedTemporaryFile() as compiled:
        assert protoc.main(["protoc", f"-I{HERE / 'schemas'}", f"-o{compiled.name}", "--include_imports", "order.proto"]) == 0
        return base64.b64encode(compiled.read()).decode()


def ask(language, requests):
    """The answers of one language's serialisers, under the same keys as the requests."""
    if language == "python":
        return {key: python.answer(request) for key, request in requests.items()}
    by_program, answers = {}, {}
    for key, request in requests.items():
        by_program.setdefault(_program(language, request["format"]), []).append(key)
    environment = {**os.environ, "NODE_PATH": str(CACHE / "registry-node" / "node_modules")}
    for program, keys in by_program.items():
        printed = call(program, "".join(json.dumps(requests[key]) + "\n" for key in keys), environment)
        answers.update(zip(keys, map(json.loads, printed.splitlines()), strict=True))
    return answers


def java_class_path(name):
    """Each jar has its own version of Confluent's client, so they are used apart."""
    kafka, own = f"{_kafka_jars()}/*", f"{JARS / name}.jar:{JARS}"
    # One needs its older Jersey before Kafka's; the other has an older Kafka client, which must not hide Connect's.
    return f"{own}:{kafka}" if name == "Protobuf" else f"{kafka}:{own}"


@functools.cache
def _kafka_jars():
    return call([java.KAFKA, "path"], environment={**os.environ, "OTTLA_KAFKA_VERSION": java.CONNECT_VERSION}).strip()


def _program(language, format):
    if language == "java":
        name = "Protobuf" if format == "PROTOBUF" else "AvroAndJson"
        return ("java", *java.OPTIONS.split(), "-cp", java_class_path(name), name)
    return {"go": (CACHE / "registry-go",), "javascript": ("node", HERE / "node" / "main.js")}[language]
