"""HAProxy with the manual's paths, for the runbooks that edit and reload it."""

import os
import re
import signal
from typing import Any

from framework import paths

from .cluster import Cluster, await_that
from .installation import HAPROXY_CONFIG
from .options import Addon
from .parts import Program
from .runbook import Runbook

HAPROXY_FILE = "/etc/haproxy/haproxy.cfg"


class Proxies(Addon):
    """Is also the host `PROXY_HOST` of a runbook."""

    name = "proxy"

    def install(self) -> None:
        s = self.cluster
        self.host = s.client_host
        self.host.shell(
            f"install -D -m 644 {HAPROXY_CONFIG} {HAPROXY_FILE}; ln -s {paths.HAPROXY} /usr/local/bin/haproxy"
        )
        # As under systemd, a master process performs the reload.
        argv = [paths.HAPROXY, "-W", "-db", "-f", HAPROXY_FILE]
        s.haproxy = Program("HAProxy", lambda: argv, s.folder / "haproxy.log", s.outside, s.step)

    def __str__(self) -> str:
        return self.name

    def reload(self) -> None:
        haproxy = self.cluster.haproxy
        before = haproxy.log.read_text().count("Loading success")
        os.kill(haproxy.process.pid, signal.SIGUSR2)
        await_that(lambda: haproxy.log.read_text().count("Loading success") > before, 30, haproxy.log.read_text)


class ProxyRunbook(Runbook):
    """A runbook that can also name `PROXY_HOST`, and reload HAProxy."""

    def __init__(self, s: Cluster, page: str, heading: str, **more: Any) -> None:
        self.proxies = s.addon(Proxies)
        hosts = {"pg1": s.primary(), "pg2": s.standby(), "witness": s.witness, "PROXY_HOST": self.proxies, **more}
        super().__init__(s, page, heading, hosts)

    def _systemd(self, member: Any, command: str, *arguments: str) -> None:
        if arguments[-1] == "haproxy":
            self.proxies.reload()
        else:
            super()._systemd(member, command, *arguments)


def reconfigure_haproxy(s: Cluster, further_options: str = "") -> str:
    """Follows the manual, with the options in the present file's first line. Returns the differences that it shows."""
    book, file = ProxyRunbook(s, "clients.md", "Reconfiguring HAProxy"), s.folder / "haproxy.new"
    options = re.findall(r"--\w+ \S+[^.\s]", book.run(through=1))
    book.words |= {"OPTIONS": " ".join([*options, further_options]), "haproxy.new": str(file)}
    book.run(through=2)
    file.write_text(file.read_text().replace("/dev/log", "stdout"))
    differences = book.run(through=3)
    book.run()
    return differences
