"""`pg-witness migrate` on a server whose Patroni has just been stopped."""

import subprocess

import pytest
import yaml
from harness import LIMIT_S
from rig import paths
from rig.ports import free_port
from rig.process import await_that

pytestmark = pytest.mark.ours


def test_waits_for_an_election(cluster):
    # The Patroni that was stopped was the leader, and the others have none yet.
    stopped, other, witness = cluster.a, cluster.b, cluster.witness
    stopped.kill()
    other.kill()
    await_that(lambda: witness.utility("status")["leader"] is None, LIMIT_S, cluster.describe)
    patroni = cluster.folder / "patroni.yml"
    raft = {"self_addr": stopped.address, "partner_addrs": [other.address, witness.address],
            "data_dir": str(stopped.data), "password": cluster.password}
    rest_api = f"127.0.0.1:{free_port()}"
    patroni.write_text(yaml.safe_dump({"scope": "stereo", "name": "a", "raft": raft,
                                       "restapi": {"listen": rest_api, "connect_address": rest_api}}))
    patroni.chmod(0o600)
    command = [paths.pg_witness(), "migrate", "--config", str(cluster.folder / "none.json"), str(patroni)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as migrate:
        other.start()
        told = migrate.communicate(timeout=60)[0]
    assert migrate.returncode == 0, told
    assert "\nnext  pg-witness migrate --write" in told
