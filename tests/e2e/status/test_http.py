"""What the HTTP tells, to whom, and what it does not."""

import json
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor, wait

import pytest
from e2e.status import view
from framework import paths
from framework.prerequisites import require_programs
from framework.process import await_that

SECRETS = ("secret", "rewinder", "replicator")


@pytest.fixture(scope="module")
def machine(stereo):
    stereo.await_well()
    machine = stereo.witness.machine
    await_that(lambda: view.command(machine, "status").returncode == 0, 60,
               lambda: view.command(machine, "status").stdout)
    return machine


def test_the_keys_are_those_that_were_promised(machine):
    _, _, body = view.http(machine, "/topology.json")
    assert set(json.loads(body)["topology"]) == {"watcher", "postgresql-endpoints", "raft-status"}
    code, _, body = view.http(machine, "/health-check", "POST")
    checked = json.loads(body)
    assert code == 200 and set(checked) == {"endpoints", "healthy-count", "total-count", "success",
                                            "schema-version"}
    assert checked["healthy-count"] == checked["total-count"] == 2
    _, _, body = view.http(machine, "/status.json")
    assert set(json.loads(body)) == {"success", "schema-version", "status"}
    # On a busy machine Patroni's loop may be late for a moment.
    await_that(lambda: view.http(machine, "/status.json")[1]["pg-witness-failover"] == "yes", 30,
               lambda: view.http(machine, "/status.json")[2])


_VALIDATE = """
import json, sys
from jsonschema import Draft202012Validator as Validator
schema, *answers = json.load(sys.stdin)
Validator.check_schema(schema)
for answer in answers:
    Validator(schema).validate(answer)
"""


def test_the_status_is_as_its_schema_says(machine):
    schema = json.loads((paths.ROOT / "image/monitoring/status.schema.json").read_text())
    status = view.show(machine, "status")
    assert status["schema-version"] == schema["properties"]["schema-version"]["const"]
    validate = [paths.VENVS / "eyes/bin/python", "-c", _VALIDATE]
    for answer, valid in ((status, True), ({**status, "status": {}}, False)):
        done = subprocess.run(validate, input=json.dumps([schema, answer]), text=True,
                              capture_output=True, timeout=60)
        assert (done.returncode == 0) == valid, done.stderr


def test_a_plugin_for_nagios(machine):
    done = await_that(lambda: (done := view.command(machine, "status", "--nagios")).returncode == 0
                      and done, 60, "OK")
    assert re.fullmatch(r"PG-WITNESS OK - Yes\. [^|]+ \| failover_possible=1;;;0;1 "
                        r"members_reachable=3;;;0;3 lag=\d+B;;;0( replay_lag=\d+B;;;0)? "
                        r"unchecked=\d;;;0 outage=0s;;;0\n", done.stdout), done.stdout
    nobody = view.command(machine, "status", "--nagios", "--url", "http://127.0.0.1:1")
    assert nobody.returncode == 2 and nobody.stdout.startswith("PG-WITNESS CRITICAL - "), nobody


def test_alive_and_ready(machine, stereo):
    assert view.http(machine, "/livez")[0] == view.http(machine, "/readyz")[0] == 200
    assert view.command(machine, "alive").returncode == 0
    for node in stereo.nodes.values():
        machine.block(node.machine)
    try:
        code, _, why = await_that(
            lambda: (answer := view.http(machine, "/readyz"))[0] == 503 and answer, 60,
            "the witness to be cut off")
        assert code == 503 and "stereo: " in why
        assert view.http(machine, "/livez")[0] == 200
        done = view.command(machine, "status")
        assert done.returncode == 4 and "Unknown" in done.stdout, done.stdout
    finally:
        machine.unblock()
    await_that(lambda: view.http(machine, "/readyz")[0] == 200, 60, "the witness to be back")
    # Its probes come round later than its Raft.
    await_that(lambda: view.command(machine, "status").returncode == 0, 60, "it to see all well")


