"""An administrator on the README's cluster, and the power cut that shows whether a change was harmless."""

import re
import secrets
import shlex
from collections.abc import Callable
from typing import Any

from framework import clock

from . import judgement
from .cluster import Cluster, await_that
from .installation import PROXY_PORT
from .node import Member, Node
from .options import LIGHT, Addon
from .runbook import Runbook, password_keys, with_variables

PAGE = "everyday-changes.md"
#: The servers inspect their databases once a minute, and confirm some findings with a second inspection.
NOTICE_S = 200


class Clients(Addon):
    """Admits the application's host with `--clients`. Each server also gets its own PostgreSQL installation and `/srv`."""

    def adjust_command(self, command: list[str]) -> None:
        command += ["--clients", f"{self.cluster.network.subnet}.16/28"]

    def customize(self, patroni: dict[str, Any], node: Node) -> None:
        postgresql = patroni["bootstrap"]["dcs"]["postgresql"]
        *generated, _application, observer = postgresql["pg_hba"]
        postgresql["pg_hba"] = [observer, *generated]
        node.host.shell("""set -e; umask 022; mount -t tmpfs -o mode=755 tmpfs /srv
            for it in /usr/lib/postgresql /usr/share/postgresql; do
                mkdir -p /var/lib$it/upper /var/lib$it/work
                mount -t overlay -o lowerdir=$it,upperdir=/var/lib$it/upper,workdir=/var/lib$it/work overlay $it
            done""")


README: dict[str, Any] = {**LIGHT, "fast_failover": True, "stall_failover": True, "addons": (Clients,)}


def shell(node: Node, script: str) -> str:
    """Runs commands as root. `dba` runs one as `postgres`."""
    done = node.host.shell(
        with_variables(f'set -e; umask 022; dba() {{ runuser -u postgres -- "$@"; }}\n{script}'), check=False
    )
    assert done.returncode == 0, f"{node}: {script}: {done.stdout}{done.stderr}"
    return done.stdout.strip()


def sql(node: Node, *statements: str, database: str = "postgres") -> str:
    return shell(
        node,
        f"dba psql -XAtq -v ON_ERROR_STOP=1 -d {database} " + " ".join(f"-c {shlex.quote(it)}" for it in statements),
    )


def as_application(s: Cluster, query: str, **login: str) -> str:
    """Returns the result or the error of a new session through HAProxy."""
    done = s.client_host.shell(
        shlex.join(["psql", "-XAtqc", query, s.conninfo(["127.0.0.1"], PROXY_PORT, **login)]), check=False
    )
    return (done.stdout + done.stderr).strip()


def status(member: Member, options: str = "") -> str:
    return " ".join(member.host.shell(f"pg-witness status {options}", check=False).stdout.split())


def await_status(
    s: Cluster, pattern: str, is_present: bool = True, limit_s: float = NOTICE_S, options: str = ""
) -> None:
    """Waits until the status of every host matches `pattern`, or that of none."""

    def others() -> list[str]:
        texts = (status(it, options) for it in s.members.values())
        return [it for it in texts if not it or bool(re.search(pattern, it)) != is_present]

    await_that(
        lambda: not others(),
        limit_s,
        lambda: f"{pattern!r} to be {'shown' if is_present else 'absent'}: {others()[:1]}",
        every_s=3,
    )


def password_runbook(s: Cluster, role: str, new: str) -> Runbook:
    ((file, key),) = password_keys(role)
    words = {
        "runuser": f"yes {new} | runuser",
        "ROLE": role,
        "FILE": file,
        "KEY": key,
        "NEW_PASSWORD": new,
        "false": str("replicat" in role),
    }
    return Runbook(s, PAGE, "Changing a password", words=words)


def change_password(s: Cluster, role: str) -> None:
    book = password_runbook(s, role, secrets.token_hex(24))
    book.run(through=3)
    # These hosts have no journal, and only the password of the `etcd3` port depends on this step.
    book.skip(through=4)
    book.run()


def cut_power(s: Cluster, before_return: Callable[[], object] = lambda: None) -> Node:
    """Cuts the primary's power while it has WAL that the standby lacks, so that it needs a rewind. Powers it on again after
    the failover, and returns it."""
    await_status(s, r"Yes\..*\(in sync\)")
    old: Node = s.await_well()
    old.machine.unplug()
    sql(old, "SET synchronous_commit = local", "SELECT pg_logical_emit_message(true, 'lost', '')")
    old.crash()
    s.await_failover(old, limit_s=60)
    now = clock.now()
    await_that(lambda: s.proxied.first_after(now), 60, "a commit through HAProxy")
    before_return()
    old.start()
    return old


def await_redundancy(s: Cluster) -> None:
    s.await_well()
    judgement.streaming(s)
    await_status(s, r"Yes\. Healthy.*\(in sync\)")
