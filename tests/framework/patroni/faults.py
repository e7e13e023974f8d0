"""The catalogue of faults, for the scenarios, the nemesis and the benchmarks. A fault hits one member, and is
repaired at the end of its `with`:

    with faults.POWER_CUT(s, primary):
        s.await_failover(primary)

`mishaps` has the misconfigurations, which nothing repairs."""

import signal
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import dataclass
from typing import Any

import psycopg

from framework.process import Process

from .cluster import Cluster, await_that
from .node import POSTGRES_PORT, RAFT_PORT, Node
from .parts import Program, signal_all

Steps = Callable[[Cluster, Any], Iterator[None]]

#: `RestartSec` of the units.
RESTART_S = 2
#: In this time, fast failover demotes the isolated primary, which then starts without its address.
SWITCH_REBOOT_S = 12
#: An interruption of this length must change no role.
BLIP_S = 2.5


@dataclass(frozen=True)
class Fault:
    """`steps` injects the fault, yields once, and repairs it."""

    name: str
    steps: Steps

    def __call__(self, s: Cluster, member: Any) -> AbstractContextManager[None]:
        return contextmanager(self.steps)(s, member)

    def __str__(self) -> str:
        return self.name


def _between(begin: Callable[[Any], object], end: Callable[[Any], object] = lambda _: None) -> Steps:
    def steps(_: Cluster, member: Any) -> Iterator[None]:
        begin(member)
        yield
        end(member)

    return steps


def _of_program(name: str, program: Callable[[Cluster, Any], Program]) -> tuple[Fault, Fault, Fault]:
    """Returns the faults that stop, kill and freeze a program."""

    def fault(state: str, steps: Steps) -> Fault:
        return Fault(f"{name} {state}", lambda s, member: steps(s, program(s, member)))

    return (
        fault("stopped", _between(Program.stop, Program.start)),
        fault("killed", _between(Program.kill, Program.start)),
        fault("frozen", _between(Program.pause, Program.resume)),
    )


def _pause_machine(s: Cluster, member: Any) -> Iterator[None]:
    """Unlike that of frozen processes, the kernel of a paused virtual machine does not answer."""
    others = [machine for machine in s.network.machines.values() if machine is not member.machine]
    with HOST_FROZEN(s, member), member.machine.partitioned(others, "drop"):
        yield


def _partition(s: Cluster, member: Any) -> Iterator[None]:
    """The clients still reach the member."""
    s.step(f"{member}: partitioned from the other members")
    with member.machine.partitioned([other.machine for other in s.members.values() if other is not member], "drop"):
        yield


def _kill_patroni_and_postgres(s: Cluster, node: Node) -> Iterator[None]:
    with POSTGRES_KILLED(s, node), PATRONI_KILLED(s, node):
        yield


def _signal_postgres(number: signal.Signals, only_postmaster: bool = True) -> Steps:
    """Patroni itself restarts a server that has exited."""

    def steps(s: Cluster, node: Node) -> Iterator[None]:
        s.step(f"{node.postgres.name}: {number.name} to {'the postmaster' if only_postmaster else 'all processes'}")
        pids = node.postgres.processes()[: 1 if only_postmaster else None]
        signal_all(pids, number)
        yield
        if number == signal.SIGSTOP:
            signal_all(pids, signal.SIGCONT)

    return steps


def _freeze_child(title: str) -> Steps:
    def steps(s: Cluster, node: Node) -> Iterator[None]:
        pids = [node.postgres.child(title)]
        s.step(f"{node.postgres.name}: SIGSTOP to the {title}")
        signal_all(pids, signal.SIGSTOP)
        yield
        s.step(f"{node.postgres.name}: SIGCONT to the {title}")
        signal_all(pids, signal.SIGCONT)

    return steps


