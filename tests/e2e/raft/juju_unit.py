"""A Juju unit whose charm is made as the manual describes, with stand-ins for the hook tools.

Hooks run in a mount namespace whose /etc and /var/lib are the test's, so the hook's own paths are used."""

import json
import re
import shutil
import subprocess
from pathlib import Path

from framework import paths
from framework.network import Machine

TOOLS = (
    "is-leader",
    "juju-log",
    "network-get",
    "relation-get",
    "relation-ids",
    "relation-list",
    "relation-set",
    "secret-get",
    "status-set",
    "systemctl",
)
UID = 61999
ENTER = """mount --bind "$1" "$2/lib/tools/pg-witness" && mount --rbind "$2/lib" /var/lib &&
mount --bind "$2/etc" /etc && cd "$2/charm" && PATH=/var/lib/tools:/usr/bin:/bin exec ./dispatch"""


class Unit:
    def __init__(self, folder: Path, machine: Machine):
        self.folder, self.machine = folder, machine
        self.clusters = folder / "etc/pg-witness/conf.d"
        self.state = folder / "lib/pg-witness"
        self.model: dict = {
            "leader": True,
            "address": machine.address,
            "relations": {},
            "secrets": {},
            "tracked": {},
            "log": [],
        }
        tools, charm = folder / "lib/tools", folder / "charm"
        for made in (self.clusters, self.state, tools, charm, folder / "lib/service"):
            made.mkdir(parents=True)
        shutil.chown(self.state, UID)
        (folder / "etc/passwd").write_text(f"root:x:0:0::/:\npg-witness:x:{UID}:{UID}::/var/lib/pg-witness:\n")
        (tools / "pg-witness").touch()
        source = Path(__file__).with_name("juju_tools.py").read_text()
        write_program(tools / "tool", f"#!/usr/bin/python3 -IS\n{source}")
        for name in TOOLS:
            (tools / name).symlink_to("tool")

        section = (paths.ROOT / "image/juju/README.md").read_text()
        (hook,) = re.findall(r"`(image/\S+)`", section)
        shutil.copy(paths.ROOT / hook, charm)
        lines = re.findall(r"^    (.*)", section, re.MULTILINE)
        write_program(charm / "dispatch", "\n".join(["#!/bin/sh", *lines, ""]))

    def relate(self, number: int, hosts: list[str], password: str, port: int = 2222) -> dict:
        """Adds a relation with the data that the PostgreSQL charm publishes. Returns that databag."""
        self.model["secrets"][f"secret:{number}"] = {"raft-password": password, "watcher-password": "unused"}
        remote = {
            "cluster-name": "postgresql",
            "raft-secret-id": f"secret:{number}",
            "raft-port": str(port),
            "raft-partner-addrs": json.dumps(hosts),
            "standby-clusters": "[]",
            "tls-enabled": "false",
        }
        self.model["relations"][f"watcher:{number}"] = {
            "application": f"remote-{number}",
            "remote": remote,
            "app": {},
            "unit": {},
        }
        return remote

    def relation(self, number: int) -> dict:
        return self.model["relations"][f"watcher:{number}"]

    def hook(self, name: str, number: int | None = None, fails: bool = False) -> None:
        """Runs one hook. As in Juju, the relation data of a failed hook is discarded."""
        file = self.folder / "model.json"
        file.write_text(json.dumps(self.model))
        env = {
            "PATH": "/usr/sbin:/usr/bin:/sbin:/bin",
            "MODEL": str(file),
            "JUJU_UNIT_NAME": "witness/0",
            "JUJU_DISPATCH_PATH": f"hooks/{name}",
        }
        if number is not None:
            env["JUJU_RELATION_ID"] = f"watcher:{number}"
        done = self.machine.run(
            "unshare",
            "--mount",
            "sh",
            "-c",
            ENTER,
            "sh",
            Path(paths.pg_witness()).resolve(),
            self.folder,
            env=env,
            check=False,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
        )
        assert (done.returncode != 0) == fails, f"{done.stderr}\n{self.describe()}"
        if fails:
            return
        self.model = json.loads(file.read_text())
        if name == "watcher-relation-broken":
            del self.model["relations"][f"watcher:{number}"]

    def partner_address(self, number: int) -> str | None:
        """Returns the address that the PostgreSQL charm would add to Patroni's partner_addrs."""
        relation = self.relation(number)
        if relation["app"].get("raft-status") != "connected":
            return None
        return f"{relation['unit']['unit-address']}:{int(relation['app']['watcher-raft-port'])}"

    def service_log(self) -> str:
        log = self.folder / "lib/service/log"
        return log.read_text() if log.exists() else ""

    def describe(self) -> str:
        return "\n".join(["the unit, which logged:", *self.model["log"], *self.service_log().splitlines()[-60:]])


def write_program(file: Path, text: str) -> None:
    file.write_text(text)
    file.chmod(0o755)