OPEN_METRICS = {"Accept": "application/openmetrics-text;version=1.0.0,text/plain;q=0.5"}


def test_metrics_are_open_metrics(machine):
    _, headers, body = await_that(
        lambda: (told := view.http(machine, "/metrics", headers=OPEN_METRICS))
        and 'failover_possible{cluster="stereo"} 1' in told[2] and told, 30,
        lambda: view.http(machine, "/metrics")[2])
    assert headers["content-type"].startswith("application/openmetrics-text; version=1.0.0")
    parse = """
import json, sys
from prometheus_client.openmetrics.parser import text_string_to_metric_families as parse
families = list(parse(sys.stdin.read()))
print(json.dumps([[f.name for f in families],
                  {s.name: [s.labels, s.value] for f in families for s in f.samples}]))
"""
    done = subprocess.run([paths.VENVS / "eyes/bin/python", "-c", parse], input=body, text=True,
                          capture_output=True, timeout=60)
    assert done.returncode == 0, done.stderr
    declared, samples = json.loads(done.stdout)
    assert samples["pg_witness_failover_possible"] == [{"cluster": "stereo"}, 1.0]
    assert samples["pg_witness_raft_voter"][1] == 1.0
    assert {"pg_witness_postgresql_accepting", "pg_witness_patroni_leader_key_expires_seconds",
            "pg_witness_disk_written_bytes_total", "process_cpu_seconds_total"} <= set(samples)
    # What alerts and dashboard ask for is there, if only as a family without a sample now:
    # a witness that votes has no reason why it does not.
    wanted = set()
    for file in (paths.ROOT / "image/monitoring").iterdir():
        wanted |= set(re.findall(r"\b(?:pg_witness|process)_[a-z_]+", file.read_text()))
    there = set(declared) | set(samples)
    absent = {name for name in wanted - there if not name.startswith("pg_witness_alerts")}
    assert not absent, absent


def promtool(*args, **options):
    program = paths.VENVS.parent / "tools/prometheus/usr/bin/promtool"
    require_programs(program)
    done = subprocess.run([program, *args], capture_output=True, text=True, timeout=60, **options)
    assert done.returncode == 0 and not done.stderr, done.stdout + done.stderr


def test_metrics_are_plain_text_unless_asked_otherwise(machine):
    """Prometheus' own linter finds nothing."""
    _, headers, body = view.http(machine, "/metrics", headers={"Accept": "text/plain"})
    assert headers["content-type"].startswith("text/plain; version=0.0.4")
    promtool("check", "metrics", input=body)


def test_the_alert_rules_alert_when_they_should():
    """And the scrape configuration that they need is one."""
    promtool("check", "config", paths.ROOT / "image/monitoring/scrape.yml")
    promtool("test", "rules", paths.ROOT / "tests/e2e/status/alerts.yml")
    json.loads((paths.ROOT / "image/monitoring/dashboard.json").read_text())


def test_no_answer_holds_a_secret(machine, stereo, tmp_path):
    bundle = tmp_path / "bundle.txt"
    done = view.command(machine, "diagnose", "-c", str(stereo.witness.config), str(bundle))
    assert done.returncode == 0, done.stderr
    assert bundle.stat().st_mode & 0o777 == 0o600
    texts = {"bundle": bundle.read_text()}
    assert "==== /status.json" in texts["bundle"] and "cluster stereo" in texts["bundle"]
    for path in ("/", "/status.json", "/status.txt", "/topology.json", "/topology.txt",
                 "/members.json", "/members.txt", "/metrics", "/history.json", "/history.txt",
                 "/events.json", "/diagnose.txt", "/readyz", "/nothing"):
        texts[path] = str(view.http(machine, path))
    for path, text in texts.items():
        if path == "/":
            continue
        for secret in SECRETS:
            assert secret not in text, f"{secret} in {path}"


