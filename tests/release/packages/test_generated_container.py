"""Runs the commands that `new-cluster --witness container` prints, on a host with Docker."""

import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest
from framework import generated
from framework.network import Network
from framework.paths import ROOT
from framework.patroni import advice
from framework.patroni.cluster import Cluster
from framework.patroni.host import SCOPE
from framework.patroni.named import (
    NAMED,
    HostNames,
    await_commits,
    survive_power_cuts,
)
from framework.patroni.witness_machine import WitnessMachine
from framework.process import await_that
from kit.artifacts import container

from release.packages.engine import Container, Engine

pytestmark = pytest.mark.timeout(1500)


def test_manuals_command_generates_a_cluster_in_the_container(built, engine, tmp_path):
    engine.load(container({"x86_64": built("x86_64")}, tmp_path))
    (line,) = re.findall(r"(?m)^ +(docker run .* new-cluster .*)", (ROOT / "src/manual/installing.md").read_text())
    subprocess.run(["sh", "-c", line], cwd=tmp_path, env={**os.environ, "DOCKER_HOST": f"unix://{engine.socket}"}, check=True)
    assert all((tmp_path / "orders" / host / "install.sh").exists() for host in generated.HOSTS)


@pytest.mark.parametrize("starter", ["script", "compose"])
def test_generated_directory_votes_with_tls_and_host_names(built, tmp_path, starter):
    *_, commands, _status = generated.generate(tmp_path, "--witness", "container")
    if starter == "compose":
        file = Path(shutil.copy(ROOT / "image/compose-new-cluster.yml", tmp_path / "orders"))
        # Debian 12 has Compose as a command of its own.
        commands = re.findall(r"(?m)^# {5}(.*)", file.read_text().replace("docker compose", "docker-compose"))
    container({"x86_64": built("x86_64")}, tmp_path / "orders")
    # A socket's path must be short.
    with Network("gen") as network, tempfile.TemporaryDirectory(prefix="pgw-docker-") as docker:
        *machines, third = [network.machine(name, last_byte) for last_byte, name in enumerate(generated.HOSTS, 11)]
        addresses = {it.name: it.address for it in (*machines, third)}
        host = generated.Host(third, tmp_path, addresses)
        with generated.servers(machines, tmp_path, addresses) as (pg1, pg2), Engine(Path(docker), host) as engine:
            done = host.run("env", f"DOCKER_HOST=unix://{engine.socket}", "sh", "-ec", "umask 077\n" + "\n".join(commands))
            assert done.returncode == 0, done.stderr
            index = pg2.await_witness_commit()
            witness = Container(engine, "pg-witness")
            await_that(lambda: witness.health() == "healthy", generated.LIMIT_S, witness.output, every_s=1)
            assert "\nok\n" in engine("exec", "pg-witness", "/pg-witness", "check-config").stdout

            engine("kill", "pg-witness")
            pg1.kill()
            pg2.kill()
            engine("start", "pg-witness")
            pg2.start()
            pg2.await_witness_commit(after=index)


class ContainerHost(WitnessMachine):
    """The third host, once its container has been created."""

    engine = None

    def start(self):
        self.machine.plug()
        self.engine("start", "pg-witness")

    def crash(self):
        self.machine.unplug()
        self.engine("kill", "pg-witness")


class WithContainer(HostNames):
    def adjust_command(self, command):
        super().adjust_command(command)
        command += ["--witness", "container"]


def test_failovers_of_real_patroni_nodes(built):
    with (Cluster(**NAMED, addons=(WithContainer,), third_host=ContainerHost) as s,
          tempfile.TemporaryDirectory(prefix="pgw-docker-") as docker,
          Engine(Path(docker), s.witness.machine) as s.witness.engine):
        container({"x86_64": built("x86_64")}, s.generated)
        # The cluster has prepared this host for the package.
        s.witness.host.shell("rm -f /etc/pg-witness/*")
        s.witness.machine.run("env", "-C", s.generated, f"DOCKER_HOST=unix://{s.witness.engine.socket}",
                              "sh", "-ec", "\n".join(s.addon(WithContainer).steps_of_witness), capture_output=True)
        s.start(generated.LIMIT_S)
        survive_power_cuts(s)

        standby, _ = advice.recover_from_the_witness(s)
        image = s.witness.engine("inspect", "--format", "{{.Config.Image}}", "pg-witness").stdout.strip()
        s.witness.engine("stop", "pg-witness")
        s.witness.engine("run", "--rm", "--network", "host", "--volumes-from", "pg-witness", image, "reset", SCOPE)
        s.witness.start()
        standby.start()
        await_that(s.witness.votes, generated.LIMIT_S, s.describe, every_s=1)
        s.await_well(generated.LIMIT_S)
        await_commits(s)
