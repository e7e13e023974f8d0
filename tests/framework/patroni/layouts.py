"""Clusters with another version of PostgreSQL, or converted from a server in Debian's layout."""

import json
import re
from collections.abc import Callable
from pathlib import Path

from framework.paths import POSTGRES_BIN

from .cluster import Cluster
from .host import DATABASE_DISK, PATRONI_CONFIG, SCOPE, WITNESS_CONFIG
from .installation import failover_flags, prepare_server
from .node import Node

DATA, CONFIGURATION = f"{DATABASE_DISK}/existing/main", "/etc/postgresql/existing/main"


def start_generated(s: Cluster, bin_dir: Path) -> None:
    """Starts the generated cluster with these binaries."""
    for node in s.nodes.values():
        node.update("postgresql", bin_dir=str(bin_dir))
    _start(s)


def start_single_server(s: Cluster, bin_dir: Path, *settings: str) -> Node:
    """Starts PostgreSQL without Patroni on pg1, with its configuration outside the data directory."""
    node = s.nodes["pg1"]
    node.host.shell(f"""set -e; umask 022; rm -rf {PATRONI_CONFIG} {WITNESS_CONFIG} /etc/postgresql/*
        install -d -o postgres -g postgres {Path(DATA).parent} {CONFIGURATION}
        runuser -u postgres -- {bin_dir}/initdb --no-sync -E UTF8 {DATA}
        mv {DATA}/pg_*.conf {DATA}/postgresql.conf {CONFIGURATION}""")
    files = {
        "postgresql.conf": [
            f"data_directory = '{DATA}'",
            f"hba_file = '{CONFIGURATION}/pg_hba.conf'",
            "listen_addresses = '*'",
            f"ident_file = '{CONFIGURATION}/pg_ident.conf'",
            "unix_socket_directories = '/var/run/postgresql'",
            *settings,
        ],
        "pg_hba.conf": [
            "local all all peer",
            f"host all postgres {s.outside.address}/32 trust",
            f"host all {s.role},cdc {s.network.subnet}.0/24 scram-sha-256",
        ],
    }
    for name, lines in files.items():
        node.host.install(f"{CONFIGURATION}/{name}", "\n".join(lines) + "\n", "postgres")
    node.host.shell(
        f"runuser -u postgres -- {bin_dir}/pg_ctl start -D {DATA} -l {DATABASE_DISK}/log "
        f"-o '-c config_file={CONFIGURATION}/postgresql.conf'"
    )
    return node


def convert(s: Cluster, before_restart: Callable[[], None] = lambda: None) -> None:
    """Starts the cluster with the files of `new-cluster --existing`. Their scripts need systemd, so this function replaces them."""
    first, second = s.nodes.values()
    hosts = " ".join(f"{name}={address}" for name, address in s.first_addresses.items())
    options = " ".join(failover_flags(s))
    done = first.host.shell(
        f"cd {s.folder} && rm -rf {SCOPE} && pg-witness new-cluster {SCOPE} {hosts} --existing {options}", check=False
    )
    assert done.returncode == 0, done.stderr
    s.printed = done.stdout
    for name, member in s.members.items():
        member.host.install(WITNESS_CONFIG, (s.generated / name / "pg-witness.json").read_text(), member.account)
    s.password = json.loads(first.host.path(WITNESS_CONFIG).read_text())["clusters"][0]["password"]
    for node in (first, second):
        # The hosts were installed for a new cluster, which has another key pair.
        node.host.shell("rm -f /etc/patroni/cluster.* /etc/pg-witness/cluster.crt")
        prepare_server(node, s.generated / node.name)
        node.host.install(PATRONI_CONFIG, (s.generated / node.name / "patroni.yml").read_text(), "postgres")
    first.host.shell(f"runuser -u postgres -- psql -v ON_ERROR_STOP=1 < {s.generated}/pg1/roles.sql")
    copy_layout(second, s.generated / second.name)
    _start(s)
    before_restart()
    s.patronictl("restart", SCOPE, first.name, "--force")
    s.application.await_writes(3)
    s.await_well()


def copy_layout(node: Node, directory: Path) -> None:
    """Creates the data directory and the configuration of a further server, and runs its script's check of the certificate."""
    checks = re.findall(r"(?m)^require_certificate .*", (directory / "install.sh").read_text())
    steps = [f"install -d -o postgres -g postgres -m 700 {DATA}", "unpack configuration.tar", *checks]
    node.host.shell("\n".join(["set -eu", f"cd {directory}", ". ./functions.sh", *steps]))


def start_converted(s: Cluster, bin_dir: Path = POSTGRES_BIN, *settings: str) -> None:
    start_single_server(s, bin_dir, *settings)
    convert(s)


def _start(s: Cluster) -> None:
    s.start()
    s.begin()
