"""A server that speaks the S3 protocol (moto), in this process. It counts its requests, and fails in the way that a test sets."""
import contextlib
import io
import json
import logging
import random
import subprocess
import tempfile
import threading
import time

import servers
from conftest import _await_cluster, _cluster

MIB = 1 << 20
TIERED = {"remote.storage.enable": "true", "local.retention.bytes": 1}
# "hangs" carries out its requests late, and "forgets" carries them out but answers with an error.
FAULTS = ["slow", "refuses", "hangs", "forgets", "vanishes"]


class Store:
    def __init__(self):
        import boto3
        from moto.s3.models import s3_backends
        from moto.server import DomainDispatcherApplication, create_backend_app

        # The buckets belong to the process, and the last test's cluster would still own this one.
        s3_backends.reset()
        logging.getLogger("werkzeug").setLevel(logging.CRITICAL)
        self._fault, self.requests, self.port = None, [], servers.free_ports(1)[0]
        self._s3 = DomainDispatcherApplication(create_backend_app)
        self._listen()
        self.endpoint = f"http://127.0.0.1:{self.port}"
        self.client = boto3.client("s3", "us-east-1", endpoint_url=self.endpoint, aws_access_key_id="a", aws_secret_access_key="b")
        self.client.create_bucket(Bucket="records")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.fault = "vanishes"

    def _listen(self):
        from werkzeug.serving import make_server

        self._server = make_server("127.0.0.1", self.port, self._answer, threaded=True)
        threading.Thread(target=self._server.serve_forever, daemon=True).start()

    @property
    def fault(self):
        return self._fault

    @fault.setter
    def fault(self, fault):
        before, self._fault = self._fault, fault
        if before != "vanishes" == fault:
            self._server.shutdown()
            self._server.server_close()
        elif before == "vanishes" != fault:
            self._listen()

    def _answer(self, request, start):
        self.requests.append((request["REQUEST_METHOD"], request["PATH_INFO"] + request["QUERY_STRING"]))
        if self.fault in ("slow", "hangs"):
            request["wsgi.input"] = io.BytesIO(request["wsgi.input"].read(int(request.get("CONTENT_LENGTH") or 0)))
            time.sleep(random.uniform(0, 2))
            while self.fault == "hangs":
                time.sleep(0.1)
        if self.fault in (None, "slow", "hangs"):
            return self._s3(request, start)
        if self.fault == "forgets":
            list(self._s3(request, lambda *_: None))
        start("503 Slow Down", [("Content-Type", "application/xml")])
        return [b"<Error><Code>SlowDown</Code></Error>"]

    def requests_for_records(self):
        """Their methods, without the requests for the owner and the notes of the cluster."""
        return [method for method, path in self.requests if "owner" not in path and "cluster" not in path]

    def sizes(self):
        """Of the objects with records."""
        pages = self.client.get_paginator("list_objects_v2").paginate(Bucket="records", Prefix="one/")
        found = [found for page in pages for found in page.get("Contents", [])]
        return [one["Size"] for one in found if not one["Key"].startswith(("one/owner/", "one/cluster/"))]

    @contextlib.contextmanager
    def cluster(self, config, **more):
        """Three nodes that use this store."""
        with tempfile.NamedTemporaryFile("w") as keys:
            print("[default]\naws_access_key_id = a\naws_secret_access_key = b", file=keys, flush=True)
            properties = {
                "remote.log.storage.system.enable": "true",
                "ottla.tier.url": "s3://records/one",
                "ottla.tier.endpoint": self.endpoint,
                "ottla.tier.credentials.file": keys.name,
                "remote.log.manager.task.interval.ms": 300,
                "log.retention.check.interval.ms": 300,
                **more,
            }
            with _cluster(config, 3, **properties) as cluster:
                _await_cluster(cluster)
                yield cluster


def command(cluster, line):
    return [cluster.binary, "--server", ",".join(f"127.0.0.1:{port}" for port in cluster.control), *line.split(" ")]


def ottla(cluster, line):
    """Runs a command that must succeed, and returns what it prints."""
    done = subprocess.run(command(cluster, line), capture_output=True, text=True, timeout=900, check=False)
    assert done.returncode == 0, f"{line}: {done.stdout[-2000:]}{done.stderr[-2000:]}"
    return done.stdout


def document(cluster, line):
    return json.loads(ottla(cluster, f"{line} -o json"))


def is_all_stored(cluster, topic):
    partitions = document(cluster, f"topic describe {topic}")["topics"][0]["partitions"]
    return all(one.get("tier") and one["tier"]["stored_offset"] + 1 == one["high_watermark"] for one in partitions)
