"""Builds and runs the Rust test binaries and the simulator."""

import functools
import json
import os
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


@functools.cache
def build(*arguments: str) -> dict[str, str]:
    """Runs cargo, and returns the path of each executable by the name of its target."""
    command = [
        "cargo",
        *arguments,
        "--locked",
        "--features",
        "deliberate-bugs",
        "--message-format=json-render-diagnostics",
    ]
    output = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True).stdout
    messages = map(json.loads, output.splitlines())
    return {it["target"]["name"]: it["executable"] for it in messages if it.get("executable")}


def run(*command: str, bug: str = "") -> subprocess.CompletedProcess[str]:
    """Runs a binary, with the planted `bug` if one is given. pytest shows its output if the test fails."""
    result = subprocess.run(
        command,
        cwd=ROOT,
        env={**os.environ, "PG_WITNESS_BUG": bug, "RUST_BACKTRACE": "0"},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    print(f"PG_WITNESS_BUG={bug}", *command)
    print(result.stdout)
    return result
