#!/usr/bin/env python3
"""Tries every port of every node without credentials, and compares the result with the table of deployments in docs/security.md.

    stranger.py COLUMN ROLE=ADDRESS… [--inside PORT] [--outside PORT] [--tls] [--grpc-ca FILE]

COLUMN is the heading of a column in that table. ROLE is `both`, `broker` or `controller`. Do not use a loopback address, because the
console trusts it. The script deletes the topics that it creates, but leaves a schema behind.
"""

import argparse
import concurrent.futures
import http.client
import json
import pathlib
import re
import socket
import ssl
import struct
import sys
import time
import uuid

import grpc

ROOT = pathlib.Path(__file__).resolve().parents[2]
TIMEOUT_SECONDS = 20
GRPC, OUTSIDE, HTTP, REGISTRY, REST = 9093, 9094, 9644, 8081, 8082
ALL, NOTHING, CLOSED = "everything", "nothing", "no port"


def promised(column):
    """One column of the page's table, by row."""
    section = (ROOT / "docs/security.md").read_text().split("\n## What an unknown pod or container can do\n")[1].split("\n## ")[0]
    head, _, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in section.splitlines() if line.startswith("|"))
    return {row[0]: row[head.index(column)] for row in rows}


def verdict(attempts):
    """Each attempt is True (allowed), False (refused) or an unexpected answer. A mixture matches no cell of the table."""
    if all(one is True for one in attempts.values()):
        return ALL
    return NOTHING if all(one is False for one in attempts.values()) else str(attempts)


def text(value):
    return struct.pack(">h", len(value)) + value.encode()


def field(number, value):
    """A short string or message in Protobuf."""
    return bytes([number << 3 | 2, len(value)]) + value


def methods(name):
    """The path of every method in a .proto file, so that new methods are tried too."""
    proto = (ROOT / "proto/ottla" / f"{name}.proto").read_text()
    service = ".".join(re.search(rf"^{word} ([\w.]+)", proto, re.M)[1] for word in ("package", "service"))
    return [f"/{service}/{method}" for method in re.findall(r"^\s*rpc (\w+)", proto, re.M)]


