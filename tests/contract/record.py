"""Records what a released commit answers, in a new folder of tests/contract. Called by `record`."""

import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

from framework.raft.harness import LIMIT_S, Cluster
from framework.process import await_that

from . import answers, built, cards, releases, scene, states
from .releases import Facts

#: Paths are those in the witness's folder. Nobody listens at port 1.
FORMS = [
    *(f"{name}{word}" for name in ("status", "history", "topology", "members", "health-check", "alive")
      for word in ("", " witness.yml", " missing.yml", " stereo")),
    "run missing.yml", "check-config witness.yml", "diagnose report", "notify --test -c witness.yml",
    "raft status 10.77.0.11:5010", "raft members 10.77.0.11:5010", "raft add 10.77.0.11:1 10.77.0.12:1",
    "raft remove 10.77.0.11:1 10.77.0.12:1", "raft transfer 10.77.0.11:1", "update push 10.77.0.11:1 missing",
    "migrate missing.yml", "adopt --accept-loss stereo -c witness.yml", "reset stereo -c witness.yml",
    "recover stereo -c witness.yml", "recover --accept-loss --primary a stereo -c witness.yml",
    "completions bash", "completions zsh", "completions fish", "help", "help status", "--version", "-V", "--help", "-h",
    "status --help", "raft --help", "list", "version",
    "raft status -c witness.yml", "raft members -c witness.yml",
    "dcs list -c witness.yml", "dcs get sync -c witness.yml", "dcs delete missing --force --if-exists --address 10.77.0.11:1",
    "new-cluster orders pg1=10.77.0.11 pg2=10.77.0.12 witness=10.77.0.13", "checkpoint missing.yml",
    "env missing.yml", "watch-shutdown missing.yml", "replace-host pg2", "replace-host witness=10.77.0.14",
    "end-readers missing.yml", "install-commit-guard missing.yml", "maintain -c missing.yml",
    "wrap-postgres missing.yml", "cluster-key create", "seal -c missing.json", "seal --accept-unsealed -c missing.json main", "check-hold missing.yml",
    "config get missing.yml a --if-exists", "config replace missing.yml a=b --in a", "prepare missing.yml",
    "cluster upgrade 18 --print", "cluster abandon --print", "config copy missing.yml missing.yml a",
    "create-roles a b --patroni missing.yml",
    "archive-wal missing --pgbackrest-stanza orders --lock-dir missing --patroni missing.yml",
]
OPTIONS = [
    "--json", "--verbose", "--short", "--watch", "--nagios", "--online", "--back", "--write", "--cluster stereo", "--output json",
    "--wait 1", "--reboot", "--keep-patroni", "--unless true",
    "--config witness.yml", "--url http://10.77.0.11:1", "--token-file missing",
    "--password-file missing", *(f"--format {name}" for name in ("text", "json", "charm", "nagios")),
    *(f"--log-format {name}" for name in ("text", "json", "logfmt")),
    "--ca-file missing", "--cert-file missing --key-file missing", "--tls", "--fast-failover", "--stall-failover",
    "--no-fast-failover", "--no-stall-failover",
    *(f"--os {name}" for name in ("debian-12", "debian-13", "ubuntu-24.04", "rhel-9")),
    *(f"--postgresql {major}" for major in (14, 18)),
    *(f"--witness {name}" for name in ("package", "appliance", "container")), "--static-address 10.77.0.13/24,10.77.0.1",
    "--existing", "--clients 10.77.1.0/24", "--foreground",
]
QUERIES = ["?cluster=stereo", "?format=charm", "?format=text"]
EXIT_USAGE = "exit 2"


def command_lines(program: Path) -> Iterator[str]:
    """Each form, and each option with the first form of each command."""
    first = {re.match(r"raft \w+|\S+", form)[0]: form for form in reversed(FORMS) if not re.search("^-|--help", form)}
    helps = "".join(subprocess.run([program, *name.split(), "--help"], capture_output=True, text=True).stdout
                    for name in first)
    unknown = set(re.findall(r"(?<= )--[a-z-]+", helps)) - set(" ".join(FORMS + OPTIONS).split())
    assert not unknown, f"add to OPTIONS: {unknown}"
    yield from FORMS
    yield from (f"{form} {option}" for form in reversed(first.values()) for option in OPTIONS)


