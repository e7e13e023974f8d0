"""The README's two commands, as an ordinary user and as root without CAP_SYS_ADMIN and CAP_NET_ADMIN."""

import contextlib
import re
import shlex
import subprocess
import time

import pytest
from framework.process import await_that

from release.packages.newcomer import HOME, Newcomer

pytestmark = pytest.mark.timeout(3600)

#: Occupies the usual ports of PostgreSQL, Patroni and pg-witness.
LISTENER = """import signal, socket
held = [socket.create_server(("", port)) for port in (2222, 2379, 5432, 8008, 8010, 8272)]
signal.pause()"""


@pytest.fixture(scope="module", params=["12-user", "12-root", "13-user", "13-root"])
def host(engine, request):
    release, account = request.param.split("-")
    with Newcomer(engine, int(release), account) as host, host.prepared():
        engine("exec", "--detach", host.name, "python3", "-c", LISTENER)
        if account == "user":
            # Root has run the tests before.
            host("sh", "-ec", "mkdir -p /opt/pg-witness-tests/venvs; touch /tmp/pg-witness-ports-20000")
            refusal = host.run("tests/demo", status=1)
            packages = " ".join(re.findall(r"\(Debian: (.*)\)", refusal))
            assert "building" not in refusal
            install = f"apt-get update && apt-get install -y --no-install-recommends {packages}"
            host.run(f"{install} && rm -r /var/lib/apt/lists/*", account="root")
        yield host


def leftovers(host):
    return host.processes(), host.run("ls /var/tmp /dev/shm; ipcs -m")


@contextlib.contextmanager
def interrupted(host, line, after, status):
    """Yields the output of `line` up to the text `after`. Then sends SIGINT to its process group, like Ctrl-C."""
    before = leftovers(host)
    command = host.command(f"echo $$; exec {line} 2>&1")
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True) as running:
        group, output = int(running.stdout.readline()), ""
        try:
            while after not in output:
                more = running.stdout.readline()
                assert more, output
                output += more
            yield output
        finally:
            host("sh", "-c", f"kill -INT -{group}", check=False)
            output += running.stdout.read()
    assert running.returncode == status and "Traceback" not in output, output
    await_that(lambda: leftovers(host) == before, 60, lambda: f"{before}, not {leftovers(host)}", every_s=1)


def test_demo_fails_over_and_prints_working_commands(host, record_property):
    began = time.monotonic()
    with interrupted(host, "tests/demo --keep", after="logs:", status=0) as output:
        record_property("demo_s", round(time.monotonic() - began))
        record_property("outage_s", float(re.search(r"resumed after (\S+) s", output)[1]))
        story = "Yes. Healthy. If pg1 fails.*a crash, not a power cut.*Writes: Yes, on pg2.* 0 of them lost"
        assert re.search(story, output, re.DOTALL), output
        printed = dict(re.findall(r"(?m)^  (\w[\w ]+): +(.*)", output))
        assert "INSERT 0 1" in host.run(f"""echo "INSERT INTO writes VALUES ('psql', 1)" | {printed["psql"]}""")
        assert re.search(r"pg2 .* Leader", host.run(printed["patronictl"]))
        assert "Writes: Yes, on pg2" in host.run(printed["status"])
        assert "early-stopped" in host.run(printed["status"].replace(" status ", " history --json "))
        fetch = f"import urllib.request; print(urllib.request.urlopen({printed['status page']!r}).read())"
        assert "<html" in host.run(f"no_proxy='*' python3 -c {shlex.quote(fetch)}")


def test_interrupted_demo_leaves_nothing(host):
    with interrupted(host, "tests/demo", after="pg1 is the primary", status=130):
        assert any("/postgres -D" in process for process in host.processes())


def test_reduced_run_passes_and_lists_its_omissions(host, record_property):
    assert "allows no reduced run" in host.run("CI=true tests/run", status=1)
    output = host.run("tests/run")
    ending = output.partition("This run was reduced")[2]
    passed, skipped = map(int, re.search(r"(\d+) passed, (\d+) skipped", output).groups())
    record_property("summary", output[output.rindex(f"{passed} passed") :])
    assert passed > 2 * skipped and skipped == sum(map(int, re.findall(r"Omitted (\d+) Python", ending)))
    assert set(re.findall(r": (\S+) is not installed", ending)) == {"chromium-headless-shell"}
    assert "--privileged" in ending


def test_remove_deletes_only_the_installation_of_this_account(host):
    host.run("tests/setup demo && tests/setup --remove")
    left = host("ls", "-d", f"{HOME}/.cache/pg-witness", "/opt/pg-witness-tests", check=False).stdout.split()
    assert left == (["/opt/pg-witness-tests"] if host.account == "user" else [])
