"""How the command line leads a user on: the pager of `help`, and the names of the clusters after a typo."""

import contextlib
import os
import pty
import subprocess

import pytest
from framework import paths
from framework.served import ServedWitness, command

pytestmark = pytest.mark.quick


def on_terminal(topic: str, **environment: str) -> str:
    """Returns what `help` shows on a terminal."""
    ours, theirs = pty.openpty()
    argv, shown = [paths.pg_witness(), "help", topic], b""
    with subprocess.Popen(argv, stdin=theirs, stdout=theirs, env={"TERM": "xterm", **environment}) as process:
        os.close(theirs)
        # Linux reports the end of a terminal's output as an error.
        with open(ours, "rb", buffering=0) as terminal, contextlib.suppress(OSError):
            while part := terminal.read(1 << 16):
                shown += part
    assert process.returncode == 0
    return shown.decode().replace("\r\n", "\n")


def piped(topic: str) -> str:
    return subprocess.check_output([paths.pg_witness(), "help", topic], env={"TERM": "xterm", "PAGER": "wc"}, text=True)


def test_pager_shows_only_a_long_text_on_a_terminal(tmp_path):
    page = piped("failover")
    assert page.startswith("# Failover\n")
    for pager in ("wc -l", "cat | wc -l"):
        assert int(on_terminal("failover", PAGER=pager)) == page.count("\n")
    assert on_terminal("kubernetes", PAGER="wc -l") == piped("kubernetes")
    (tmp_path / "less").write_text('#!/bin/sh\necho "$LESS"\n')
    (tmp_path / "less").chmod(0o755)
    assert on_terminal("failover", PATH=str(tmp_path)) == "FRX\n"


@pytest.mark.parametrize(
    "environment", [{"PAGER": ""}, {"PAGER": "missing -x"}, {"PATH": "/nonexistent"}, {"TERM": "dumb", "PAGER": "wc"}]
)
def test_text_is_printed_without_a_usable_pager(environment):
    assert on_terminal("failover", **environment) == piped("failover")


def test_unknown_cluster_is_answered_with_the_known_ones(tmp_path):
    with ServedWitness(tmp_path, None) as witness:
        witness.start()
        for name, hint in (("man", "Did you mean main? Clusters: main."), ("orders", "Clusters: main.")):
            status, output = command("status", name, "--config", witness.file)
            assert status == 1 and output.endswith(f"There is no cluster {name} here. {hint}"), output
