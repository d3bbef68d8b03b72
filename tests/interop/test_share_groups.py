"""Share groups (KIP-932) with Kafka's own share consumer and tools."""
import re
import uuid

import pytest

from clients import java, librdkafka
from records import bulk

CONSUMER = "org.apache.kafka.tools.consumer.ConsoleShareConsumer"
GROUPS = "org.apache.kafka.tools.consumer.group.ShareGroupCommand"
COUNT = 40


def tool(cluster, name, *arguments):
    return java.run(name, "--bootstrap-server", cluster.bootstrap, *arguments)


def consume(cluster, topic, group, count, *arguments):
    """The values that a share consumer reads until it has so many."""
    arguments = ["--topic", topic, "--group", group, "--max-messages", count, "--timeout-ms", 60000, *arguments]
    return tool(cluster, CONSUMER, *arguments).splitlines()


def places(cluster, group):
    """Start offset and lag of each partition that the group has read."""
    described = tool(cluster, GROUPS, "--describe", "--group", group)
    return re.findall(rf"^{re.escape(group)}\s+\S+\s+(\d+)\s+(\S+)\s+(\S+)", described, re.MULTILINE)


def configure(cluster, group, *configs):
    change = ["--alter", "--add-config", ",".join(configs)]
    tool(cluster, "org.apache.kafka.tools.ConfigCommand", "--entity-type", "groups", "--entity-name", group, *change)


@pytest.fixture
def work(one):
    """A topic with records, and a group that reads it from its beginning."""
    topic, group = one.topic("share"), f"share-{uuid.uuid4().hex[:8]}"
    configure(one, group, "share.auto.offset.reset=earliest")
    librdkafka.produce(one.bootstrap, topic, bulk("share", COUNT), "none")
    return topic, group


def test_a_share_group_reads_all_and_is_shown_reset_and_deleted(one, work):
    topic, group = work
    assert len(consume(one, topic, group, COUNT)) == COUNT
    assert group in tool(one, GROUPS, "--list").split()
    assert places(one, group) == [("0", str(COUNT), "0")]
    assert re.search(rf"{group}\s.*\sEmpty\s+0", tool(one, GROUPS, "--describe", "--group", group, "--state"))
    reset = tool(one, GROUPS, "--reset-offsets", "--group", group, "--topic", topic, "--to-earliest", "--execute")
    assert re.search(rf"{group}\s+{topic}\s+0\s+0", reset), reset
    assert places(one, group) == [("0", "0", str(COUNT))]
    assert len(consume(one, topic, group, COUNT, "--reject")) == COUNT
    assert places(one, group) == [("0", str(COUNT), "0")]
    assert "Successful" in tool(one, GROUPS, "--delete-offsets", "--group", group, "--topic", topic)
    assert places(one, group) == []
    tool(one, GROUPS, "--delete", "--group", group)
    assert group not in tool(one, GROUPS, "--list").split()


def test_offsets_are_reset_to_a_number_exported_and_read_from_a_file(one, work, tmp_path):
    topic, group = work
    consume(one, topic, group, COUNT)

    def reset(*arguments):
        return tool(one, GROUPS, "--reset-offsets", "--group", group, *arguments)

    reset("--topic", topic, "--to-offset", 7, "--execute")
    saved = tmp_path / "offsets.csv"
    saved.write_text(reset("--topic", topic, "--to-current", "--dry-run", "--export").strip() + "\n")
    reset("--topic", topic, "--to-offset", 20, "--execute")
    assert places(one, group) == [("0", "20", str(COUNT - 20))]
    reset("--from-file", saved, "--execute")
    assert places(one, group) == [("0", "7", str(COUNT - 7))]


def test_released_records_are_read_again_until_they_were_delivered_five_times(one, work):
    topic, group = work
    read = consume(one, topic, group, 5 * COUNT, "--release")
    assert sorted(read) == sorted(5 * list(dict.fromkeys(read))), "each as often as any other"
    assert places(one, group) == [("0", str(COUNT), "0")]


def test_rejected_records_go_to_the_dead_letter_topic(one, work):
    topic, group = work
    letters = one.topic("dlq.share", **{"errors.deadletterqueue.group.enable": "true"})
    name, copy = f"errors.deadletterqueue.topic.name={letters}", "errors.deadletterqueue.copy.record.enable=true"
    configure(one, group, name, copy)
    assert len(consume(one, topic, group, COUNT, "--reject")) == COUNT
    read = librdkafka.consume(one.bootstrap, letters, COUNT)
    assert [(record.key, record.value) for record in read] == [(record.key, record.value) for record in bulk("share", COUNT)]
    assert dict(read[7].headers) == {
        "__dlq.errors.topic": topic,
        "__dlq.errors.partition": "0",
        "__dlq.errors.offset": "7",
        "__dlq.errors.group": group,
        "__dlq.errors.delivery.count": "1",
        "__dlq.errors.message": "Offset rejected by client.",
    }


def test_a_group_of_another_kind_is_not_a_share_group(one, work):
    topic, group = work
    java.consume_group(one.bootstrap, topic, group, COUNT)
    assert places(one, group) == []
    assert group not in tool(one, GROUPS, "--list").split()
