"""Serves the relation `watcher` (interface `postgresql_watcher`) with pg-witness.

A charm runs this file in every hook. Each run compares all relations with the
files in conf.d, so the order of hooks does not matter and a failed hook can be
repeated. It needs Juju 3, Python 3.10 and the pg-witness package.

The interface is that of branch 16/edge of canonical/postgresql-operator
(946c478d5c) and canonical/postgresql-watcher-operator (37b1550):

    databag                 keys
    PostgreSQL application  cluster-name, raft-partner-addrs, raft-port,
                            raft-secret-id, disable-watcher
    watcher application     watcher-raft-port, raft-status
    watcher unit            unit-address

The PostgreSQL charm adds unit-address:watcher-raft-port to Patroni's
partner_addrs while raft-status is "connected". It sets disable-watcher before
it recreates the Raft group, so the witness's state must not outlast that flag.
"""

import json
import os
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any, TypedDict

ENDPOINT = "watcher"
CONFIG = Path("/etc/pg-witness/config")
CLUSTERS = CONFIG.with_name("conf.d")
#: Canonical's watcher also allocates from 2223. The data nodes use 2222.
PORTS = range(2223, 4223)
#: Limit for the service to start or stop one cluster; a reload is asynchronous.
RELOAD_LIMIT_S = 30


class ClusterFile(TypedDict):
    """The content of a file in conf.d."""

    name: str
    self_addr: str
    partner_addrs: list[str]
    password: str


@dataclass
class Relation:
    """One related PostgreSQL application."""

    #: Such as "watcher:7".
    id: str
    #: The application databags of PostgreSQL and of this charm.
    remote: dict[str, str]
    local: dict[str, str]

    def partners(self) -> list[str]:
        """Returns the Raft addresses of the data nodes."""
        port = int(self.remote["raft-port"])
        return [f"{IPv4Address(host)}:{port}" for host in json.loads(self.remote["raft-partner-addrs"])]

    def is_disabled(self) -> bool:
        """Returns True if the charm disabled the witness, or has 3, 5, 7... data nodes."""
        if "disable-watcher" in self.remote:
            return True
        count = len(self.partners())
        return count >= 3 and count % 2 == 1

    def cluster(self, port: int) -> ClusterFile:
        """Returns the configuration of this cluster with the witness on `port`."""
        # Without --refresh, Juju returns the revision that this unit read first.
        secret = query("secret-get", self.remote["raft-secret-id"], "--refresh")
        host = IPv4Address(query("network-get", ENDPOINT, "--bind-address"))
        return {
            # Applications in different models may have the same name.
            "name": f"{self.remote['cluster-name'][:48]}-{number(self.id)}",
            "self_addr": f"{host}:{port}",
            "partner_addrs": self.partners(),
            "password": secret["raft-password"],
        }


#: Raised for relation data that is incomplete, malformed or not readable yet.
UNUSABLE = (KeyError, TypeError, ValueError, subprocess.CalledProcessError)


def run(*argv: str) -> str:
    return subprocess.run(argv, check=True, stdout=subprocess.PIPE, text=True).stdout


def query(tool: str, *arguments: str) -> Any:
    return json.loads(run(tool, "--format=json", *arguments))


def witness(*arguments: str, password: str | None = None) -> subprocess.CompletedProcess[str]:
    """Runs pg-witness. The password is passed in the environment, which other users cannot read."""
    env = {**os.environ, "PATRONI_RAFT_PASSWORD": password} if password else None
    return subprocess.run(["pg-witness", *arguments], check=False, capture_output=True, text=True, env=env)


def await_success(*arguments: str, password: str | None = None) -> None:
    """Repeats a pg-witness command until it succeeds."""
    deadline = time.monotonic() + RELOAD_LIMIT_S
    while (result := witness(*arguments, password=password)).returncode != 0:
        if time.monotonic() > deadline:
            raise TimeoutError(result.stderr.strip())
        time.sleep(0.2)


def number(relation_id: str) -> int:
    return int(relation_id.rpartition(":")[2])


def file_of(relation_id: str) -> Path:
    return CLUSTERS / f"juju-{number(relation_id)}.json"


def load(file: Path) -> ClusterFile:
    cluster: ClusterFile = json.loads(file.read_text())
    return cluster


