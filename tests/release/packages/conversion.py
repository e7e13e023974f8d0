"""Converts a server on hosts with systemd, by the command of `existing-server.md` and the steps that it prints."""

import contextlib
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from itertools import chain
from pathlib import Path

from e2e.probe.postgres import majors
from framework.paths import ROOT

from release.packages.deployment import APPLICATION_HOST, Deployment
from release.packages.engine import Engine
from release.packages.new_cluster import HOSTS, Case, fresh_hosts
from release.packages.test_readme import Machine, commands

PAGE = "existing-server.md"
#: The major version that each Debian release packages.
PACKAGED = {12: 15, 13: 17}
APT = "apt install --no-install-recommends"


@dataclass(frozen=True)
class Plan:
    """The output of `new-cluster --existing`, and its commands in their order."""

    text: str
    prepare: str
    on_witness: str
    on_pg1: str
    restart: str
    on_pg2: str


def other_versions(_host: str = "") -> list[str]:
    """Returns the options with which a host sees the builds of PostgreSQL that are not from apt."""
    return [f"--volume={it.parent}:{it.parent}:ro" for it in majors().values() if not it.is_relative_to("/usr")]


@contextlib.contextmanager
def empty_hosts(engine: Engine, case: Case, package: Path, folder: Path) -> Iterator[Deployment]:
    """Each member has the file of the package."""
    with fresh_hosts(engine, case, {**HOSTS, "app": APPLICATION_HOST}, other_versions) as hosts:
        made = Deployment(case, hosts, folder)
        for host in made.members:
            host.put(package, "/root/")
        try:
            yield made
        finally:
            made.stop_writers()


def install_build(server: Machine, version: int) -> None:
    """Installs a version that Debian lacks where PGDG's package would put it. Only Debian's psql finds Debian's socket."""
    directory = f"/usr/lib/postgresql/{version}/bin"
    server.type(
        f"apt update && {APT} postgresql-common postgresql-client && mkdir -p {directory} && "
        f"ln -s {majors()[version]}/* {directory} && rm {directory}/psql"
    )


def install_postgresql(d: Deployment, version: int) -> None:
    """Starts the instance `main` on the first server."""
    if version == PACKAGED[d.case.release]:
        d.servers[0].type(f"apt update && {APT} postgresql")
        return
    for server in d.servers:
        install_build(server, version)
    d.servers[0].type(f"pg_createcluster {version} main && systemctl start postgresql@{version}-main")


def generate(d: Deployment, options: str = "", mistakes: Mapping[str, str] | None = None) -> Plan:
    """Runs the manual's command, and copies the directories to their hosts."""
    pg1, *others = d.members
    pg1.type("apt install ./pg-witness_*.deb")
    (command,) = re.findall(r"(?m)^ +(pg-witness cluster install .*)", (ROOT / "src/manual" / PAGE).read_text())
    command = command.replace("cluster install", "new-cluster")
    for right, wrong in (mistakes or {}).items():
        command = command.replace(right, wrong)
    if d.case.generator:
        pg1.put(Path(d.case.binary()), "/root/pg-witness")
        command = f"./{command} --fast-failover"
    text = pg1.type(f"PGPORT={pg1.port} {command} {options}")
    steps = commands(text)
    *certificates, _watchdog, (prepare,), (on_witness,), (on_pg1,), (restart,), (on_pg2,), _status = steps
    for line in chain(*certificates):
        pg1.type(line)
    pg1.engine("cp", "pg1:/root/orders", d.folder)
    for host in others:
        host.put(d.folder / "orders" / host.name, "/root/")
    return Plan(text, prepare, on_witness, on_pg1, restart, on_pg2)


def take_over(d: Deployment, plan: Plan) -> None:
    """Runs all printed steps before the start of the standby."""
    pg1, pg2, witness = d.members
    for host, line in ((pg2, plan.prepare), (witness, plan.on_witness), (pg1, plan.on_pg1)):
        host.type(line)
    pg1.type(plan.restart)
