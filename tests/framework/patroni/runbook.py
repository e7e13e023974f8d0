"""Executes a runbook of the manual on the hosts of the reference cluster.

A runbook is a section with numbered steps, or else the first block of commands in a section. The paragraph
before each block decides how it runs:

* "on `pg1`" or "on `SURVIVOR` and `WITNESS`" names the hosts, in order. Without that, the previous hosts apply.
* "Repeat this", "repeat these" or "repeat the command" marks a block that is repeated until it succeeds.

Commands run as root in `sh -e`. `systemctl` and `systemd-run` start, stop and reload the programs of the test."""

import re
import shlex
import textwrap
from collections.abc import Callable, Container, Mapping
from dataclasses import dataclass
from itertools import groupby, pairwise

from framework import clock, paths

from . import services
from .cluster import Cluster, await_that
from .host import PATRONI_CONFIG, SCOPE
from .node import Node
from .parts import Program
from .witness_machine import WitnessMachine

#: The hosts of the manual's examples. `pg1` is the primary.
EXAMPLE_ADDRESSES = {"pg1": "10.0.1.1", "pg2": "10.0.2.1", "witness": "10.0.3.9"}
#: The roles by which a runbook may name those hosts instead.
ROLES = {"PRIMARY": "pg1", "SURVIVOR": "pg1", "STANDBY": "pg2", "OTHER_SERVER": "pg2", "WITNESS": "witness"}
LIMIT_S = 150


@dataclass(frozen=True)
class Block:
    """One block of commands, in the manual's names."""

    step: int
    hosts: list[str]
    is_repeated: bool
    lines: list[str]


class CommandFailed(AssertionError):
    """A command of the manual has exited with an error."""


def _steps(section: str) -> list[tuple[str, str]]:
    """Returns the number and the text of each step, indented as in a numbered list."""
    if numbered := re.findall(r"^(\d+)\. (.*\n(?:(?: {3}.*)?\n)*)", section, re.MULTILINE):
        return numbered
    first = re.search(r"^(?:\S.*\n)+\n(?: {4}.*\n)+", section, re.MULTILINE)
    return [("1", textwrap.indent(first[0], " " * 3))] if first else []


def blocks(page: str, heading: str) -> list[Block]:
    """Returns the blocks of the steps below `heading`, up to the next heading."""
    text = (paths.ROOT / "src/manual" / page).read_text()
    section = re.search(rf"^#+ {re.escape(heading)}\n(.*?)(?=^#|\Z)", text, re.MULTILINE | re.DOTALL)
    assert section, f"{page} has no section {heading}"
    found: list[Block] = []
    hosts: list[str] = []
    for number, step in _steps(section[1]):
        prose = ""
        for paragraph in step.strip("\n").split("\n\n"):
            if not paragraph.startswith(" " * 7):
                prose = " ".join(paragraph.split())
                continue
            if named := re.search(r"\b[Oo]n (?:each )?((?:`\w+`(?:, | and )?)+)", prose):
                hosts = re.findall(r"`(\w+)`", named[1])
            assert hosts, f"{page}, {heading}: step {number} names no host"
            found.append(
                Block(
                    int(number),
                    hosts,
                    bool(re.search(r"\b[Rr]epeat (this(?! step)|these|the command)\b", prose)),
                    textwrap.dedent(paragraph).replace("\\\n", "").splitlines(),
                )
            )
    assert found, f"{page}, {heading}: no commands"
    return found


def sets_variables(page: str) -> bool:
    """Returns True if the page tells its reader to set the variables."""
    return "#setting-the-variables" in (paths.ROOT / "src/manual" / page).read_text()


def with_variables(script: str) -> str:
    """Precedes `script` by the manual's command for the variables, as a reader has run it in each server's shell."""
    (command,) = blocks("recovery.md", "Setting the variables")[0].lines
    return f"[ ! -e {PATRONI_CONFIG} ] || {command}\n{script}"


def password_keys(login: str) -> list[tuple[str, str]]:
    """Returns each file and key that the list of "Changing a password" has for a role, `REST API` or `etcd3`."""
    text = (paths.ROOT / "src/manual/everyday-changes.md").read_text().split("\n## Changing a password\n")[1]
    (cell,) = re.findall(rf"(?m)^\* [^:\n]*\b{login}\b[^:\n]*: (.*)", text.split("\n1. ")[0])
    return [(file or PATRONI_CONFIG, key) for key, file in re.findall(r"`([\w.]+)`(?: in `(\S+)`)?", cell)]


