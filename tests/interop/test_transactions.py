"""Transactions of franz-go, which uses the newer protocol (KIP-890), and Kafka's tool for transactions."""
import pytest
from confluent_kafka.admin import NewTopic

from clients import go, java, librdkafka
from records import assert_same, bulk


@pytest.mark.long
def test_a_job_that_aborts_right_after_a_commit_copies_each_record_once(three):
    topic, records, admin = three.topic("job"), bulk("job", 200), three.admin()
    admin.create_topics([NewTopic(f"{topic}-out", 1, 3)])[f"{topic}-out"].result(30)
    librdkafka.produce(three.bootstrap, topic, records, "none")
    go.transform(three.bootstrap, topic, len(records))
    assert_same(librdkafka.consume(three.bootstrap, f"{topic}-out", len(records)), records)


@pytest.mark.long
def test_hanging_transactions_are_searched_on_followers_too(three):
    topic = three.topic("hanging")
    librdkafka.produce(three.bootstrap, topic, bulk("hanging", 3), "none", idempotent=True)
    tool = ["org.apache.kafka.tools.TransactionsCommand", "--bootstrap-server", three.bootstrap]
    for broker in (1, 2, 3):
        (header,) = java.run(*tool, "find-hanging", "--broker-id", broker).splitlines()
        assert header.startswith("Topic")
        producers = java.run(*tool, "describe-producers", "--broker-id", broker, "--topic", topic, "--partition", 0)
        assert len(producers.splitlines()) == 2, producers
