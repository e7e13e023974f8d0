"""HAProxy and keepalived with the manual's paths, for the runbooks that edit and reload them."""

import os
import re
import signal
import textwrap
from typing import Any

from framework import paths

from .cluster import Cluster, await_that
from .installation import HAPROXY_CONFIG
from .node import Node
from .options import Addon
from .parts import Program
from .runbook import Runbook

HAPROXY_FILE, KEEPALIVED_FILE = "/etc/haproxy/haproxy.cfg", "/etc/keepalived/keepalived.conf"


class Proxies(Addon):
    """Is also the host `PROXY_HOST` of a runbook."""

    name = "proxy"

    def install(self) -> None:
        s = self.cluster
        self.host = s.client_host
        self.virtual_address = f"{s.network.subnet}.100"
        self.keepalived: dict[Node, Program] = {}
        self.host.shell(
            f"install -D -m 644 {HAPROXY_CONFIG} {HAPROXY_FILE}; ln -s {paths.HAPROXY} /usr/local/bin/haproxy"
        )
        # As under systemd, a master process performs the reload.
        argv = [paths.HAPROXY, "-W", "-db", "-f", HAPROXY_FILE]
        s.haproxy = Program("HAProxy", lambda: argv, s.folder / "haproxy.log", s.outside, s.step)

    def __str__(self) -> str:
        return self.name

    def start_keepalived(self, manual: str) -> None:
        """Follows the recipe in this text of clients.md."""
        s = self.cluster
        (recipe,) = re.findall(r"(?m)^    global_defs.*\n(?:    .*\n)+", manual)
        for node in s.nodes.values():
            (interface,) = re.findall(r" dev (\S+)", node.host.shell(f"ip route get {s.outside.address}").stdout)
            text = textwrap.dedent(recipe).replace("10.0.1.1", node.machine.address).replace("eth0", interface)
            node.host.shell("mkdir -p /etc/keepalived")
            node.host.install(KEEPALIVED_FILE, text.replace("10.0.0.100/16", f"{self.virtual_address}/24"), mode="644")
            argv = ["/usr/sbin/keepalived", "-nlP", "-p", "/var/lib/keepalived.pid", "-r", "/var/lib/vrrp.pid"]
            log = node.folder / "keepalived.log"
            self.keepalived[node] = Program(f"{node}'s keepalived", argv.copy, log, node.machine, s.step)
            self.keepalived[node].start()
        await_that(lambda: self.holders() == [s.primary()], 60, "the virtual address")

    def holders(self) -> list[Node]:
        """Returns the servers that have the virtual address."""
        return [it for it in self.keepalived if f" {self.virtual_address}/" in it.host.shell("ip address").stdout]

    def reload(self, unit: str, member: Node) -> None:
        if unit == "keepalived":
            os.kill(self.keepalived[member].process.pid, signal.SIGHUP)
            return
        haproxy = self.cluster.haproxy
        before = haproxy.log.read_text().count("Loading success")
        os.kill(haproxy.process.pid, signal.SIGUSR2)
        await_that(lambda: haproxy.log.read_text().count("Loading success") > before, 30, haproxy.log.read_text)


class ProxyRunbook(Runbook):
    """A runbook that can also name `PROXY_HOST`, and reload both programs."""

    def __init__(self, s: Cluster, page: str, heading: str, **more: Any) -> None:
        self.proxies = s.addon(Proxies)
        hosts = {"pg1": s.primary(), "pg2": s.standby(), "witness": s.witness, "PROXY_HOST": self.proxies, **more}
        super().__init__(s, page, heading, hosts)

    def _systemd(self, member: Any, command: str, *arguments: str) -> None:
        if arguments[-1] in ("haproxy", "keepalived"):
            self.proxies.reload(arguments[-1], member)
        else:
            super()._systemd(member, command, *arguments)