class Runbook:
    """`hosts` maps the manual's host names to members, by default `pg1` to the primary and `pg2` to the standby.
    `words` maps further words of the manual, such as a new address, to their replacements. Both can change
    between steps. The test carries out a step without commands itself, between two calls of `run`."""

    def __init__(
        self,
        cluster: Cluster,
        page: str,
        heading: str,
        hosts: Mapping[str, Node | WitnessMachine] | None = None,
        words: Mapping[str, str] | None = None,
    ) -> None:
        self._cluster = cluster
        self.hosts = dict(hosts or {"pg1": cluster.primary(), "pg2": cluster.standby(), "witness": cluster.witness})
        self.words = {
            "orders": SCOPE,
            **{
                address: self.hosts[name].machine.address
                for name, address in EXAMPLE_ADDRESSES.items()
                if name in self.hosts
            },
            **(words or {}),
        }
        self._has_variables = False
        self._pending = self._blocks(page, heading)
        #: The units that `systemd-run` has started.
        self._transient: dict[str, Program] = {}
        #: The time of the first command.
        self.began = 0.0
        #: The number of commands that have run, without repetitions.
        self.commands = 0

    def run(self, through: int | None = None) -> str:
        """Runs the remaining steps, or those up to and including the step `through`. Returns their output.
        After CommandFailed, the next call continues with the following block."""
        output = ""
        while self._pending and (through is None or self._pending[0].step <= through):
            output += self._run_block(self._pending.pop(0))
        return output

    def run_next(self) -> str:
        """Runs the next block, for a step whose further ones do not apply."""
        return self._run_block(self._pending.pop(0))

    def skip(self, through: int | None = None) -> None:
        """Omits the remaining steps, or those up to and including the step `through`."""
        self._pending = [block for block in self._pending if through is not None and block.step > through]

    def follow_link(self, page: str, heading: str, steps: Container[int] | None = None) -> str:
        """Runs these steps, or all, of another section to which the current step refers."""
        return "".join(
            self._run_block(block) for block in self._blocks(page, heading) if steps is None or block.step in steps
        )

    def execute(self, member: Node | WitnessMachine, lines: list[str], is_repeated: bool = False) -> str:
        """Runs lines without replacing any word, for example those that a command has printed."""
        self.began = self.began or clock.now()
        self.commands += sum(not line.endswith("|") for line in lines)
        self._cluster.step(f"operator on {member}: {'; '.join(lines)}")
        if not is_repeated:
            return self._execute(member, lines)
        outputs: list[str] = []

        def succeeds() -> bool:
            try:
                outputs.append(self._execute(member, lines))
            except CommandFailed as error:
                outputs.append(str(error))
                return False
            return True

        self._await(succeeds, lambda: outputs[-1])
        return outputs[-1]

    def report(self) -> dict[str, float]:
        """Waits for writes and redundancy after the last step. Prints and returns the number of commands, and the
        seconds from the first command until writes resumed (0 without an interruption of a second), and until a
        synchronous standby streamed and `pg-witness status` reported Yes."""
        assert not self._pending, f"step {self._pending[0].step} has not run"
        cluster, application = self._cluster, self._cluster.application
        self._await(
            lambda: cluster.well() and cluster.witness.host.shell("pg-witness status", check=False).returncode == 0,
            lambda: cluster.witness.host.shell("pg-witness status", check=False).stdout + cluster.describe(),
        )
        redundant = clock.now()
        application.await_writes(3)
        assert "primary-reverted" not in cluster.witness.host.shell("pg-witness status --json", check=False).stdout
        times = [self.began, *(write.end for write in application.acknowledged() if write.end > self.began)]
        resumed = max((later for earlier, later in pairwise(times) if later - earlier > 1), default=self.began)
        figures = {
            "commands": self.commands,
            "writes_s": round(resumed - self.began, 1),
            "redundancy_s": round(redundant - self.began, 1),
        }
        print(f"runbook: {figures}", flush=True)
        cluster.seen = figures
        return figures

    def _blocks(self, page: str, heading: str) -> list[Block]:
        self._has_variables |= sets_variables(page)
        return blocks(page, heading)

    def _run_block(self, block: Block) -> str:
        lines = [self._replaced(line) for line in block.lines]
        members = (self.hosts[ROLES.get(name, name)] for name in block.hosts)
        return "".join(self.execute(member, lines, block.is_repeated) for member in members)

    def _await(self, condition: Callable[[], object], describe: Callable[[], str]) -> None:
        def supervised() -> object:
            for node in self._cluster.nodes.values():
                node.supervise()
            return condition()

        await_that(supervised, LIMIT_S, describe, every_s=1)

    def _replaced(self, line: str) -> str:
        names = {name: member.name for name, member in self.hosts.items() if name != "witness"}
        words = {**names, **{role: names[name] for role, name in ROLES.items() if name in names}, **self.words}
        pattern = "|".join(map(re.escape, sorted(words, key=len, reverse=True)))
        return re.sub(rf"(?<!\w)(?:{pattern})(?!\w)", lambda found: words[found[0]], line)

    def _execute(self, member: Node | WitnessMachine, lines: list[str]) -> str:
        output = ""
        for is_systemd, group in groupby(lines, lambda line: line.startswith(("systemctl ", "systemd-run "))):
            if is_systemd:
                for line in group:
                    self._systemd(member, *shlex.split(line, comments=True))
                continue
            script = "\n".join(group)
            adapted = f"set -e\n{with_variables(script) if self._has_variables else script}"
            if re.search(r"pg-witness (maintain|status --wait|cluster-key)", script):
                done = services.attempt(self._cluster, member, adapted)
            else:
                done = member.host.shell(adapted, check=False)
            output += done.stdout + done.stderr
            if done.returncode != 0:
                raise CommandFailed(
                    f"on {member}, exit status {done.returncode}: {'; '.join(script.splitlines())}\n{output}"
                )
        return output

    def _systemd(self, member: Node | WitnessMachine, command: str, *arguments: str) -> None:
        if command == "systemctl":
            services.systemctl(member, list(arguments), self._transient)
            return
        options = dict(word.split("=") for word in arguments if word.startswith("--"))
        unit, argv = options["--unit"], arguments[len(options) :]
        self._transient[unit] = Program(
            f"{member}'s {unit}",
            lambda: argv,
            member.folder / f"{unit}.log",
            member.machine,
            self._cluster.step,
            user=options["--uid"],
        )
        self._transient[unit].start()