class Node:
    def __init__(self, word, arguments):
        self.role, self.host = word.split("=")
        self.arguments = arguments
        self.topic = f"stranger-{uuid.uuid4().hex[:8]}"
        # A stranger does not care who signed the certificate.
        self.tls = ssl._create_unverified_context() if arguments.tls else None

    def listens(self, port):
        try:
            socket.create_connection((self.host, port), TIMEOUT_SECONDS).close()
        except ConnectionRefusedError:
            return False
        return True

    def kafka(self, port, key, version, body):
        """The response without its header, or None if the node closes the connection."""
        connection = socket.create_connection((self.host, port), TIMEOUT_SECONDS)
        with self.tls.wrap_socket(connection) if self.tls else connection as connection:
            request = struct.pack(">hhi", key, version, 1) + text("stranger") + body
            connection.sendall(struct.pack(">i", len(request)) + request)
            reader = connection.makefile("rb")
            try:
                size = reader.read(4)
            except ConnectionResetError:
                return None
            return reader.read(int.from_bytes(size, "big"))[4:] if size else None

    def http(self, port, path, body=None, method=None, headers={}):
        if self.tls and port != HTTP:
            connection = http.client.HTTPSConnection(self.host, port, timeout=TIMEOUT_SECONDS, context=self.tls)
        else:
            connection = http.client.HTTPConnection(self.host, port, timeout=TIMEOUT_SECONDS)
        connection.request(method or ("POST" if body else "GET"), path, body and json.dumps(body), headers)
        response = connection.getresponse()
        return response.status, response.read().decode()

    def allows(self, *request, **more):
        status, body = self.http(*request, **more)
        is_refused = status == 401 or (status == 403 and "must sign in" in body)
        return not is_refused and (status == 200 or f"{status} {body[:200]}")

    def grpc(self, path, request=b""):
        """The status and the first response (or the error's text). On the wire, every call is a stream."""
        address, options = f"{self.host}:{GRPC}", [("grpc.enable_http_proxy", 0)]
        if self.arguments.grpc_ca:
            trusted = grpc.ssl_channel_credentials(pathlib.Path(self.arguments.grpc_ca).read_bytes())
            channel = grpc.secure_channel(address, trusted, [*options, ("grpc.ssl_target_name_override", "ottla-0.ottla")])
        else:
            channel = grpc.insecure_channel(address, options)
        with channel:
            try:
                return "OK", next(channel.stream_stream(path)(iter([request]), timeout=TIMEOUT_SECONDS), b"")
            except grpc.RpcError as error:
                # A listener with SASL hangs up on HTTP/2. A failed TLS handshake would be this script's fault.
                hung_up = error.code().name == "UNAVAILABLE" and re.search("Socket closed|reset by peer|Broken pipe", error.details())
                return "REFUSED" if hung_up else error.code().name, error.details()

    def as_client(self, port):
        """Creates a topic for the other checks. The topic must also show up, so that a refusal cannot pass for success."""
        if port == self.arguments.inside:
            topic = text(self.topic) + struct.pack(">ihii", 1, -1, 0, 0)
            self.kafka(port, 19, 4, struct.pack(">i", 1) + topic + struct.pack(">i?", 10_000, False))
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while (topics := self.kafka(port, 3, 1, struct.pack(">i", -1))) and self.topic.encode() not in topics:
            if time.monotonic() > deadline:
                return f"lists topics, but not {self.topic}"
            time.sleep(0.1)
        return topics is not None

    def kafka_port(self, port):
        def passed(response, offset, code):
            return response is not None and (response[offset:][:2] == struct.pack(">h", code) or response)

        # The node checks permissions first, so UNKNOWN_TOPIC_OR_PARTITION (3) means "allowed", and nothing is damaged.
        missing = struct.pack(">i", 1) + text("missing") + struct.pack(">ii", 1, 0)
        fetch = struct.pack(">iiiib", 99, 0, 0, 1024, 0) + missing + struct.pack(">qi", 0, 1024)
        # Version 1 is flexible: the header ends with tagged fields, and lengths are one more than the count.
        marker = b"\0\2" + struct.pack(">qh?", 7, 0, False) + b"\2\x08missing\2" + bytes(4) + b"\0" + bytes(4) + b"\0\0"
        return verdict({
            "CreateTopics, Metadata": self.as_client(port),
            "Fetch as a follower": passed(self.kafka(port, 1, 4, fetch), 4 + len(missing), 3),
            "WriteTxnMarkers": passed(self.kafka(port, 27, 1, marker), 24, 3),
        })

    def between_brokers(self, port):
        """The requests in ottla_wire::between_brokers. A node that refuses them closes the connection."""
        sender = text("User:admin") + text("127.0.0.1")
        requests = {
            "Relay": (31_000, sender + struct.pack(">hhii", 3, 1, 4, -1)),
            "ReadSchemas": (31_001, bytes(16) + struct.pack(">qi", 0, -1)),
            "ChangeSchemas": (31_002, sender + text("DELETE") + text("/subjects/missing") + bytes(4)),
        }
        return verdict({name: self.kafka(port, key, 0, body) is not None for name, (key, body) in requests.items()})

    def admin_plane(self, _):
        def attempt(method, request=b""):
            code, answer = self.grpc(f"/ottla.admin.v1.Admin/{method}", request)
            if code == "OK":
                # The result for a topic names its error, such as TOPIC_AUTHORIZATION_FAILED.
                return not re.search(rb"[A-Z]{4,}_[A-Z]{2,}_?[A-Z]{4,}", answer) or answer
            return code != "REFUSED" and f"{code} {answer}"

        name = field(1, f"{self.topic}-grpc".encode())
        requests = {"CreateTopics": field(2, name), "DescribeQuorum": b"", "ListUsers": b"", "DeleteTopics": name}
        return verdict({method: attempt(method, request) for method, request in requests.items()})

    def node_services(self, _):
        """Empty requests are enough: the node must refuse the caller before it reads them."""
        def attempt(path):
            code, answer = self.grpc(path)
            if self.role == "broker" and code == "UNIMPLEMENTED":
                return False
            return not (code == "REFUSED" or (code == "PERMISSION_DENIED" and "only nodes" in answer)) and code

        paths = methods("controller") + methods("raft")
        assert {"FollowMetadata", "Submit", "RegisterBroker", "Vote", "Join"} <= {path.split("/")[2] for path in paths}
        return verdict({path.split("/")[2]: attempt(path) for path in paths})

    def console(self, port):
        attempts = {}
        # Headers must not make a request count as local.
        for how, lie in ("", {}), (" as localhost", {"Host": "localhost"}), (" by proxy", {"X-Forwarded-For": "127.0.0.1"}):
            name, headers = f"{self.topic}-console{len(attempts)}", {"X-Ottla-Console": "1", **lie}
            attempts["read" + how] = self.allows(port, "/api/v1/cluster", headers=headers)
            attempts["create" + how] = self.allows(port, "/api/v1/topics", {"name": name, "partitions": 1}, headers=headers)
            attempts["delete" + how] = self.allows(port, f"/api/v1/topics/{name}", method="DELETE", headers=headers)
        return verdict(attempts)

    def metrics(self, port):
        status, page = self.http(port, "/metrics")
        if status != 200 or "ottla_" not in page:
            return f"status {status}"
        return ALL if 'topic="' in page else "metrics without names"

    def health(self, port):
        return "health status" if all(self.http(port, path)[0] == 200 for path in ("/livez", "/readyz")) else NOTHING

    def registry(self, port):
        path, kind = f"/subjects/{self.topic}-value/versions", {"Content-Type": "application/json"}
        return verdict({"write": self.allows(port, path, {"schema": '"string"'}, headers=kind), "read": self.allows(port, path)})

    def rest(self, port):
        path, kind = f"/topics/{self.topic}", "application/vnd.kafka.json.v2+json"
        written = self.allows(port, path, {"records": [{"value": "intruder"}]}, headers={"Content-Type": kind})
        status, records = self.http(port, f"{path}/partitions/0/records?offset=0", headers={"Accept": kind})
        return verdict({"write": written, "read": status != 401 and ("intruder" in records or records)})

    def differences(self, page):
        inside, outside = self.arguments.inside, self.arguments.outside or OUTSIDE
        # In this order: the first check creates the topic that the REST API and the metrics need.
        checks = {
            "Kafka, `INSIDE`": (inside, self.kafka_port),
            "Kafka, `INSIDE`, Ottla's requests between brokers": (inside, self.between_brokers),
            "Kafka, `OUTSIDE`": (outside, self.kafka_port),
            "Kafka, `OUTSIDE`, Ottla's requests between brokers": (outside, self.between_brokers),
            "gRPC, admin plane": (GRPC, self.admin_plane),
            "gRPC, node services": (GRPC, self.node_services),
            "schema registry": (REGISTRY, self.registry),
            "REST API": (REST, self.rest),
            "HTTP, console": (HTTP, self.console),
            "HTTP, `/metrics`": (HTTP, self.metrics),
            "HTTP, `/livez` and `/readyz`": (HTTP, self.health),
        }
        assert checks.keys() == page.keys(), f"the table and this script have different rows: {checks.keys() ^ page.keys()}"
        wrong = []
        for row, (port, check) in checks.items():
            try:
                found = check(port) if self.listens(port) else CLOSED
            except (OSError, http.client.HTTPException) as error:
                found = repr(error)
            if found != page[row]:
                wrong.append(f"{self.host}:{port} ({row}): the page says '{page[row]}', but a stranger gets: {found}")
        if self.listens(inside):
            self.kafka(inside, 20, 1, struct.pack(">i", 1) + text(self.topic) + struct.pack(">i", 10_000))
        return wrong


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("column")
    parser.add_argument("nodes", nargs="+")
    parser.add_argument("--inside", type=int, default=9092, help="port of the inter-broker listener")
    parser.add_argument("--outside", type=int, help="port of the OUTSIDE listener; without this option, port 9094 must be closed")
    parser.add_argument("--grpc-ca", metavar="FILE", help="use TLS for gRPC, and trust this CA certificate")
    parser.add_argument("--tls", action="store_true", help="use TLS for Kafka, the schema registry and the REST API")
    arguments = parser.parse_args()
    page = promised(arguments.column)
    if not arguments.outside:
        page |= {row: CLOSED for row in page if "OUTSIDE" in row}
    with concurrent.futures.ThreadPoolExecutor() as threads:
        wrong = sum(threads.map(lambda word: Node(word, arguments).differences(page), arguments.nodes), [])
    cells = len(page) * len(arguments.nodes)
    print(*wrong, f"{arguments.column}: {cells - len(wrong)} of {cells} results match docs/security.md", sep="\n")
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
