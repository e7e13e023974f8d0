"""The files of `new-cluster` with `--tls` and host names."""

import functools
import subprocess
from typing import Any

from framework import clock, generated

from . import judgement
from .cluster import Cluster, await_that
from .early_release import await_reason, releases
from .failover_time import first_commit
from .node import STATUS_PORT
from .options import LIGHT, Addon


class HostNames(Addon):
    """`steps_of_witness` has the printed commands for the third host, which the test carries out."""

    def address(self, name: str) -> str:
        """Returns the name or address in the certificate of this host."""
        return generated.host_name(name)

    def hosts_file(self) -> str:
        return str(generated.hosts_file(self.cluster.first_addresses))

    def adjust_command(self, command: list[str]) -> None:
        for name, address in self.cluster.first_addresses.items():
            command[command.index(f"{name}={address}")] = f"{name}={generated.host_name(name)}"
        command.append("--tls")

    def prepare_host(self, member: object) -> None:
        if not (self.cluster.generated / "ca.key").exists():
            *_, self.steps_of_witness, _ = generated.follow_first_steps(self.cluster.printed, self.cluster.folder)

    def install(self) -> None:
        for host in (self.cluster.client_host, *(member.host for member in self.cluster.members.values())):
            host.install("/etc/hosts", "127.0.0.1 localhost\n" + self.hosts_file(), mode="644")
        # The checks of version 0.10.0 verify the REST API.
        if "ca-file" in (self.cluster.generated / "haproxy.cfg").read_text():
            self.cluster.client_host.shell(f"install -D -m 644 {self.cluster.generated}/ca.crt /etc/haproxy/ca.crt")
        for name, node in self.cluster.nodes.items():
            node.host.shell(
                f"cd {self.cluster.generated}/{name} && install -m 600 *.crt server.key token /etc/pg-witness/"
            )
        for member in self.cluster.members.values():
            member.get = functools.partial(self._get, member.name)

    def _get(self, name: str, path: str, timeout_s: float = 10) -> str | None:
        token = (self.cluster.generated / name / "token").read_text().strip()
        done = self.cluster.outside.run(
            "curl",
            "-sf",
            "-m",
            timeout_s,
            "--cacert",
            self.cluster.generated / "ca.crt",
            "--oauth2-bearer",
            token,
            f"https://{self.address(name)}:{STATUS_PORT}/{path}",
            check=False,
            capture_output=True,
            text=True,
        )
        return str(done.stdout) if done.returncode == 0 else None


class WithTls(HostNames):
    """The witness is the package."""

    def install(self) -> None:
        super().install()
        files = self.cluster.generated / "witness"
        self.cluster.witness.host.shell(f"cd {files} && install -m 600 *.crt server.key token /etc/pg-witness/")


class WithTlsAndAddresses(WithTls):
    """The certificates have IP addresses instead of host names."""

    def adjust_command(self, command: list[str]) -> None:
        command.append("--tls")

    def address(self, name: str) -> str:
        return str(self.cluster.members[name].machine.address)


#: The options of such a cluster, apart from the add-on.
NAMED: dict[str, Any] = {**LIGHT, "fast_failover": True}


def pg_witness(s: Cluster, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs a command on the operator's host, in the generated directory."""
    return s.outside.run(
        "env", "-C", s.generated, "/usr/local/bin/pg-witness", *arguments, check=False, capture_output=True, text=True
    )


def await_commits(s: Cluster) -> None:
    """Waits for a commit through HAProxy, and checks that none has been lost."""
    s.proxied.await_writes(3, limit_s=generated.LIMIT_S)
    assert not judgement.lost_writes(s)
    judgement.one_primary_at_a_time(s)


def replace_witness(s: Cluster, options: str) -> str:
    """Cuts the witness's power, runs `replace-host`, and creates the certificate. Returns the printed command for the new witness."""
    primary = s.await_well()
    s.witness.crash()
    await_that(lambda: "not connected" in primary.host.shell("pg-witness raft members").stdout, 60, s.describe)
    printed = primary.host.shell(f"cd {s.folder} && pg-witness replace-host witness {options}").stdout
    _certificate, (command,), *_ = generated.follow_first_steps(printed, s.folder)
    return command


def await_failover_with_the_witness(s: Cluster) -> None:
    """Shows that the witness's vote counts."""
    await_that(s.witness.votes, generated.LIMIT_S, s.describe, every_s=1)
    primary = s.await_well(generated.LIMIT_S)
    primary.crash()
    s.await_failover(primary)
    primary.start()
    await_commits(s)


def survive_power_cuts(s: Cluster) -> None:
    """Cuts the primary's power, and later that of all hosts, after which the primary stays down."""
    await_reason(s, "armed")
    first = s.await_well()
    second = s.other(first)
    first.crash()
    failed = s.steps[-1][0]
    print(f"writes through HAProxy resumed after {first_commit(s.proxied, second, failed) - failed:.1f} s")
    assert releases(s, failed), "the leader key was not released early"
    first.start()
    await_commits(s)
    judgement.streaming(s)
    assert s.await_well() is second, s.describe()

    for member in s.members.values():
        member.crash()
    first.start()
    s.witness.start()
    restarted = clock.now()
    await_that(lambda: not first.supervise() and s.primary() is first, generated.LIMIT_S, s.describe)
    print(
        f"after a power cut of all hosts, writes resumed in {first_commit(s.proxied, first, restarted) - restarted:.0f} s"
    )
    await_commits(s)
    second.start()
    await_commits(s)
