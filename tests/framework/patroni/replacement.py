"""Runs `replace-host`, and its scripts for the running members, on the hosts of the reference cluster.

These hosts lack apt and systemd. The test therefore installs the new host's files itself."""

import re
from collections.abc import Callable
from pathlib import Path

from .cluster import Cluster, await_that
from .host import PATRONI_CONFIG, SCOPE, WITNESS_CONFIG
from .installation import HAPROXY_CONFIG, prepare_server, print_haproxy_config
from .node import Node
from .services import Host, attempt, await_served, run


def install_files(new: Host, directory: Path) -> None:
    new.host.install(WITNESS_CONFIG, (directory / "pg-witness.json").read_text(), new.account)
    marker = f"{SCOPE}.replaced"
    new.host.install(f"/etc/pg-witness/{marker}", (directory / marker).read_text(), new.account)
    if isinstance(new, Node):
        prepare_server(new, directory)
        new.host.install(PATRONI_CONFIG, (directory / "patroni.yml").read_text(), "postgres")


def replace(
    s: Cluster, old: Host, is_moved: bool, install: Callable[[Host, Path], None] = install_files
) -> tuple[Host, Path]:
    """Replaces an unreachable host, up to the change of the password. Returns the new host and the generated directory."""
    survivor, directory = s.other(old) if isinstance(old, Node) else s.primary(), s.folder / f"{SCOPE}-{old.name}"
    last_byte = 14 if is_moved else int(old.machine.address.rpartition(".")[2])
    name = "new" if isinstance(old, Node) else "new3"
    new: Host = s.add_server(name, last_byte, replaces=old) if isinstance(old, Node) else s.add_witness(name, last_byte)
    command = f"pg-witness replace-host {old.name}={new.machine.address}"
    printed = await_that(
        lambda: attempt(s, survivor, command).stdout, 90, lambda: attempt(s, survivor, command).stderr, every_s=1
    )
    print(printed)
    install(new, directory / old.name)
    forget_neighbours(s)
    if not new.running:
        new.start()
    s.watch()
    if is_moved:
        for member in (survivor, *(it for it in s.members.values() if it not in (survivor, new))):
            run(s, member, f"sh {directory}/update.sh")
    if "reconfiguring-haproxy" in printed:
        s.client_host.install(HAPROXY_CONFIG, print_haproxy_config(survivor).replace("/dev/log", "stdout"))
        s.haproxy.restart()
    await_that(
        lambda: attempt(s, survivor, "pg-witness status").returncode == 0 and s.well(), 150, s.describe, every_s=1
    )
    return new, directory


def forget_neighbours(s: Cluster) -> None:
    """Makes each host find an address's present owner at once, instead of within a minute."""
    for machine in (s.outside, *(it.machine for it in s.members.values())):
        machine.run("ip", "neighbour", "flush", "all")


def on_servers(s: Cluster, directory: Path, option: str = "") -> None:
    """Runs `password.sh` on the standby, and then on the primary."""
    primary = s.primary()
    for node in (s.other(primary), primary):
        run(s, node, f"sh {directory}/password.sh {option}")


def change_password(s: Cluster, directory: Path) -> None:
    on_servers(s, directory)
    run(s, s.witness, f"sh {directory}/password.sh")
    await_finished(s)


def is_reported(member: Host) -> bool:
    """Returns True if the host raises the alarm of an unfinished replacement, or does not respond."""
    status = member.host.shell("pg-witness status --json", check=False).stdout
    return not status or "unfinished-replacement" in status


def await_finished(s: Cluster) -> None:
    """Waits until the alarm has ended on every server, and the scripts' jobs have released the lock."""

    def is_finished() -> bool:
        servers = list(s.nodes.values())
        return (
            not any(map(is_reported, servers))
            and "updating" not in servers[0].host.shell("pg-witness dcs list /", check=False).stdout
        )

    await_served(s, is_finished, 240, s.describe)


def assert_only_the_new_password_works(s: Cluster, directory: Path) -> None:
    """Also gives the new password to the test."""
    assert not any(s.ask(member, "status") for member in s.members.values())
    s.secrets.add(s.password)
    (s.password,) = re.findall(r"(?m) new=(\w+)$", (directory / "password.sh").read_text())
    assert all(s.ask(member, "status") for member in s.members.values())
