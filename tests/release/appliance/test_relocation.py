"""`new-cluster` writes a `data_dir` that is in the appliance's RAM. The state is stored on the data partition."""

import json
import os
import re
import subprocess

import pytest
from contract import built
from contract.releases import LATEST
from framework.network import Network
from framework.paths import pg_witness
from framework.process import await_that
from kit import build
from kit.common import target

from release.appliance.guest import (
    BOOT_LIMIT_S,
    BootedCluster,
    Wire,
    copy_onto_card,
    insert,
    on,
)
from release.appliance.updates import ENDS, made, program, push

pytestmark = pytest.mark.timeout(1800)

SECOND_HOST = "10.78.0.2"
ADDRESS = f"PG_WITNESS_ADDRESS={Wire.guest}/24"


def generate(cluster, binary):
    """Returns the witness's file from `new-cluster`, and gives the data nodes its addresses and password."""
    subprocess.run(
        [binary, "new-cluster", "orders", f"pg1={Wire.host}", f"pg2={SECOND_HOST}", f"witness={Wire.guest}"],
        cwd=cluster.folder,
        check=True,
        capture_output=True,
    )
    text = (cluster.folder / "orders/witness/pg-witness.json").read_text()
    (settings,) = json.loads(text)["clusters"]
    cluster.machine.run("ip", "addr", "add", f"{SECOND_HOST}/24", "dev", Wire.device)
    cluster.password = settings["password"]
    for node, address in zip(cluster.nodes, settings["partner_addrs"], strict=True):
        node.address = node.bind = address
    return text


def power_on(cluster, words):
    cluster.witness.start(f"{ADDRESS} {words}")
    for node in cluster.nodes:
        node.start()


def offer(witness, file):
    """Copies a signed binary to the card."""
    copy_onto_card(witness.image, file, f"{file}.minisig")


def last_boot(witness):
    return witness.output().rsplit("is PID 1", 1)[1]


def assert_quorum_after_a_power_cut_of_all_hosts(cluster):
    """Only the witness has the last write, and `a` stays down."""
    witness, a, b = cluster.witness, cluster.a, cluster.b
    b.kill()
    cluster.settle([a, witness])
    cluster.must_write(a, "/last", limit_s=60)
    a.kill()
    witness.kill()
    witness.start(ADDRESS)
    b.start()
    cluster.settle([b, witness])
    assert "no state in" not in last_boot(witness)
    assert "/last" in b.dump()
    cluster.must_write(b, "/next", limit_s=60)


@on("virt", cluster="wired")
def test_generated_file_keeps_the_state_across_a_power_cut(wired, key, tmp_path):
    witness = wired.witness
    insert(witness.image, "pg-witness.json", generate(wired, os.path.abspath(pg_witness())))
    power_on(wired, "")
    wired.settle()
    assert "sandbox: complete" in witness.output()
    assert "volatile-state" not in witness.page("/status.json")
    # PID 1 can refuse an update only if the sandbox has let the witness store it.
    push(wired, made(tmp_path, key, "91.0.0", program(ENDS)), refused="no key is known")
    assert_quorum_after_a_power_cut_of_all_hosts(wired)


@pytest.fixture
def released(tmp_path, key):
    """A released appliance that is powered off. Its generated file also has a key for updates."""
    with (
        Network("moved") as network,
        BootedCluster(tmp_path, network, "virt", built.card(LATEST), link=Wire) as cluster,
    ):
        settings = json.loads(generate(cluster, built.program(LATEST)))
        settings["appliance"] = {"update_keys": [key.public]}
        insert(cluster.witness.image, "pg-witness.json", json.dumps(settings))
        yield cluster


@pytest.mark.timeout(3600)
def test_released_binary_has_the_last_vote_after_a_rollback(released, key, tmp_path):
    witness = released.witness
    # Only the new binary reads the renamed variable, and hangs during its trial.
    hook, renamed = b"PG_WITNESS_STOP_ENGINES_AFTER_MS", "ON_UPDATES_STOP_ENGINES_AFTER_MS"
    binary = build.trial(target("aarch64")).read_bytes()
    assert hook in binary
    offer(witness, made(tmp_path, key, "91.0.0", binary.replace(hook, renamed.encode())))
    power_on(released, f"PG_WITNESS_HURRY=5 {renamed}=45000")
    released.settle()
    released.lead(released.a)
    witness.await_line("sandbox: complete", times=2)
    released.settle()

    released.a.kill()
    released.lead(released.b)
    released.must_write(released.b, "/on-trial", limit_s=60)
    term = max(
        map(
            int,
            re.findall(
                rf"voted for {released.b.address} in term (\d+)", witness.output().split("sandbox: complete")[2]
            ),
        )
    )
    assert witness.output().count("sandbox: complete") == 2, "the trial ended before the vote"

    witness.await_line("sandbox: complete", times=3)
    found = await_that(
        lambda: re.search(r"state found.*term (\d+).*, a voter", witness.output().split("sandbox: complete")[3]),
        BOOT_LIMIT_S,
        witness.output,
    )
    assert int(found[1]) >= term
    assert witness.output().count("no state in") == 1
    released.release()
    released.settle([released.b, witness])
    released.must_write(released.b, "/rolled-back", limit_s=60)

    released.a.start()
    released.settle()
    assert_quorum_after_a_power_cut_of_all_hosts(released)
