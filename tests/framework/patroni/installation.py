"""Installs the files that `pg-witness new-cluster` writes on the hosts of a cluster. `_customize` and the add-ons
make all changes to Patroni's file."""

import json
import re
import shutil
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING, Any

import yaml

from framework import paths

from .host import PATRONI_CONFIG, RAFT_DIR, SCOPE, WITNESS_CONFIG
from .node import STORE_PORT, Node
from .options import TIMERS
from .parts import Program

if TYPE_CHECKING:
    from .cluster import Cluster

PROXY_PORT, HAPROXY_CONFIG = 5000, "/etc/haproxy.cfg"


def documented_conninfo() -> str:
    """Returns the libpq connection string of the manual."""
    found = re.search(r"^    (host=.*)$", (paths.ROOT / "src/manual/clients.md").read_text(), re.MULTILINE)
    assert found, "clients.md has no connection string"
    return found[1]


def failover_flags(s: "Cluster") -> list[str]:
    """Returns the options of `new-cluster` that choose fast failover and stall failover for this scenario."""
    chosen = {"fast": s.options.fast_failover, "stall": s.options.stall_failover}
    return [f"--{'' if is_on else 'no-'}{name}-failover" for name, is_on in chosen.items()]


def generate(s: "Cluster") -> tuple[str, str]:
    """Runs `new-cluster`. Returns the steps that it prints, and the password of the Raft group."""
    program = str(Path(paths.pg_witness()).resolve())
    command = [
        program,
        "new-cluster",
        SCOPE,
        *(f"{name}={address}" for name, address in s.first_addresses.items()),
        "--postgresql",
        str(paths.POSTGRES_MAJOR),
    ]
    for addon in s.addons:
        addon.adjust_command(command)
    command += failover_flags(s)
    printed = subprocess.check_output(command, cwd=s.folder, text=True)
    return printed, json.loads((s.generated / "witness/pg-witness.json").read_text())["clusters"][0]["password"]


def install_witness(s: "Cluster") -> None:
    if s.options.patroni_defaults:
        s.witness.use_patronis_file(s.partners, s.password)
    else:
        s.witness.host.install(WITNESS_CONFIG, (s.generated / "witness/pg-witness.json").read_text(), s.witness.account)


def install_node(s: "Cluster", node: Node) -> None:
    """A node that `new-cluster` did not know gets the files of pg1, with its own name and address."""
    source = node.name if node.name in s.first_addresses else "pg1"

    def read(name: str) -> str:
        return str((s.generated / source / name).read_text().replace(s.first_addresses[source], node.machine.address))

    if node.store:
        node.host.install(WITNESS_CONFIG, read("pg-witness.json"), node.account)
        if s.options.patroni_defaults:
            # Without `post_bootstrap`, the role of the sync check does not exist.
            s.edit(node, lambda config: config.pop("probe"))
    if not s.options.patroni_defaults:
        prepare_server(node, s.generated / source)
    if s.options.dcs in ("raft", "mixed"):
        # Such a cluster is hand-made, and the seal would hide the keys of a Patroni with `raft:`.
        node.host.path(f"/etc/pg-witness/{SCOPE}.seal").unlink(missing_ok=True)
    text = read("patroni.yml")
    s.secrets.update(re.findall(r'password: "(.+)"', text))
    patroni = {**yaml.safe_load(text), "name": node.name}
    _customize(s, patroni, node)
    for addon in s.addons:
        addon.customize(patroni, node)
    s.failsafe = patroni["bootstrap"]["dcs"].get("failsafe_mode", False)
    [node.restart_s] = map(
        int, re.findall(r"^Restart=on-failure\nRestartSec=(\d+)$", read("patroni.service"), re.MULTILINE)
    )
    node.host.install(PATRONI_CONFIG, yaml.safe_dump(patroni), "postgres")


def prepare_server(node: Node, directory: Path) -> None:
    """Runs the lines of a generated `install.sh` for the certificates, the sizing, the start of PostgreSQL,
    the commit guard and the kernel's settings, if it has any."""
    script = directory / "install.sh"
    previous = r"\. \./sizing|size_memory|.* size_cluster|wrap_postgres|wrap_base_backup|shorten_keepalive|solicit_neighbors_sooner"
    functions = rf"add \S+ \S+\.(?:crt|key|secret|seal)|pg-witness prepare|{previous}"
    lines = re.findall(rf"(?m)^(?:{functions})\b.*", script.read_text() if script.exists() else "")
    lines = [it for it in lines if node.store or not re.search(r"etcd3|\.seal", it)]
    if lines:
        script_text = "\n".join(["set -eu", f"cd {directory}", ". ./functions.sh", *lines])
        node.host.shell(script_text.replace("add pg-witness ", f"add {node.account} "))