def _exhaust_connections(s: Cluster, node: Node) -> Iterator[None]:
    """Idle sessions of the application take every free connection slot."""
    conninfo = s.conninfo([node.machine.address], connect_timeout=30, target_session_attrs="any")

    def fill(sessions: ExitStack) -> None:
        with suppress(psycopg.OperationalError):
            while True:
                sessions.callback(psycopg.connect(conninfo).close)

    with ExitStack() as sessions:
        # A probe may hold a slot during the first pass.
        for _ in range(3):
            s.outside.do(lambda: fill(sessions))
        s.step(f"{node.postgres.name}: all connections are in use")
        yield


def _lose_address(s: Cluster, member: Any) -> Iterator[None]:
    """systemd-networkd removes the address while the link has no carrier."""
    address = f"{member.machine.address}/24"
    s.step(f"{member}: loses its address")
    member.machine.run("ip", "address", "del", address, "dev", "eth0")
    yield
    s.step(f"{member}: has its address again")
    member.machine.run("ip", "address", "add", address, "dev", "eth0")


def _reboot_switch(s: Cluster, _: Any) -> Iterator[None]:
    """All hosts lose their links and addresses, and the fault ends by itself."""
    with ExitStack() as outage:
        for member in s.members.values():
            outage.enter_context(UNPLUGGED(s, member))
            outage.enter_context(ADDRESS_LOST(s, member))
        s.endure(SWITCH_REBOOT_S)
    yield


def _slow_replay(s: Cluster, node: Node) -> Iterator[None]:
    """Each read of the startup process takes 10 ms, so it replays less than 0.8 MB a second."""
    pid, log = node.postgres.child("startup"), node.folder / "strace.log"
    calls = "read,pread64"
    options = ["-o", "/dev/null", "-e", f"trace={calls}", "-e", f"inject={calls}:delay_enter=10000"]
    s.step(f"{node.postgres.name}: replay becomes slow")
    tracer = Process(["strace", "-p", pid, *options], log)
    try:
        await_that(lambda: f"{pid} attached" in log.read_text(), 30, log.read_text)
        yield
    finally:
        tracer.terminate()
    s.step(f"{node.postgres.name}: replay is fast again")


def write_wal(s: Cluster, megabytes: int) -> None:
    """Writes this much WAL on the primary, and waits until the standby has received it."""
    message = "pg_logical_emit_message(true, 'backlog', repeat('x', 100000))"
    s.query(s.primary(), f"SELECT count({message}) FROM generate_series(1, {megabytes * 10})")


def forget_connections(server: Node, client: Node) -> None:
    """Resets the client's present connections to PostgreSQL at their next packet, as a rebooted kernel does. The sockets
    of the test's hosts outlive a power cut, and would announce their end."""
    sockets = client.host.shell(f"ss -Htn dport = :{POSTGRES_PORT}").stdout.splitlines()
    ports = ", ".join(line.split()[3].rpartition(":")[2] for line in sockets)
    server.machine.run("nft", f"add rule inet cut any_in tcp sport {{ {ports} }} reject with tcp reset")
    server.machine.run("nft", f"add rule inet cut any_out tcp dport {{ {ports} }} tcp flags & rst == 0 drop")


def _close_raft_ports(s: Cluster, node: Node) -> Iterator[None]:
    for other in s.members.values():
        node.machine.close_port(RAFT_PORT, other.machine)
        other.machine.close_port(RAFT_PORT, node.machine)
    s.step(f"{node}'s store: cut off from its partners")
    yield
    s.heal()


def _hang_disk(s: Cluster, node: Node) -> Iterator[None]:
    with node.disks[0].hung():
        s.step(f"{node}: its disk hangs")
        yield
        s.step(f"{node}: its disk returns")


def _fill_disk(s: Cluster, node: Node) -> Iterator[None]:
    with node.disks[0].full():
        s.step(f"{node}: its disk is full")
        yield
        s.step(f"{node}: space is freed")


def _fail_disk(s: Cluster, node: Node) -> Iterator[None]:
    """The repair is a reboot."""
    s.step(f"{node}: its disk becomes read-only")
    node.disks[0].fail()
    yield
    with POWER_CUT(s, node):
        node.disks[0].remount()


