"""A Kafka cluster of any shape whose disks Ottla takes over, and copies of those disks."""
import os
import shutil
import signal
import subprocess

import servers
from confluent_kafka.admin import AdminClient
from conftest import Nodes, _await_cluster, _cluster

# Several Kafka nodes share a small machine.
JAVA_OPTIONS = "-Xmx512m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
START_SECONDS_MAX = 600


class Moving(Nodes):
    """Nodes 1 to `brokers` are brokers. The `controllers` nodes after them are controllers; without any, the brokers are."""

    def __init__(self, config, version, brokers, controllers):
        usual = _cluster(config, brokers)
        usual.directory.rmdir()
        super().__init__("kafka", brokers + controllers, usual.binary, **usual.properties)
        self.version, self.count, self.kafka = version, brokers, self.kafka[:brokers]
        self.nodes = range(brokers + controllers)
        self.voters = self.nodes[brokers:] or self.nodes
        self.sasl = servers.free_ports(brokers)
        # on a busy machine, a node that is merely slow must not be fenced
        self.properties |= {"broker.session.timeout.ms": 18000, "initial.broker.registration.timeout.ms": START_SECONDS_MAX * 1000}

    def __enter__(self):
        for node in self.nodes:
            self._write(node)
            arguments = ["kafka.tools.StorageTool", "format", "-t", servers.CLUSTER_ID, "-c", str(self._file(node))]
            assert self._java(arguments, JAVA_OPTIONS).wait() == 0, self.log()
        self.become("kafka")
        return self

    def log(self):
        return (self.directory / "server.log").read_text(errors="replace")[-8000:]

    def launch(self, product):
        """Starts all nodes, and does not wait for them."""
        self.product = product
        for node in self.nodes:
            self._write(node)
        self.processes = [self._process(node) for node in self.nodes]

    def become(self, product):
        self.launch(product)
        self.await_serving()

    def await_serving(self):
        for port in self.kafka:
            self._await_port(port, START_SECONDS_MAX)
            # the port is open while a broker still recovers its logs
            alone = AdminClient({"bootstrap.servers": f"127.0.0.1:{port}", "log_level": 0})
            alone.list_topics(timeout=START_SECONDS_MAX)
        _await_cluster(self)
        self.await_whole()

    def replace(self, node):
        """kill -9 of one node, the first being 0, and its next start."""
        self.end(node, signal.SIGKILL)
        self.processes[node] = self._process(node)

    def stop_in_order(self):
        """The brokers first, because they need the controllers to stop."""
        for group in (self.processes[: self.count], self.processes[self.count :]):
            for process in group:
                process.terminate()
            for process in group:
                process.wait()
        self.processes = []

    def save(self, name):
        """Copies the disks of all nodes."""
        copy(self.directory / "disks", self.directory / name)

    def restore(self, name):
        self.stop(signal.SIGKILL)
        shutil.rmtree(self.directory / "disks")
        copy(self.directory / name, self.directory / "disks")

    def adopt(self, *words):
        """`ottla adopt` with the property files of all nodes."""
        return subprocess.run([self.binary, "adopt", *words, *map(self._file, self.nodes)], capture_output=True, text=True)

    def _write(self, node):
        disks = self.directory / "disks" / str(node + 1)
        roles, listeners, own = [], [], {"log.dirs": disks / "metadata"}
        if node < self.count:
            roles += ["broker"]
            listeners += [f"PLAINTEXT://127.0.0.1:{self.kafka[node]}", f"SASL://127.0.0.1:{self.sasl[node]}"]
            own = {
                "log.dirs": f"{disks / 'a'},{disks / 'b'}",
                "advertised.listeners": ",".join(listeners),
                "listener.name.sasl.sasl.enabled.mechanisms": "SCRAM-SHA-256",
                "listener.name.sasl.scram-sha-256.sasl.jaas.config": "org.apache.kafka.common.security.scram.ScramLoginModule required;",
                "offsets.topic.replication.factor": self.count,
                "group.initial.rebalance.delay.ms": 0,
            }
        if node in self.voters:
            roles += ["controller"]
            listeners += [f"CONTROLLER://127.0.0.1:{self.control[node]}"]
        properties = {
            "process.roles": ",".join(roles),
            "node.id": node + 1,
            "controller.quorum.voters": ",".join(f"{voter + 1}@127.0.0.1:{self.control[voter]}" for voter in self.voters),
            "listeners": ",".join(listeners),
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL:SASL_PLAINTEXT",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS",
            "delegation.token.secret.key": "a secret of the tests",
            "transaction.max.timeout.ms": 3_600_000,
            # Kafka ignores these three
            "ottla.http.listener": f"127.0.0.1:{self.http[node]}",
            "ottla.registry.listener": "",
            "ottla.rest.listener": "",
            **own,
            **self.properties,
        }
        self._file(node).write_text("".join(f"{name}={value}\n" for name, value in properties.items()))

    def _process(self, node):
        if self.product == "kafka":
            return self._java(["kafka.Kafka", str(self._file(node))], JAVA_OPTIONS)
        return self._run([self.binary, "server", "--config", self._file(node), "--adopt"], os.environ)

    def _java(self, arguments, options):
        return self._run([servers.KAFKA, *arguments], {**os.environ, "JAVA_OPTS": options, "OTTLA_KAFKA_VERSION": self.version})

    def _run(self, arguments, environment):
        with (self.directory / "server.log").open("ab") as log:
            return subprocess.Popen(arguments, stdout=log, stderr=log, env=environment)


def copy(source, target):
    """Kafka's open indexes are large and mostly holes."""
    subprocess.run(["cp", "--archive", "--sparse=always", source, target], check=True)
