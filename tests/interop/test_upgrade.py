"""The binary reads the files of every release in `releases/`, keeps their interfaces, and runs in one cluster with the last one."""
import json
import os
import pathlib
import shutil
import signal
import subprocess
import tarfile
import tempfile

import frozen
import pytest
from confluent_kafka import AcknowledgeType
from conftest import ROOT, _cluster
from frozen import PASSWORD, SECONDS_MAX, ask, ottla, producer, write
from programs import eventually

pytestmark = pytest.mark.ottla_only

VERSIONS = sorted((folder.name for folder in frozen.RELEASES.iterdir()), key=lambda name: [int(part) for part in name.split(".")])


def values(cluster, line):
    return [record["value"] for record in ask(cluster, f"consume {line}")]


def write_on(cluster, kept):
    """Clients continue where they stopped before the upgrade."""
    writer = producer(cluster)
    for topic, end in {"orders": 5, "prices": 7, "archive": 4}.items():
        assert write(writer, topic, "new", key="new") == end
        assert values(cluster, f"{topic} --partition 0")[-1] == "new"

    assert frozen.send_batch(cluster, "late", bytes.fromhex(kept["batch"])) == 0, "the leader recognizes a retry"
    assert values(cluster, "late") == ["only once"]

    successor = producer(cluster, **{"transactional.id": "open"})
    successor.init_transactions(SECONDS_MAX)  # aborts the open transaction
    successor.begin_transaction()
    write(successor, "payments", "new")
    successor.commit_transaction(SECONDS_MAX)
    committed = ["committed", "copier", "after the open transaction", "new"]
    eventually(SECONDS_MAX, "the commit is visible", lambda: values(cluster, "payments --isolation read_committed") == committed)

    for group in ["classic", "consumer"]:
        assert frozen.read_in_group(cluster, group, group, "jobs") == 1
    released = frozen.read_in_share_group(cluster, "share", "jobs", lambda _: AcknowledgeType.ACCEPT)
    assert released == [[1, 2]], "only the released record comes again, as its second delivery"

    ottla(cluster, f"produce orders --partition 1 {frozen.as_user(cluster, 'alice', PASSWORD)}", "with a password\n")
    token = frozen.as_user(cluster, kept["token"]["id"], kept["token"]["hmac"])
    ottla(cluster, f"produce orders --partition 1 {token} --sasl-delegation-token", "with a token\n")
    assert values(cluster, "orders --partition 1") == [None, "with a password", "with a token"]

    assert frozen.registry(cluster, "/subjects/orders-value/versions", frozen.avro("id", "count", "new"))["id"] == 5
    ottla(cluster, "topic create new --partitions 1")
    assert write(writer, "new", "new") == 0


@pytest.mark.timeout(600)
@pytest.mark.parametrize("version", VERSIONS)
def test_the_directories_of_a_release_give_the_same_answers_and_take_new_writes(pytestconfig, request, version):
    kept = json.loads((frozen.RELEASES / version / "answers.json").read_text())
    cluster = frozen.nodes(pytestconfig)
    request.addfinalizer(lambda: shutil.rmtree(cluster.directory))
    with tarfile.open(frozen.RELEASES / version / "directories.tar.xz") as archive:
        archive.extractall(cluster.directory)
    assert frozen.raft_files(cluster) == kept["raft"]
    # Clients read only the leaders' logs. This reads every replica, and fails if it finds damage.
    ottla(cluster, "log dump " + " ".join(f"{cluster.directory}/data-{number}" for number in [1, 2, 3]))
    with frozen.running(cluster):
        changed = [found for line, old in kept["answers"].items() for found in frozen.differences(old, ask(cluster, line), f"`{line}`")]
        assert not changed, "\n".join(changed)
        write_on(cluster, kept)
        frozen.await_healthy(cluster)
        # A node that cannot read a file may copy it from another node, and the answers would not show that.
        assert [line for line in frozen.log(cluster).splitlines() if " ERROR " in line] == []


@pytest.mark.parametrize("version", VERSIONS)
def test_the_protobuf_interfaces_of_a_release_still_hold(version):
    broken = frozen.broken_interfaces(frozen.RELEASES / version, ROOT / "proto")
    assert not broken, "\n".join(broken)


