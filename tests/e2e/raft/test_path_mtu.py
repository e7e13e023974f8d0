"""`check-config --online` on a network path that silently drops large packets."""

import subprocess

import pytest
from framework import paths
from framework.network import Network
from framework.raft.harness import Cluster, Member


def check_paths(witness: Member) -> tuple[int, dict[str, str]]:
    """Returns the exit status, and the line about the path to each partner by the partner's name."""
    done = witness.machine.run(
        paths.pg_witness(),
        "check-config",
        "--online",
        witness.folder / "witness.yml",
        check=False,
        stdout=subprocess.PIPE,
        text=True,
        timeout=120,
    )
    return done.returncode, {
        member.name: line
        for member in witness.cluster.members
        for line in done.stdout.splitlines()
        if f"path to {member.address}:" in line
    }


def drop_large_packets(receiver: Member, sender: Member) -> None:
    receiver.machine.run("nft", f"add rule inet cut any_in ip saddr {sender.machine.address} ip length > 1420 drop")


@pytest.mark.ours
@pytest.mark.sets("0.3.11", "0.3.17-password")
def test_a_black_hole_is_found_in_each_direction(versions, tmp_path):
    a, b, password, witness_dials = versions
    with (
        Network("m") as network,
        Cluster(tmp_path, (a, b), password, "rust", witness_dials, network=network) as cluster,
    ):
        witness = cluster.witness
        for member in cluster.members:
            # Without segmentation offload, nftables sees the packets that a wire would carry.
            member.machine.run("ip", "link", "set", "eth0", "gso_max_segs", 1)
        cluster.start()
        status, lines = check_paths(witness)
        assert status == 0 and all("pass in both directions" in lines[name] for name in "ab"), lines

        drop_large_packets(receiver=witness, sender=cluster.a)
        drop_large_packets(receiver=cluster.b, sender=witness)
        status, lines = check_paths(witness)
        assert status == 1
        assert "large packets from this partner are dropped" in lines["a"]
        assert "large packets to this partner are dropped" in lines["b"]
        assert all("network interface to 1400" in line for line in lines.values())

        # The remedy, as printed.
        witness.machine.run("ip", "link", "set", "eth0", "mtu", 1400)
        witness.restart()
        cluster.must_write(cluster.a, "/after")
        cluster.settle()
        status, lines = check_paths(witness)
        assert status == 0 and len(lines) == 2, lines