def requests(tree: Path, page: str) -> Iterator[str]:
    """Each path that the release's sources answer, and the queries."""
    paths = sorted(set(re.findall(r'"(/[a-z.-]*)"', (tree / "src/api/http/response.rs").read_text())))
    yield from (f"GET {page}{path}" for path in paths)
    yield from (f"{method} {page}{path}{query}" for query in QUERIES
                for method, path in (("GET", "/status.json"), ("GET", "/topology.json"), ("POST", "/health-check")))
    yield f"POST {page}/health-check"
    yield f"HEAD {page}/readyz"
    yield f"GET {page}/metrics Accept: application/openmetrics-text"


def cases(tree: Path) -> Iterator[str]:
    """The accepted cases of the release's own tables, but for those that need the package's file or
    the controller's name."""
    for table in ("patroni", "json", "environment"):
        for case in (tree / f"tests/data/config/{table}.txt").read_text().split("\n=== ")[1:]:
            written, accepted, _ = case.partition("\n--- accepted")
            if accepted and not re.search(r"^(\? |@ patroni_raft_controller)", written, re.MULTILINE):
                yield written


def steady(ask: Callable[[], Facts]) -> Facts:
    """What holds each time."""
    facts = ask()
    return facts if len(facts) == 1 else facts & ask() & ask()


def of_cluster(cluster: Cluster, tree: Path, program: Path) -> dict[str, dict[str, Facts]]:
    machine, folder = cluster.witness.machine, cluster.witness.folder
    page = re.search(r"the status is at http://(\S+)/", cluster.witness.output())[1]
    for line in ("health-check", "status"):
        await_that(lambda: "exit 0" in answers.command(machine, line, folder), LIMIT_S, f"{line} to succeed")
    commands = {line: steady(lambda: answers.command(machine, line, folder)) for line in command_lines(program)}
    routes = {request: steady(lambda: answers.route(machine, request)) for request in requests(tree, page)}
    # The fields of a route stand once: not again for a query or a command that has all of them.
    plain = [{fact for fact in facts if fact.startswith("field .")}
             for request, facts in routes.items() if "?" not in request]

    def short(facts: Facts) -> Facts:
        return facts.difference(*(fields for fields in plain if fields <= facts))

    return {"commands": {line: short(facts) for line, facts in commands.items() if EXIT_USAGE not in facts},
            "routes": {request: short(facts) if "?" in request else facts for request, facts in routes.items()}}


def main(commit: str) -> None:
    tree, program, to = built.source(commit), built.program(commit), releases.HERE / commit
    os.environ["PG_WITNESS_BIN"] = str(program)
    to.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        with scene.healthy(folder) as cluster:
            surface = of_cluster(cluster, tree, program)
            for state in states.made(cluster):
                states.pack(cluster.witness.data, to / f"{state}.tar.xz")
        surface["states"] = {file.name: states.opened(file, folder) for file in sorted(to.glob("*.tar.xz"))}
        surface["configurations"] = {case: answers.configuration(case, folder) for case in cases(tree)}
        surface["package"] = {"files": releases.installed(tree, folder)}
        cards.record(built.card(commit), folder, to / "card")
        surface["cards"] = {"card": cards.opened(to / "card", built.card(commit), folder)}
    # One line for each question.
    kinds = (f'"{kind}": {{\n' + ",\n".join(f" {json.dumps(question)}: {json.dumps(sorted(facts))}"
                                            for question, facts in asked.items()) + "\n}"
             for kind, asked in surface.items())
    (to / "surface.json").write_text("{\n" + ",\n".join(kinds) + "\n}\n")


if __name__ == "__main__":
    main(sys.argv[1])