def store(file: Path, cluster: ClusterFile) -> None:
    """Replaces `file` atomically. Only the service's account can read it."""
    temporary = file.with_suffix(".new")
    with temporary.open("w") as out:
        json.dump(cluster, out, indent=2)
        out.flush()
        os.fsync(out.fileno())
    shutil.chown(temporary, "pg-witness")
    temporary.replace(file)


@contextmanager
def configuration_with_only(cluster: ClusterFile) -> Iterator[str]:
    """Yields the path of a temporary configuration that has no other file in conf.d."""
    with tempfile.TemporaryDirectory() as directory:
        config = Path(directory, CONFIG.name)
        if CONFIG.exists():
            config.symlink_to(CONFIG)
        config.with_name(CLUSTERS.name).mkdir()
        store(config.with_name(CLUSTERS.name) / "cluster.json", cluster)
        yield str(config)


def reload_service() -> None:
    """Applies conf.d. The service refuses to reload a configuration without clusters."""
    if any(CLUSTERS.glob("*.json")) or witness("check-config", str(CONFIG)).returncode == 0:
        run("systemctl", "reload-or-restart", "pg-witness")
    else:
        run("systemctl", "stop", "pg-witness")


def leave_group(cluster: ClusterFile) -> bool:
    """Asks the data nodes to remove the witness from the Raft group. Returns True if it is no longer a member."""
    address, password = cluster["self_addr"], cluster["password"]
    for partner in cluster["partner_addrs"]:
        listed = witness("raft", "members", partner, "--json", password=password)
        if listed.returncode != 0:
            continue
        if all(member["address"] != address for member in json.loads(listed.stdout)["members"]):
            return True
        if witness("raft", "remove", partner, address, password=password).returncode == 0:
            return True
    run("juju-log", f"{cluster['name']}: no data node confirmed that {address} left the Raft group")
    return False


def remove_old_addresses(relation_id: str, cluster: ClusterFile) -> bool:
    """Removes the witness's earlier addresses from the Raft group. Returns True if none remains.

    The witness asks to be added only while every member replies, so an old address prevents it from joining.
    A removal needs a Raft leader; each address therefore has a file until its removal succeeds."""
    pattern = f"{file_of(relation_id).stem}.*.moved"
    for file in sorted(CLUSTERS.glob(pattern)):
        address = load(file)["self_addr"]
        if address == cluster["self_addr"] or leave_group({**cluster, "self_addr": address}):
            file.unlink()
    return not any(CLUSTERS.glob(pattern))


def forget_old_addresses_except(kept_ids: Iterable[str]) -> None:
    """Makes a last attempt to remove the earlier addresses of all other relations."""
    kept = {file_of(relation_id).stem for relation_id in kept_ids}
    for file in sorted(CLUSTERS.glob("juju-*.moved")):
        if file.name.partition(".")[0] not in kept:
            leave_group(load(file))
            file.unlink()


def retire_all_but(kept_ids: Iterable[str]) -> None:
    """Stops the clusters of all other relations and archives their state. Completes what a failed hook began."""
    for file in sorted(set(CLUSTERS.glob("juju-*.json")) - set(map(file_of, kept_ids))):
        # First, because the removal may need the witness's own vote.
        leave_group(load(file))
        file.replace(file.with_suffix(".retired"))
    retired = sorted(CLUSTERS.glob("juju-*.retired"))
    if retired:
        reload_service()
    for file in retired:
        cluster = load(file)
        with configuration_with_only(cluster) as config:
            # Fails for as long as the service holds the state.
            await_success("reset", cluster["name"], "--config", config)
        leave_group(cluster)
        file.unlink()


def is_free(port: int) -> bool:
    try:
        socket.create_server(("", port)).close()
    except OSError:
        return False
    return True


def port_of(relation: Relation, relations: list[Relation]) -> int:
    """Returns the relation's port, or the lowest free one if it has none yet."""

    def assigned(candidate: Relation) -> int:
        # Juju discards the relation data of a failed hook; the file remains.
        if file_of(candidate.id).exists():
            return int(load(file_of(candidate.id))["self_addr"].rpartition(":")[2])
        return int(candidate.local.get("watcher-raft-port", 0))

    taken = {assigned(other) for other in relations}
    return assigned(relation) or next(port for port in PORTS if port not in taken and is_free(port))