@pytest.mark.parametrize(
    "field, value, expected",
    [
        ("int32 a = 1; int32 b = 2;", "ONE = 1; TWO = 2;", []),
        ("reserved 1;", "reserved 1;", []),
        ("reserved 2;", "ONE = 1;", ["p.M = 1: was `int32 a`, is gone but not reserved"]),
        ("int32 a = 2;", "ONE = 1;", ["p.M = 1: was `int32 a`, is gone but not reserved"]),
        ("string a = 1;", "ONE = 1;", ["p.M = 1: was `int32 a`, is `string a`"]),
        ("repeated int32 a = 1;", "ONE = 1;", ["p.M = 1: was `int32 a`, is `repeated int32 a`"]),
        ("int32 a = 1; int32 b = 9;", "ONE = 1;", ["p.M = 9: was reserved, is `int32 b`"]),
        ("int32 a = 1;", "ONE = 2;", ["p.E = 1: was `ONE`, is gone but not reserved"]),
    ],
)
def test_the_comparison_of_interfaces_finds_what_breaks_them(tmp_path, field, value, expected):
    for name, (fields, members) in {"old": ("int32 a = 1; reserved 9;", "ONE = 1;"), "new": (field, value)}.items():
        (tmp_path / name / "ottla").mkdir(parents=True)
        text = f'syntax = "proto3"; package p; message M {{ {fields} }} enum E {{ ZERO = 0; {members} }}'
        (tmp_path / name / "ottla" / "p.proto").write_text(text)
    assert frozen.broken_interfaces(tmp_path / "old", tmp_path / "new") == expected


@pytest.fixture
def old_binary(pytestconfig):
    """The one of --old-ottla, or else a build of the last release's tag, which stays in the cache."""
    if given := pytestconfig.getoption("--old-ottla"):
        return given
    tags = subprocess.run(["git", "tag"], cwd=ROOT, capture_output=True, text=True, check=True).stdout.split()
    released = [f"v{version}" for version in VERSIONS if f"v{version}" in tags]
    if not released:
        pytest.skip(f"there is no tag v{VERSIONS[-1]} to build: fetch the tags, or name a binary with --old-ottla")
    cache = pathlib.Path(os.environ.get("OTTLA_TESTS_CACHE", "~/.cache/ottla-tests")).expanduser()
    binary = cache / f"ottla-{released[-1]}"
    if not binary.exists():
        with tempfile.TemporaryDirectory(dir=cache) as source:
            archive = subprocess.run(["git", "archive", released[-1]], cwd=ROOT, capture_output=True, check=True).stdout
            subprocess.run(["tar", "-x"], input=archive, cwd=source, check=True)
            subprocess.run(["cargo", "build", "--locked", "--bin", "ottla", "--target-dir", "target"], cwd=source, check=True)
            pathlib.Path(source, "target", "debug", "ottla").rename(binary)
    return str(binary)


def await_writes(verify, history):
    """Waits until the cluster has acknowledged 100 more batches."""

    def acknowledged():
        if verify.poll() is not None:
            pytest.fail(f"ottla verify ended early: {verify.communicate()[0]}")
        return history.read_text().count('"e":"sent"') if history.exists() else 0

    before = acknowledged()
    eventually(SECONDS_MAX, "the cluster acknowledges writes", lambda: acknowledged() >= before + 100)


@pytest.mark.long
@pytest.mark.timeout(3_600)
def test_a_rolling_upgrade_and_the_way_back_lose_nothing(pytestconfig, old_binary):
    cluster = _cluster(pytestconfig, 3)
    new_binary, cluster.binary = cluster.binary, old_binary
    history = cluster.directory / "verify.history"
    with cluster:
        frozen.await_healthy(cluster)
        line = f"verify --transactions --duration 1h --rate 200 --history {history}"
        with subprocess.Popen(frozen.command(cluster, line), stdout=subprocess.PIPE, text=True) as verify:
            try:
                await_writes(verify, history)
                topics = set()
                for way, cluster.binary in {"up": new_binary, "back": old_binary}.items():
                    # The active controller goes last, so each version leads the other one.
                    active = ask(cluster, "quorum status")["leader_id"]
                    for number in sorted([1, 2, 3], key=lambda number: number == active):
                        cluster.end(number - 1, signal.SIGTERM)
                        assert cluster.processes[number - 1].returncode == 0
                        cluster.spawn(number - 1)
                        frozen.await_healthy(cluster)
                        topics.add(cluster.topic(f"{way}-{number}"))
                        await_writes(verify, history)
                verify.send_signal(signal.SIGINT)
                report = verify.communicate(timeout=600)[0]
            finally:
                verify.kill()
                print(frozen.log(cluster)[-20_000:])
        print(report)
        assert verify.returncode == 0, report
        assert topics <= set(cluster.admin().list_topics(timeout=SECONDS_MAX).topics)
