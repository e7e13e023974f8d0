"""Stands in for systemd on the hosts of the reference cluster, for scripts and commands that call it themselves.

Each `systemctl` waits until the test performs it, which the test does while it is in `await_served`."""

import os
import signal
import subprocess
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor

from .cluster import Cluster, await_that
from .node import Node
from .parts import Program
from .witness_machine import WitnessMachine

Host = Node | WitnessMachine
Done = subprocess.CompletedProcess[str]

REQUESTS = "/var/lib/systemctl"
#: The output of the jobs of `systemd-run`.
JOBS_LOG = "/var/lib/jobs.log"
_COMMANDS = {
    "systemctl": f"""echo "$@" > {REQUESTS}/$$.new && mv {REQUESTS}/$$.new {REQUESTS}/$$.request
while [ -e {REQUESTS}/$$.request ]; do sleep 0.05; done
exit "$(cat {REQUESTS}/$$.status)"
""",
    "systemd-run": f"""while [ "${{1#--}}" != "$1" ]; do shift; done
setsid --fork "$@" </dev/null >>{JOBS_LOG} 2>&1
""",
}


def _programs(member: Host) -> dict[str, Program]:
    if isinstance(member, Node):
        return {"pg-witness": member.store, "patroni": member.patroni}
    return {"pg-witness": member.program}


def systemctl(member: Host, arguments: list[str], transient: Mapping[str, Program]) -> int:
    """Returns the exit status. After `reboot`, the host stays down until the test starts it."""
    verb, *units = [word for word in arguments if not word.startswith("-")]
    programs = {**transient, **_programs(member)}
    if verb in ("is-active", "is-enabled"):
        return 0 if all(programs.get(it) and (verb == "is-enabled" or programs[it].running) for it in units) else 3
    if verb == "reboot":
        verb, units = "stop", list(reversed(_programs(member)))
    if "--now" in arguments:
        verb = {"enable": "start", "disable": "stop"}[verb]
    if verb == "try-reload-or-restart":
        verb, units = "reload", [it for it in units if programs[it].running]
    # The tests' units have no ExecStop to bypass.
    verb = "stop" if verb == "kill" else verb
    assert verb in ("start", "stop", "restart", "reload", "daemon-reload"), f"systemctl {verb} is not supported"
    for unit in units:
        if unit == "pg-witness" and not programs[unit]:
            # `raft-setup.md` tells its reader to omit this command.
            continue
        program = programs.get(unit)
        assert program, f"{member} has no unit {unit}"
        if verb == "reload":
            assert program.running, f"{program.name} is not running"
            os.kill(program.process.pid, signal.SIGHUP)
        if verb in ("stop", "restart") and program.process:
            program.stop()
        if verb in ("start", "restart") and not program.running:
            program.start()
    return 0


def install(member: Host) -> None:
    if member.host.path(REQUESTS).exists():
        return
    for name, script in _COMMANDS.items():
        member.host.install(f"/usr/local/bin/{name}", f"#!/bin/sh\n{script}", mode="755")
    # The hosts share /run.
    own = "/run/pg-witness-maintain"
    member.host.shell(f"mkdir -p {REQUESTS} {own} && mount -t tmpfs tmpfs {own}")


def await_served(s: Cluster, condition: Callable[[], object], limit_s: float, what: str | Callable[[], str]) -> None:
    """Waits for `condition`. Meanwhile it performs each `systemctl`, and restarts a Patroni that has exited."""

    def serve() -> object:
        for member in s.members.values():
            requests = member.host.path(REQUESTS).glob("*.request") if hasattr(member, "host") else ()
            for request in requests:
                request.with_suffix(".status").write_text(str(systemctl(member, request.read_text().split(), {})))
                request.unlink()
        for node in s.nodes.values():
            node.supervise()
        return condition()

    await_that(serve, limit_s, what)


def begin(s: Cluster, member: Host, command: str, limit_s: float = 300) -> Future[Done]:
    """Starts a command in the cluster's directory."""
    install(member)
    s.step(f"operator on {member}: {command}")
    pool = ThreadPoolExecutor(1)
    result = pool.submit(member.host.shell, f"cd {s.folder} && {command}", check=False, limit_s=limit_s)
    pool.shutdown(wait=False)
    return result


def finish(s: Cluster, *commands: Future[Done]) -> list[Done]:
    await_served(s, lambda: all(it.done() for it in commands), 330, s.describe)
    return [it.result() for it in commands]


def call_served(s: Cluster, command: Callable[[], Done]) -> Done:
    """Calls a blocking `command`, which may wait for a job on a host that in turn waits for its `systemctl`."""
    pool = ThreadPoolExecutor(1)
    result = pool.submit(command)
    pool.shutdown(wait=False)
    return finish(s, result)[0]


def attempt(s: Cluster, member: Host, command: str) -> Done:
    return finish(s, begin(s, member, command))[0]


def run(s: Cluster, member: Host, command: str) -> str:
    done = attempt(s, member, command)
    assert done.returncode == 0, done
    return done.stdout
