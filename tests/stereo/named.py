"""The reference cluster with `--tls`, `--fast-failover` and host names, for a witness that is not a package."""

import functools
import subprocess

from framework import clock, generated

from . import judgement
from .cluster import await_that
from .early_release import await_reason, releases
from .failover_time import first_commit
from .node import STATUS_PORT
from .reference import TIMING, Reference


class Named(Reference):
    """`steps_of_witness` has the printed commands for the third host, which a subclass carries out."""

    OBSERVES_RAFT, FIRST_WRITES = False, 5

    def __init__(self) -> None:
        super().__init__(timing=dict(zip(("ttl", "loop_wait", "retry_timeout"), map(int, TIMING.split("/")))), frugal=True)

    def start(self, limit_s: float = generated.LIMIT_S) -> "Named":
        """Also restarts Patroni as systemd would, because a new group has no quorum until the witness has booted."""
        for member in self.members.values():
            member.start()
        self.watch()
        await_that(lambda: not [node for node in self.nodes.values() if node.supervise()] and self.well(),
                   limit_s, self.describe)
        self.begin_to_write()
        return self

    def hosts_file(self) -> str:
        return str(generated.hosts_file(self._addresses_by_name()))

    def pg_witness(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Runs a command on the operator's host, in the generated directory."""
        return self.outside.run("env", "-C", self.generated, "/usr/local/bin/pg-witness", *arguments, check=False,
                                capture_output=True, text=True)

    def await_commits(self) -> None:
        """Waits for a commit through HAProxy, and checks that none has been lost."""
        self.proxied.await_writes(3, limit_s=generated.LIMIT_S)
        assert not judgement.lost_writes(self)
        judgement.one_primary_at_a_time(self)

    def survive_power_cuts(self) -> None:
        """Cuts the primary's power, and later that of all hosts, after which the primary stays down."""
        await_reason(self, "armed")
        first = self.await_well()
        second = self.other(first)
        first.crash()
        failed = self.steps[-1][0]
        print(f"writes through HAProxy resumed after {first_commit(self.proxied, second, failed) - failed:.1f} s")
        assert releases(self, failed), "the leader key was not released early"
        first.start()
        self.await_commits()
        judgement.streaming(self)
        assert self.await_well() is second, self.describe()

        for member in self.members.values():
            member.crash()
        first.start()
        self.witness.start()
        restarted = clock.now()
        await_that(lambda: not first.supervise() and self.primary() is first, generated.LIMIT_S, self.describe)
        print(f"after a power cut of all hosts, writes resumed in {first_commit(self.proxied, first, restarted) - restarted:.0f} s")
        self.await_commits()
        second.start()
        self.await_commits()

    def _arguments(self) -> list[str]:
        hosts = [f"{name}={generated.host_name(name)}" for name in self._addresses_by_name()]
        return [*hosts, "--tls", "--fast-failover", *self.OPTIONS]

    def _make(self) -> None:
        super()._make()
        *_, self.steps_of_witness, _ = generated.follow_first_steps(self.printed, self.folder)
        for host in (*self._hosts, *(member.host for member in self.members.values())):
            host.install("/etc/hosts", "127.0.0.1 localhost\n" + self.hosts_file(), mode="644")
        self._hosts[0].shell(f"install -D -m 644 {self.generated}/ca.crt /etc/haproxy/ca.crt")
        for name, node in self.nodes.items():
            node.host.shell(f"cd {self.generated}/{name} && install -m 600 *.crt server.key token /etc/pg-witness/ && "
                            "install -o postgres -m 600 *.crt server.key /etc/patroni/")
        self.observer.rest_api_identity = [str(self.generated / f"pg1/server.{it}") for it in ("crt", "key")]
        for member in self.members.values():
            member.get = functools.partial(self._get, member.name)

    def _get(self, name: str, path: str, timeout_s: float = 10) -> str | None:
        token = (self.generated / name / "token").read_text().strip()
        done = self.outside.run("curl", "-sf", "-m", timeout_s, "--cacert", self.generated / "ca.crt", "--oauth2-bearer", token,
                                f"https://{generated.host_name(name)}:{STATUS_PORT}/{path}",
                                check=False, capture_output=True, text=True)
        return str(done.stdout) if done.returncode == 0 else None
