"""From the package of the latest release to today's and back, as a user does it."""

import re
import subprocess

import pytest
from contract import built, releases
from release.packages.debian import CONFIG, Debian, ServedWitness
from framework.raft.harness import Cluster
from framework.process import await_that

pytestmark = pytest.mark.timeout(1500)

ENVIRONMENT = "/etc/pg-witness/environment"
#: From the end of `apt install`.
VOTE_LIMIT_S = 10


def apt_install(debian, package, *options):
    # Until the version is raised, both packages have the same.
    debian("env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "install", "--yes", "--reinstall", *options,
           "--option", "Dpkg::Options::=--force-confold", debian.put(package, f"/root/{package.name}"))


def change_to(package, debian, cluster, *options):
    """Node `b` is down, so each write needs the witness."""
    before = debian.unit("MainPID")
    apt_install(debian, package, *options)
    assert debian.unit("MainPID") not in (before, ["0"]), debian.journal()
    await_that(lambda: cluster.a.ask("propose", key=package.name, value="x", wait_s=1) == "SUCCESS",
               VOTE_LIMIT_S, cluster.describe)
    assert re.search(r", a voter$", debian.journal().rpartition("state found")[2], re.MULTILINE), debian.journal()


def test_the_vote_outlives_an_upgrade_and_the_way_back(engine, today, tmp_path):
    release = releases.LATEST
    version = subprocess.check_output([built.program(release), "--version"], text=True).split()[1]
    old = releases.package(built.source(release), built.program(release), version, tmp_path)
    with Debian(engine, "debian") as debian, Cluster(tmp_path, password="secret") as cluster:
        apt_install(debian, old)
        ServedWitness(cluster, debian)
        cluster.start().lead(cluster.a)
        cluster.settle()
        cluster.b.kill()
        # The package protects passwords that an operator has left readable.
        debian("sh", "-ec", f"echo PATRONI_RAFT_PASSWORD=secret >> {ENVIRONMENT}; "
                            f"chown root: {CONFIG}; chmod 644 {CONFIG} {ENVIRONMENT}")

        change_to(today, debian, cluster)
        assert debian("stat", "--format=%U %a", CONFIG, ENVIRONMENT).stdout == "pg-witness 600\nroot 600\n"
        change_to(old, debian, cluster, "--allow-downgrades")