def copy_companions(source: Node, new: Node) -> None:
    """Does for the key pairs, the sizing, the wrapper and the commit guard what a copy of /etc/patroni does."""
    directory = source.host.path("/etc/patroni")
    for file in (
        *directory.glob("*.crt"),
        *directory.glob("cluster.key"),
        *directory.glob("postgres"),
        *directory.glob("pg_*"),
        *directory.glob("memory.conf"),
    ):
        new.host.install(f"/etc/patroni/{file.name}", file.read_text(), "postgres", f"{file.stat().st_mode & 0o777:o}")
    for file in (*directory.glob("cluster.crt"), *source.host.path("/etc/pg-witness").glob("*.seal")):
        new.host.install(f"/etc/pg-witness/{file.name}", file.read_text(), new.account)
    for file in source.host.path("/etc/pg-witness").glob("loopback.pem"):
        new.host.install(f"/etc/pg-witness/{file.name}", file.read_text(), new.account)
    for file in directory.glob("commit-guard.so"):
        shutil.copy(file, new.host.path("/etc/patroni"))


def install_haproxy(s: "Cluster") -> Program:
    s.client_host.shell("id haproxy || /usr/sbin/useradd --system --user-group --no-log-init haproxy")
    s.client_host.shell("mkdir -p /var/lib/haproxy")
    text = (s.generated / "haproxy.cfg").read_text().replace("/dev/log", "stdout")
    s.client_host.install(HAPROXY_CONFIG, re.sub(" check-ssl .*", "", text) if s.options.patroni_defaults else text)
    return Program(
        "HAProxy", lambda: [paths.HAPROXY, "-db", "-f", HAPROXY_CONFIG], s.folder / "haproxy.log", s.outside, s.step
    )


def print_haproxy_config(node: Node, options: str = "") -> str:
    """Returns the output of `haproxy-config`, which must have no warning."""
    done = node.host.shell(f"pg-witness haproxy-config {options}", check=False)
    assert (done.returncode, done.stderr) == (0, ""), done.stderr
    return done.stdout


def assert_haproxy_config_is_unchanged(s: "Cluster", node: Node, options: str = "") -> None:
    """Compares the output of `haproxy-config` with the file of `new-cluster`."""
    generated = (s.generated / "haproxy.cfg").read_text()
    assert print_haproxy_config(node, options) == generated.replace("new-cluster", "haproxy-config", 1)


def use_plain_store(s: "Cluster", patroni: dict[str, Any], node: Node) -> None:
    """Removes TLS from the `etcd3` port, and from the contents of Patroni's file."""
    for key in ("protocol", "cacert"):
        patroni["etcd3"].pop(key, None)
    s.edit(node, lambda config: config["clusters"][0]["etcd3"].pop("cert_file", None))


def _remove_tls(patroni: dict[str, Any]) -> None:
    """Returns the REST API and all connections to Patroni's defaults."""
    patroni.pop("ctl", None)
    patroni["restapi"] = {key: patroni["restapi"][key] for key in ("listen", "connect_address", "authentication")}
    for section in (patroni["postgresql"]["parameters"], *patroni["postgresql"]["authentication"].values()):
        for key in [it for it in section if it.startswith("ssl")]:
            del section[key]


def _customize(s: "Cluster", patroni: dict[str, Any], node: Node) -> None:
    """Admits the applications as the manual says, and the observer. Applies the options."""
    bootstrap, subnet = patroni["bootstrap"], f"{s.network.subnet}.0/24"
    assert "{ttl}/{loop_wait}/{retry_timeout}".format(**bootstrap["dcs"]) == TIMERS, "TIMERS differs from new-cluster's"
    observer = f"host all postgres {s.outside.address}/32 trust"
    if s.options.patroni_defaults:
        del bootstrap["post_bootstrap"]
        _remove_tls(patroni)
        records = [
            "local all all peer",
            "local replication all scram-sha-256",
            observer,
            f"host all all {subnet} scram-sha-256",
            f"host replication all {subnet} scram-sha-256",
        ]
        bootstrap["dcs"] = {"postgresql": {"use_pg_rewind": True, "parameters": {}, "pg_hba": records}}
    else:
        kind = "hostssl" if "ctl" in patroni else "host"
        bootstrap["dcs"]["postgresql"]["pg_hba"] += [f"{kind} {s.database} {s.role} {subnet} scram-sha-256", observer]
    bootstrap["dcs"].update({**s.timing, "synchronous_mode": s.synchronous, **s.options.dynamic})
    bootstrap["dcs"]["postgresql"]["parameters"].update(s.options.parameters)
    if not node.store:
        del patroni["etcd3"]
        patroni["raft"] = {
            "self_addr": node.raft_address,
            "partner_addrs": s.partners(node),
            "password": s.password,
            "data_dir": RAFT_DIR,
        }
    if s.options.dcs == "two hosts":
        use_plain_store(s, patroni, node)
        stores = patroni["etcd3"]["hosts"] = [f"{it.machine.address}:{STORE_PORT}" for it in (node, s.other(node))]
        s.edit(node, lambda config: config["clusters"][0]["etcd3"].update(listen=stores[0]))
