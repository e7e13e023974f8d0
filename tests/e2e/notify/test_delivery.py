"""Each alert is delivered at least once, and a flapping problem raises one alert."""

import json
import time

import pytest
from framework.ports import free_port
from framework.prerequisites import require_success, require_tracing
from framework.process import await_that
from framework.raft.harness import Cluster

from e2e.notify.sender import Witness, member
from e2e.notify.servers import Recorder

LIMIT_S = 30
CONFIG = {"loop_wait": 600, "ttl": 3600}


class Unreliable(Recorder):
    """Responds with status 503 while `is_down`. `accepted` has the events of the other requests."""

    def __init__(self):
        self.is_down, self.accepted = False, []
        super().__init__()

    def respond(self, path, headers, body):
        if self.is_down:
            return 503, ""
        self.accepted.append(json.loads(body)["event"])
        return 200, ""


def url(port):
    return {"url": f"http://127.0.0.1:{port}/hunter2"}


def await_log(witness, text, times=1):
    await_that(lambda: witness.log.read_text().count(text) >= times, LIMIT_S, witness.log.read_text)


def write(cluster, **values):
    for key, value in values.items():
        cluster.must_write(cluster.a, f"/service/orders/{key.replace('_', '/')}", value)


def make_healthy(cluster):
    write(
        cluster,
        config=json.dumps(CONFIG),
        status=json.dumps({"optime": 1000}),
        members_pg1=member("primary", "running"),
        members_pg2=member("replica", "streaming"),
        leader="pg1",
    )


@pytest.fixture
def target(start, monkeypatch):
    server = start(Unreliable)
    for name, value in {
        "NOTIFY_AFTER": "1",
        "NOTIFY_HTTP_URL": url(server.port)["url"],
        "HTTP_LISTEN": "off",
        "PROBE_ENABLED": "false",
    }.items():
        monkeypatch.setenv(f"PG_WITNESS_{name}", value)
    return server


@pytest.mark.parametrize("stop, order", [("terminate", 1), ("kill", -1)])
def test_alert_survives_a_restart_only_for_the_target_that_lacks_it(tmp_path, start, recorder, stop, order):
    port = free_port()
    targets = [url(port), url(recorder.port)]
    witness = start(Witness(tmp_path, {"after": 1, "http": targets}).run)
    await_log(witness, "not sent, retrying: http-1")
    await_log(witness, "sent: http-2")
    saved = tmp_path / "data/orders/notifications"
    await_that(lambda: not saved.exists() or "http-2" not in saved.read_text(), LIMIT_S, "the delivery to be saved")
    getattr(witness.process, stop)()
    late = start(Recorder, port)
    witness.configure({"after": 1, "http": targets[::order]})
    witness.run()
    received = await_that(lambda: late.notifications("/hunter2"), LIMIT_S, witness.log.read_text)
    assert received == recorder.notifications("/hunter2") and len(received) == 1
    await_that(lambda: "http-" not in saved.read_text(), LIMIT_S, saved.read_text)


def test_alert_is_synced_before_the_first_attempt_and_a_retry_writes_nothing(tmp_path, start):
    require_success("strace is not installed, or not permitted", "strace", "-D", "-o", "/dev/null", "true")
    port = free_port()
    notify = {"after": 1, "http": [url(port)]}
    trace = tmp_path / "trace"
    witness = Witness(tmp_path, notify)
    tracer = ["strace", "-D", "-f", "-y", "--seccomp-bpf", "-o", trace, "-e", "trace=connect,fdatasync,fsync,/^rename"]
    start(witness.run, tracer)
    await_that(lambda: witness.count("failed"), LIMIT_S, witness.log.read_text)
    # The sandbox hides the arguments of system calls from a tracer without CAP_SYS_PTRACE.
    require_tracing(witness.process.pid)
    for failures in (2, 3):
        witness.reload({**notify, "after": failures})
        await_that(lambda failures=failures: witness.count("failed") >= failures, LIMIT_S, witness.log.read_text)
    before, _, after = trace.read_text().partition(f"htons({port})")
    before, _, since_rename = before.rpartition('/notifications")')
    assert "fdatasync" in before and "/notifications.new>" in before and "/data/orders>" in since_rename
    assert "notifications" not in after
    saved = (tmp_path / "data/orders/notifications").read_text()
    assert "failover-impossible" in saved and "hunter2" not in saved


def test_alert_is_sent_although_it_cannot_be_saved(tmp_path, start, recorder):
    (tmp_path / "data/orders/notifications.new").mkdir(parents=True)
    witness = start(Witness(tmp_path, {"after": 1, "http": [url(recorder.port)]}).run)
    await_that(lambda: recorder.requests, LIMIT_S, witness.log.read_text)
    await_log(witness, "cannot save undelivered notifications")


def test_resolution_and_failover_survive_a_crash_in_order(tmp_path, target):
    with Cluster(tmp_path) as cluster:
        cluster.start()
        await_that(lambda: "sent: http-1" in cluster.witness.output(), LIMIT_S, cluster.describe)
        target.is_down = True
        make_healthy(cluster)
        await_that(lambda: "not sent, retrying" in cluster.witness.output(), LIMIT_S, cluster.describe)
        write(
            cluster,
            leader="pg2",
            members_pg2=member("primary", "running", 2),
            members_pg1=member("replica", "streaming", 2),
        )
        await_that(lambda: "pg1 -> pg2" in cluster.witness.output(), LIMIT_S, cluster.describe)
        cluster.witness.kill()
        target.is_down = False
        cluster.witness.start()
        await_that(lambda: "failover" in target.accepted, LIMIT_S, cluster.describe)
        assert target.accepted[:2] == ["failover-impossible", "failover-possible"]


def test_flapping_verdict_raises_one_alert_and_resolves_when_stable(tmp_path, target, monkeypatch):
    monkeypatch.setenv("PG_WITNESS_NOTIFY_AFTER", "6")
    with Cluster(tmp_path) as cluster:
        cluster.start()
        make_healthy(cluster)
        deadline = time.monotonic() + LIMIT_S
        cycles_since_the_alert = 0
        # The sleeps are the duty cycle. Each period is shorter than `after`, and longer than a check's interval.
        while cycles_since_the_alert < 2:
            assert time.monotonic() < deadline or target.accepted, cluster.describe()
            write(cluster, config=json.dumps({**CONFIG, "pause": True}))
            time.sleep(3)
            write(cluster, config=json.dumps(CONFIG))
            time.sleep(2)
            cycles_since_the_alert += bool(target.accepted)
        await_that(lambda: len(target.accepted) > 1, LIMIT_S, cluster.describe)
        assert target.accepted == ["failover-impossible", "failover-possible"]
