"""What the unit's restrictions must leave to the witness, and to the commands beside it."""

import ctypes
import re

import pytest
from e2e.failover.test_overlay import overlayroot
from release.packages.debian import Debian, ServedWitness
from framework.raft.harness import LIMIT_S, Cluster
from framework.process import await_that

pytestmark = pytest.mark.timeout(1500)

DROP_IN = "/etc/systemd/system/pg-witness.service.d/override.conf"


@pytest.fixture(scope="module")
def cluster(engine, today, tmp_path_factory):
    """Its witness has the password from a credential alone."""
    with Debian(engine, "debian") as debian, Cluster(tmp_path_factory.mktemp("unit"), password="secret") as cluster:
        debian.install(today)
        ServedWitness(cluster, debian)
        # As in any Linux that systemd has booted: without it, credentials do not reach /run.
        debian("mount", "--make-rshared", "/run")
        debian("sh", "-ec", f"""echo secret > /root/password
            printf '[Service]\\nLoadCredential=orders.password:/root/password\\n' |
                install -D -m 644 /dev/stdin {DROP_IN}
            echo PATRONI_SCOPE=orders >> /etc/pg-witness/environment
            systemctl daemon-reload""")
        cluster.a.start()
        cluster.b.start()
        cluster.witness.start(password=None)
        cluster.settle()
        yield cluster


def test_the_witness_enters_its_own_sandbox(cluster):
    said = await_that(lambda: re.search(r"sandbox: .*", cluster.witness.output()), LIMIT_S, cluster.witness.output)[0]
    # landlock_create_ruleset(2) with the flag that asks for the version.
    has_landlock = ctypes.CDLL(None).syscall(444, None, 0, 1) >= 3
    print(said)
    assert said == "sandbox: complete" or (not has_landlock and re.fullmatch(r"[^;]*: landlock: [^;]*", said))


def test_diagnose_tells_of_the_machine(cluster):
    report = cluster.witness.debian("pg-witness", "diagnose", "-").stdout
    assert re.search(r"^load \d.*\nup \d.*\n\d+ of \d+ MB of memory in use$", report, re.MULTILINE), report[:1000]


def test_commands_find_the_password_in_the_credential(cluster):
    assert cluster.b.address in cluster.witness.debian("pg-witness", "raft", "members", cluster.a.address).stdout


def test_only_a_requested_stop_is_delayed(cluster):
    debian = cluster.witness.debian

    def seconds_to_stop(command):
        before = debian.unit("InvocationID")
        debian("systemctl", *command.split(), "pg-witness")
        await_that(lambda: debian.unit("InvocationID") != before and debian.unit("ActiveState") == ["active"], LIMIT_S, debian.journal)
        began, ended = map(int, debian.unit("ActiveExitTimestampMonotonic", "InactiveEnterTimestampMonotonic"))
        return (ended - began) / 1e6

    assert seconds_to_stop("restart") >= 1
    # This includes RestartSec=2.
    assert seconds_to_stop("kill --signal=KILL") < 3


def test_overlay_in_ram_is_recognized_inside_the_sandbox(cluster):
    debian = cluster.witness.debian
    debian("sh", "-ec", f"systemctl stop pg-witness; {overlayroot('/var/lib')}; systemctl start pg-witness")
    await_that(lambda: "volatile-state" in debian("pg-witness", "status", "--json", check=False).stdout, LIMIT_S, debian.journal)