POWER_CUT = Fault("power cut", _between(lambda it: it.crash(), lambda it: it.start()))
HOST_STOPPED = Fault("all processes stopped", _between(lambda it: it.stop(), lambda it: it.start()))
HOST_KILLED = Fault("all processes killed", _between(lambda it: it.kill(), lambda it: it.start()))
HOST_FROZEN = Fault("all processes frozen", _between(lambda it: it.pause(), lambda it: it.resume()))
HOST_PAUSED = Fault("virtual machine paused", _pause_machine)

UNPLUGGED = Fault("network cable pulled", _between(lambda it: it.isolate("unplug"), lambda it: it.rejoin()))
ADDRESS_LOST = Fault("address lost", _lose_address)
SWITCH_REBOOTS = Fault("the switch reboots", _reboot_switch)
PARTITIONED = Fault("partitioned", _partition)
PACKETS_DROPPED = Fault("packets dropped", _between(lambda it: it.isolate("drop"), lambda it: it.rejoin()))
PACKETS_REJECTED = Fault("packets rejected", _between(lambda it: it.isolate("reject"), lambda it: it.rejoin()))

PATRONI_STOPPED, PATRONI_KILLED, PATRONI_FROZEN = _of_program("Patroni", lambda _, node: node.patroni)
DCS_STOPPED, DCS_KILLED, DCS_FROZEN = _of_program("DCS", lambda _, member: member.store)
HAPROXY_STOPPED, HAPROXY_KILLED, HAPROXY_FROZEN = _of_program("HAProxy", lambda s, _: s.haproxy)
DCS_CUT_OFF = Fault("DCS cut off", _close_raft_ports)

POSTGRES_STOPPED = Fault("PostgreSQL stopped", _signal_postgres(signal.SIGINT))
POSTGRES_KILLED = Fault("PostgreSQL killed", _signal_postgres(signal.SIGKILL))
POSTGRES_FROZEN = Fault("PostgreSQL frozen", _signal_postgres(signal.SIGSTOP, only_postmaster=False))
POSTMASTER_FROZEN = Fault("postmaster frozen", _signal_postgres(signal.SIGSTOP))
#: A stopped checkpointer reads no reload, like one that waits for its disk, and for as long as the test wants.
CHECKPOINTER_BUSY = Fault("checkpointer busy", _freeze_child("checkpointer"))
RECEIVER_FROZEN = Fault("WAL receiver frozen", _freeze_child("walreceiver"))
REPLAY_SLOW = Fault("replay slow", _slow_replay)
SERVER_KILLED = Fault("Patroni and PostgreSQL killed", _kill_patroni_and_postgres)
CONNECTIONS_EXHAUSTED = Fault("connections exhausted", _exhaust_connections)

#: These need the option `disks`, or the production profile.
DISK_HANGS = Fault("disk hangs", _hang_disk)
DISK_FULL = Fault("disk full", _fill_disk)
DISK_READ_ONLY = Fault("disk read-only", _fail_disk)


def link_cut(role: str, one_way: bool = False) -> Fault:
    """Cuts the link to the member in `role`. With `one_way`, only the packets to that member are lost."""

    def steps(s: Cluster, member: Any) -> Iterator[None]:
        s.cut(member, s.in_role(role), one_way)
        yield
        s.heal()

    return Fault(f"link to the {role} cut" + (" one way" if one_way else ""), steps)


def _brief(name: str, fault: Fault) -> Fault:
    """Returns the fault that ends by itself after `BLIP_S`."""

    def steps(s: Cluster, member: Any) -> Iterator[None]:
        with fault(s, member):
            time.sleep(BLIP_S)
        yield

    return Fault(f"{name} for {BLIP_S} s", steps)


BLIPS = [_brief("paused", HOST_PAUSED), UNPLUGGED_BRIEFLY := _brief("unplugged", UNPLUGGED)]


def restarted(fault: Fault) -> Fault:
    """Returns the fault of a process that systemd restarts at once."""

    def steps(s: Cluster, member: Any) -> Iterator[None]:
        with fault(s, member):
            s.endure(RESTART_S)
        yield

    return Fault(fault.name, steps)
