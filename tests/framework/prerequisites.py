"""A pytest plugin with the rule for skipped tests, and the checks with which a test skips itself.

A skip means that a prerequisite is missing, unless its reason comes from `not_applicable`. With CI=true, it is a failure."""

import os
import shutil
import socket
import subprocess
from collections import Counter
from collections.abc import Generator
from pathlib import Path
from typing import Any, TypeVar

import pytest

from . import paths

NOT_APPLICABLE = "does not apply: "

Report = TypeVar("Report", pytest.TestReport, pytest.CollectReport)


def not_applicable(reason: str) -> str:
    """Returns the reason for skipping a case that no installation or privilege would enable."""
    return NOT_APPLICABLE + reason


def require_namespaces() -> None:
    if paths.REDUCED:
        pytest.skip("network or mount namespaces are not available")


def require_programs(*programs: str | Path) -> None:
    """Only a reduced run may lack a program, because `tests/setup` otherwise installs them all."""
    for program in programs:
        if paths.REDUCED and not shutil.which(program):
            pytest.skip(f"{Path(program).name} is not installed")


def require_success(reason: str, *command: str | Path) -> None:
    """Skips the test in a reduced run if the command fails or prints an error."""
    if paths.REDUCED:
        done = subprocess.run(["env", *command], capture_output=True, check=False)
        if done.returncode or done.stderr:
            pytest.skip(reason)


def require_free_port(port: int) -> None:
    """For a test of a default port, which a developer's own server may use."""
    try:
        if paths.REDUCED:
            socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        pytest.skip(f"port {port} is in use")


def require_ipv6() -> None:
    require_success("the loopback interface has no IPv6 address", "grep", "-q", " lo$", "/proc/net/if_inet6")


def require_tracing(pid: int) -> None:
    require_programs("strace")
    require_inspection(pid)


def require_inspection(pid: int) -> None:
    """The sandbox of pg-witness hides its memory and descriptors, even from its own account."""
    # The kernel applies the rules of ptrace to this file.
    require_success("inspecting a server needs CAP_SYS_PTRACE", "head", "-c0", f"/proc/{pid}/mem")


def _missing(report: Report) -> str | None:
    """Returns the reason if a prerequisite was missing. pytest reports an expected failure as skipped too."""
    if not report.skipped or hasattr(report, "wasxfail"):
        return None
    reason = str(report.longrepr[2]).removeprefix("Skipped: ")
    return None if reason.startswith(NOT_APPLICABLE) else reason


def _enforce(report: Report) -> Report:
    if os.environ.get("CI") == "true" and (reason := _missing(report)):
        report.outcome, report.longrepr = "failed", f"with CI=true, a missing prerequisite is a failure: {reason}"
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    return _enforce((yield))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    return _enforce((yield))


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """Counts the omitted tests by reason. `tests/run` repeats these lines at its end."""
    reasons = Counter(filter(None, map(_missing, terminalreporter.stats.get("skipped", []))))
    for reason, count in reasons.most_common():
        terminalreporter.write_line(f"Omitted {count} Python test{'s' if count > 1 else ''}: {reason}.")
