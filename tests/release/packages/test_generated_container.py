"""Runs the commands that `new-cluster --witness container` prints, on a host with Docker."""

import contextlib
import re
import shutil
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from framework import generated
from framework.network import Network
from framework.paths import ROOT
from framework.patroni import advice, replacement, services
from framework.patroni.cluster import Cluster
from framework.patroni.host import PATRONI_CONFIG, SCOPE, WITNESS_CONFIG
from framework.patroni.installation import prepare_server
from framework.patroni.named import (
    NAMED,
    HostNames,
    await_commits,
    await_failover_with_the_witness,
    replace_witness,
    survive_power_cuts,
)
from framework.patroni.options import LIGHT, Addon
from framework.patroni.witness_machine import WitnessMachine
from framework.process import await_that
from kit.artifacts import container

from release.packages.engine import Container, Engine

pytestmark = pytest.mark.timeout(1500)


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
            done = host.run(
                "env", f"DOCKER_HOST=unix://{engine.socket}", "sh", "-ec", "umask 077\n" + "\n".join(commands)
            )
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


class WithContainer(Addon):
    def adjust_command(self, command):
        command += ["--witness", "container"]


def run_on_docker_host(s, directory, command):
    socket = f"DOCKER_HOST=unix://{s.witness.engine.socket}"
    return s.witness.machine.run("env", "-C", directory, socket, "sh", "-ec", command)


def install_container(s, binary, directory, command):
    container({"x86_64": binary}, directory)
    # The cluster has prepared this host for the package.
    s.witness.host.shell("rm -f /etc/pg-witness/*")
    run_on_docker_host(s, directory, command)


@contextlib.contextmanager
def cluster_with_container(binary, options, *addons):
    with (
        Cluster(**options, addons=(WithContainer, *addons), third_host=ContainerHost) as s,
        tempfile.TemporaryDirectory(prefix="pgw-docker-") as docker,
        Engine(Path(docker), s.witness.machine) as s.witness.engine,
    ):
        install_container(s, binary, s.generated, re.search(r"container image:\n\n +(.*)", s.printed)[1])
        s.start(generated.LIMIT_S)
        yield s


def test_lost_container_is_replaced(built):
    with cluster_with_container(built("x86_64"), NAMED, HostNames) as s:
        command = replace_witness(s, "--witness container")
        s.witness.engine("rm", "pg-witness")
        s.witness.engine("volume", "rm", "pg-witness")
        s.witness.machine.plug()
        directory, primary = s.folder / f"{SCOPE}-witness", s.await_well()
        install_container(s, built("x86_64"), directory, command)
        await_that(s.witness.votes, generated.LIMIT_S, s.describe, every_s=1)
        demotions = primary.demotions()
        replacement.on_servers(s, directory)
        # This host lacks systemd, so its script starts no job.
        services.call_served(s, lambda: run_on_docker_host(s, directory, "sh password.sh; sh password.sh --restart"))
        replacement.await_finished(s)
        replacement.assert_only_the_new_password_works(s, directory)
        assert s.await_well() is primary and primary.demotions() == demotions
        await_failover_with_the_witness(s)


def test_update_script_changes_a_containers_partner(built):
    """These servers lack systemd, so their scripts are left to `test_operations.py`."""
    with cluster_with_container(built("x86_64"), LIGHT) as s:
        primary, old = s.await_well(), s.standby()
        old.crash()
        new, directory = s.add_server("new", 14, replaces=old), s.folder / f"{SCOPE}-{old.name}"
        command = f"cd {s.folder} && pg-witness replace-host {old.name}={new.machine.address}"
        await_that(
            lambda: primary.host.shell(command, check=False).returncode == 0,
            60,
            lambda: primary.host.shell(command, check=False),
        )
        new.host.install(WITNESS_CONFIG, (directory / old.name / "pg-witness.json").read_text(), new.account)
        prepare_server(new, directory / old.name)
        new.host.install(PATRONI_CONFIG, (directory / old.name / "patroni.yml").read_text(), "postgres")
        new.start()
        with ThreadPoolExecutor() as pool:
            update = pool.submit(run_on_docker_host, s, directory, "sh update.sh")
            await_that(lambda: not new.supervise() and update.done(), generated.LIMIT_S, s.describe)
            update.result()
        status = s.witness.engine("exec", "pg-witness", "/pg-witness", "status", "-v", check=False).stdout
        assert new.raft_address in status and old.raft_address not in status, status


def test_failovers_of_real_patroni_nodes(built):
    with cluster_with_container(built("x86_64"), NAMED, HostNames) as s:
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