def configure(relation: Relation, port: int) -> ClusterFile:
    """Writes the relation's file. Checks it first, so that an invalid file never replaces a valid one."""
    cluster, file = relation.cluster(port), file_of(relation.id)
    if not cluster["partner_addrs"]:
        raise ValueError("raft-partner-addrs is empty")
    previous = load(file) if file.exists() else None
    if cluster == previous:
        return cluster
    with configuration_with_only(cluster) as config:
        checked = witness("check-config", config)
    if checked.returncode != 0:
        raise ValueError(checked.stderr.strip())
    if previous and previous["self_addr"] != cluster["self_addr"]:
        old = previous["self_addr"]
        store(file.with_suffix(f".{old}.moved"), {**cluster, "self_addr": old})
    store(file, cluster)
    return cluster


def announce(relation: Relation, cluster: ClusterFile) -> None:
    """Publishes the witness's address once its Raft port accepts the cluster's password."""
    await_success("raft", "status", cluster["self_addr"], password=cluster["password"])
    host, _, port = cluster["self_addr"].rpartition(":")
    run("relation-set", "-r", relation.id, f"unit-address={host}")
    run("relation-set", "-r", relation.id, "--app", f"watcher-raft-port={port}", "raft-status=connected")


def relation_ids() -> list[str]:
    """Returns the relations. Juju may still list the one whose broken hook is running."""
    is_broken = os.environ.get("JUJU_DISPATCH_PATH") == f"hooks/{ENDPOINT}-relation-broken"
    broken = os.environ.get("JUJU_RELATION_ID") if is_broken else None
    return [found for found in query("relation-ids", ENDPOINT) or [] if found != broken]


def read_relation(relation_id: str) -> Relation:
    remote_application = query("relation-list", "-r", relation_id, "--app")
    own_application = os.environ["JUJU_UNIT_NAME"].partition("/")[0]
    remote, local = (
        query("relation-get", "-r", relation_id, "--app", "-", application) or {}
        for application in (remote_application, own_application)
    )
    return Relation(relation_id, remote, local)


def main() -> None:
    os.umask(0o077)
    ids = relation_ids()
    forget_old_addresses_except(ids)
    if not query("is-leader"):
        # A unit that is being removed may have lost the leadership before its broken hooks run.
        retire_all_but(ids)
        # The interface has room for one address, and only the leader may write the port.
        run("status-set", "blocked", "only one unit can be the witness")
        return
    waiting: list[str] = []

    @contextmanager
    def attempt(relation_id: str) -> Iterator[None]:
        """Leaves a relation to the next hook after an error, so that the others are served."""
        try:
            yield
        except (*UNUSABLE, TimeoutError) as error:
            waiting.append(relation_id)
            reason = f"no key {error}" if isinstance(error, KeyError) else error
            run("juju-log", f"cannot serve {relation_id} yet: {reason}")

    relations, enabled, disabled = [], [], []
    for relation_id in ids:
        with attempt(relation_id):
            relation = read_relation(relation_id)
            relations.append(relation)
            if relation.is_disabled():
                disabled.append(relation)
            else:
                enabled.append(relation)

    retire_all_but(set(ids) - {relation.id for relation in disabled})
    for relation in disabled:
        run("relation-set", "-r", relation.id, "--app", "raft-status=disabled")
        if relation.local.get("raft-status") == "disabled" and "watcher-raft-port" in relation.local:
            # The group may have had no leader during the hook that disabled the witness.
            with attempt(relation.id):
                cluster = relation.cluster(port_of(relation, relations))
                remove_old_addresses(relation.id, cluster)
                leave_group(cluster)

    configured = []
    for relation in enabled:
        with attempt(relation.id):
            cluster = configure(relation, port_of(relation, relations))
            configured.append((relation, cluster))
            if not remove_old_addresses(relation.id, cluster):
                waiting.append(relation.id)
    if configured:
        reload_service()
    for relation, cluster in configured:
        with attempt(relation.id):
            announce(relation, cluster)

    if waiting:
        run("status-set", "waiting", f"cannot serve {', '.join(dict.fromkeys(waiting))} yet; see juju debug-log")
    elif ids:
        run("status-set", "active", f"clusters: {len(configured)} served, {len(disabled)} disabled")
    else:
        run("status-set", "waiting", "no relation to PostgreSQL")


if __name__ == "__main__":
    main()
