"""Starts Ottla with the Kafka module of Testcontainers for Python. tests/testcontainers/run runs this."""
import urllib.request

from confluent_kafka import Consumer, Producer
from testcontainers.community.kafka import KafkaContainer


def write_and_read(servers):
    producer = Producer({"bootstrap.servers": servers})
    producer.produce("orders", b"one book")
    assert producer.flush(60) == 0
    consumer = Consumer({"bootstrap.servers": servers, "group.id": "shop", "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    record = consumer.poll(60)
    assert record is not None and record.value() == b"one book", record and record.error()
    consumer.close()


def kraft():
    with KafkaContainer("ottla-testcontainers:8.0.0").with_kraft() as kafka:
        write_and_read(kafka.get_bootstrap_server())


def zookeeper_mode_with_a_property_and_the_registry():
    container = KafkaContainer("ottla-testcontainers:8.0.0").with_env("KAFKA_NUM_PARTITIONS", "3")
    with container.with_exposed_ports(8081) as kafka:
        registry_url = f"http://{kafka.get_container_host_ip()}:{kafka.get_exposed_port(8081)}"
        assert urllib.request.urlopen(f"{registry_url}/subjects", timeout=60).read() == b"[]"
        write_and_read(kafka.get_bootstrap_server())
        topics = Producer({"bootstrap.servers": kafka.get_bootstrap_server()}).list_topics(timeout=60).topics
        assert len(topics["orders"].partitions) == 3


kraft()
zookeeper_mode_with_a_property_and_the_registry()