def test_another_site_gets_nothing(machine):
    assert view.http(machine, "/status.json", headers={"Host": "evil.example"})[0] == 421
    assert view.http(machine, "/health-check")[0] == 405
    foreign = {"Origin": "http://evil.example"}
    assert view.http(machine, "/health-check", "POST", headers=foreign)[0] == 403
    code, headers, _ = view.http(machine, "/")
    assert code == 200 and "default-src 'none'" in headers["content-security-policy"]
    assert "access-control-allow-origin" not in headers


_SLOW = """
import socket, time, sys
def ask(path):
    with socket.create_connection(("127.0.0.1", 8272), timeout=5) as s:
        s.sendall(b"GET " + path + b" HTTP/1.1\\r\\nHost: localhost\\r\\n\\r\\n")
        return s.recv(12)
slow = []
for _ in range(200):
    s = socket.create_connection(("127.0.0.1", 8272))
    s.sendall(b"GET / HTTP/1.1\\r\\nX: ")
    slow.append(s)
    if len(slow) % 20 == 0:
        # S16: whoever says nothing does not make the health checks fail.
        assert ask(b"/livez") == b"HTTP/1.1 200", len(slow)
        assert ask(b"/readyz").startswith(b"HTTP/1.1"), len(slow)
began = time.monotonic()
for s in slow:
    s.settimeout(20)
    try:
        assert s.recv(1) == b""
    except ConnectionResetError:
        pass
print(time.monotonic() - began)
"""


def test_slow_clients_are_let_go_and_the_vote_goes_on(machine, stereo):
    before = stereo.ask(stereo.witness, "status")["commit_idx"]
    done = machine.run(paths.python(), "-c", _SLOW, capture_output=True, text=True, check=False,
                       timeout=60)
    assert done.returncode == 0, done.stderr
    assert float(done.stdout) < 12
    assert view.http(machine, "/livez")[0] == 200
    await_that(lambda: stereo.ask(stereo.witness, "status")["commit_idx"] > before, 20, "a commit")


_BROWSERS = """
import collections, concurrent.futures, json, time, urllib.error, urllib.request
def ask(path):
    try:
        with urllib.request.urlopen("http://127.0.0.1:8272" + path, timeout=20) as answer:
            answer.read()
            return answer.status
    except urllib.error.HTTPError as refusal:
        return refusal.code
    except OSError as error:
        # Past 64 connections the oldest that is not being answered is let go.
        assert isinstance(getattr(error, "reason", error), ConnectionError), error
        return "let go"
def browse(_):
    return [ask(path) for path in ("/", "/status.json", "/events.json", "/status.json") * 2]
with concurrent.futures.ThreadPoolExecutor(64) as browsers:
    print(json.dumps(collections.Counter(sum(browsers.map(browse, range(64)), []))))
"""


def test_64_browsers_are_answered_or_refused_and_the_vote_goes_on(machine, stereo):
    def commit():
        return stereo.ask(stereo.witness, "status")["commit_idx"]

    before = commit()
    with ThreadPoolExecutor() as beside:
        browsers = beside.submit(machine.run, paths.python(), "-c", _BROWSERS, capture_output=True,
                                 text=True, check=False, timeout=60)
        while not wait([browsers], timeout=0.2).done:
            assert commit() >= before
    done = browsers.result()
    assert done.returncode == 0, done.stderr
    assert {"200"} <= json.loads(done.stdout).keys() <= {"200", "503", "let go"}, done.stdout
    assert view.http(machine, "/status.json")[0] == 200
    await_that(lambda: commit() > before, 20, "a commit")


def test_it_stays_small(stereo, machine):
    """With the page's polling, metrics and the probe on."""
    for _ in range(30):
        for path in ("/", "/status.json", "/metrics", "/events.json"):
            assert view.http(machine, path)[0] == 200
    rss = stereo.witness.program.process.rss_kib()
    print(f"resident memory: {rss} KiB")
    # A debug build is larger; the release build's figure is in the manual.
    assert rss < (6 * 1024 if "release" in paths.pg_witness() else 40 * 1024)
