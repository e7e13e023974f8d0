"""`pg-witness dcs` with real PySyncObj nodes of each release, and with each kind of Raft leader."""

import json
import subprocess

import pytest
from framework import paths
from framework.process import await_that
from framework.raft.harness import LIMIT_S

pytestmark = pytest.mark.ours

PATH = "/service/orders/"


def dcs(cluster, *words, status=0):
    """Runs the command with the witness's configuration."""
    done = subprocess.run(
        [paths.pg_witness(), "dcs", *words, "-c", cluster.witness.folder / "witness.yml"],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == status, done
    return done


def values(cluster, *words):
    return {key["key"]: key["value"] for key in json.loads(dcs(cluster, *words, "--json").stdout)["keys"]}


@pytest.mark.parametrize("leader", ["a", "witness"])
def test_keys_are_listed_read_and_deleted(cluster, leader):
    cluster.lead(getattr(cluster, leader))
    # The first key arrives in a snapshot from PySyncObj, and the large one in fragments.
    written = {f"{PATH}config": '{"ttl": 30}', f"{PATH}large": "x" * 70_000, f"{PATH}sync": "s", f"{PATH}sync2": "t"}
    for key, value in written.items():
        cluster.must_write(cluster.b, key, value)
        if key.endswith("config"):
            cluster.a.ask("compact")
            cluster.grow_journals(f"{PATH}large", 70_000)
    assert values(cluster, "list") == written
    assert list(values(cluster, "list", "sy")) == [f"{PATH}sync", f"{PATH}sync2"]
    assert dcs(cluster, "get", "config").stdout == '{"ttl": 30}\n'

    assert "--force" in dcs(cluster, "delete", "sync", status=2).stderr
    assert values(cluster, "delete", "sync", "--force") == {f"{PATH}sync": "s"}
    del written[f"{PATH}sync"], cluster.acknowledged[f"{PATH}sync"]
    # H1: deleting a missing key would stop the PySyncObj nodes. A prefix is not a key.
    for words in (["delete", "sync", "--force"], ["delete", PATH], ["get", "sync"]):
        assert "does not exist" in json.loads(dcs(cluster, *words, "--json", status=1).stdout)["error"]
    assert values(cluster, "delete", "sync", "--force", "--if-exists") == {}
    assert values(cluster, "list") == written
    cluster.check()


@pytest.mark.sets("0.3.17-password")
def test_commands_need_a_quorum_but_not_the_local_member(cluster):
    cluster.lead(cluster.a)
    cluster.must_write(cluster.a, f"{PATH}initialize", "7")
    cluster.witness.kill()
    assert dcs(cluster, "get", "initialize").stdout == "7\n"
    cluster.b.kill()
    await_that(lambda: not cluster.a.status()["connected"], LIMIT_S, cluster.describe)
    refused = dcs(cluster, "delete", "initialize", status=1)
    assert "has no quorum" in refused.stderr and refused.stdout == ""
    cluster.witness.start()
    cluster.b.start()
    cluster.a.ask("release")
    cluster.settle()
    cluster.check()
