"""Notifications as real servers receive them."""

import json
import socket

from framework.raft.harness import Cluster
from framework.ports import free_port
from framework.process import await_that
from e2e.notify.sender import Witness, member
from e2e.notify.servers import Alertmanager, Recorder, Rsyslog, Smtp

LIMIT_S = 30


def test_every_target_accepts_a_test_notification(tmp_path, start, recorder):
    rsyslog, smtp, alertmanager = (start(kind, tmp_path) for kind in (Rsyslog, Smtp, Alertmanager))
    token = tmp_path / "token"
    token.write_text("tk_4711\n")
    token.chmod(0o600)
    witness = Witness(tmp_path, {
        "syslog": [f"udp://127.0.0.1:{rsyslog.port}", f"tcp://127.0.0.1:{rsyslog.port}"],
        "http": [{"url": alertmanager.url},
                 {"url": f"http://127.0.0.1:{recorder.port}/topic", "format": "ntfy", "token_file": str(token)},
                 {"url": f"http://127.0.0.1:{recorder.port}/script"}],
        "smtp": [{"relay": f"127.0.0.1:{smtp.port}", "from": "witness@example.org",
                  "to": ["a@example.org", "b@example.org"]}],
        "on_change": [f'echo "$NOTIFY_EVENT: $NOTIFY_TITLE" > {tmp_path}/changed'],
        "alive_url": f"http://127.0.0.1:{recorder.port}/alive",
    })
    status, results, errors = witness.send_test()
    assert "sent; UDP does not confirm delivery" in results.pop("syslog-1")
    accepted = ["syslog-2", "http-1", "http-2", "http-3", "smtp-1", "on_change-1", "alive_url"]
    assert (status, list(results)) == (0, accepted), errors
    assert all(result.endswith(": accepted") for result in results.values()), results

    lines = await_that(lambda: len(rsyslog.lines()) == 2 and sorted(rsyslog.lines()), LIMIT_S, rsyslog.lines)
    title = "test notification"
    for line, way in zip(lines, ("imtcp", "imudp")):
        assert line.startswith(f"{way}|notice|pg-witness|test|{title}. Sent by"), line
    [alert] = alertmanager.alerts()
    assert alert["labels"]["alertname"] == "PgWitnessTest"
    assert alert["annotations"]["summary"] == title
    [mail] = smtp.mails()
    assert mail["Subject"] == f"[pg-witness] {title}"
    assert mail["To"] == "a@example.org, b@example.org"
    assert mail["Message-ID"] and mail["Date"].datetime
    assert mail.get_content().startswith("Sent by pg-witness notify --test")
    assert (tmp_path / "changed").read_text() == f"test: {title}\n"
    requests = {path: (headers, body) for _, path, headers, body in recorder.requests}
    headers, body = requests["/topic"]
    assert (headers["Title"], headers["Authorization"]) == (title, "Bearer tk_4711")
    assert json.loads(requests["/script"][1])["event"] == "test"


def test_each_target_that_fails_is_named(tmp_path, recorder):
    closed = free_port()
    with socket.create_server(("127.0.0.1", 0)) as silent:
        witness = Witness(tmp_path, {
            "syslog": [f"udp://127.0.0.1:{closed}", f"tcp://127.0.0.1:{closed}"],
            "http": [{"url": f"http://127.0.0.1:{recorder.port}/"}],
            "smtp": [{"relay": f"127.0.0.1:{silent.getsockname()[1]}", "from": "a@b", "to": ["a@b"]}],
            "on_change": ["exit 3"],
        })
        status, results, _ = witness.send_test()
    assert (status, len(results)) == (1, 5)
    for name, why in {"syslog-1": "Connection refused", "syslog-2": "Connection refused", "http-1": ": accepted",
                      "smtp-1": "FAILED: not done within 20 s", "on_change-1": "FAILED: exit status: 3"}.items():
        assert why in results[name]
    status, results, _ = witness.send_test("http-1")
    assert (status, list(results)) == (0, ["http-1"])
    status, _, errors = witness.send_test("htp-1")
    assert status == 1 and "did you mean http-1?" in errors


def test_an_unreachable_target_is_counted_and_notified_later(tmp_path, start):
    port = free_port()
    witness = Witness(tmp_path, {"after": 1, "http": [{"url": f"http://127.0.0.1:{port}/script"}]})
    start(witness.run)
    await_that(lambda: witness.count("failed"), LIMIT_S, witness.log.read_text)
    recorder = start(Recorder, port)
    [notification] = await_that(lambda: recorder.notifications("/script"), LIMIT_S, witness.log.read_text)
    assert (notification["event"], notification["cluster"]) == ("failover-impossible", "orders")
    await_that(lambda: witness.count("accepted") == 1, LIMIT_S, witness.log.read_text)
    assert witness.process.alive()
    assert witness.log.read_text().count("notify: not sent, retrying: http-1: Connection refused") == 1


def test_a_reload_sends_what_waits_to_the_new_target(tmp_path, start, recorder):
    witness = Witness(tmp_path, {"after": 1, "http": [{"url": f"http://127.0.0.1:{free_port()}/hunter2"}]})
    start(witness.run)
    await_that(lambda: witness.count("failed"), LIMIT_S, witness.log.read_text)
    witness.reload({"after": 1, "http": [{"url": f"http://127.0.0.1:{recorder.port}/hunter2"}]})
    # Sooner than the pause after a failure.
    await_that(lambda: recorder.notifications("/hunter2"), 5, witness.log.read_text)
    await_that(lambda: witness.count("accepted"), LIMIT_S, witness.log.read_text)
    assert "hunter2" not in witness.log.read_text()


def test_a_problem_its_end_and_a_failover_are_notified(tmp_path, start, recorder, monkeypatch):
    alertmanager, events = start(Alertmanager, tmp_path), tmp_path / "events"
    for name, value in {"NOTIFY_AFTER": "1", "NOTIFY_HTTP_URL": alertmanager.url,
                        "NOTIFY_ON_CHANGE": f'echo "$NOTIFY_EVENT: $NOTIFY_TITLE" >> {events}',
                        "NOTIFY_ALIVE_URL": f"http://127.0.0.1:{recorder.port}/alive",
                        "HTTP_LISTEN": "off", "PROBE_ENABLED": "false"}.items():
        monkeypatch.setenv(f"PG_WITNESS_{name}", value)
    with Cluster(tmp_path) as cluster:
        cluster.start()

        def await_event(text):
            await_that(lambda: events.exists() and text in events.read_text(), LIMIT_S, cluster.describe)

        def alerts():
            return [alert["labels"]["alertname"] for alert in alertmanager.alerts()]

        def write(**values):
            for key, value in values.items():
                cluster.must_write(cluster.a, f"/service/orders/{key.replace('_', '/')}", value)

        # Patroni has written nothing yet.
        await_event("failover-impossible: ")
        await_that(lambda: alerts() == ["PgWitnessFailoverImpossible"], LIMIT_S, alerts)
        assert not recorder.requests
        # It remembers what it reported. A kill before it has saved the delivery would repeat the notification.
        await_that(lambda: "failover-impossible" not in (cluster.witness.data / "notifications").read_text(),
                   LIMIT_S, cluster.describe)
        cluster.witness.restart()
        write(config=json.dumps({"loop_wait": 600, "ttl": 3600}), status=json.dumps({"optime": 1000}),
              members_pg1=member("primary", "running"), members_pg2=member("replica", "streaming"), leader="pg1")
        await_event("failover-possible: ")
        assert events.read_text().count("failover-impossible") == 1
        await_that(lambda: alerts() == [], LIMIT_S, alerts)
        await_that(lambda: recorder.requests, LIMIT_S, "a request of alive_url")
        write(leader="pg2", members_pg2=member("primary", "running", 2), members_pg1=member("replica", "streaming", 2))
        await_event("failover: PRIMARY of orders: pg1 -> pg2, timeline 2")
        await_that(lambda: "PgWitnessFailover" in alerts(), LIMIT_S, alerts)
        # No primary, and a deadline of three seconds.
        write(members_pg2=member("replica", "running", 2), leader="", config=json.dumps({"loop_wait": 1, "ttl": 1}))
        await_event("writes-down: ")
        await_that(lambda: "PgWitnessWritesDown" in alerts(), LIMIT_S, alerts)
        write(config=json.dumps({"loop_wait": 600, "ttl": 3600}), leader="pg2",
              members_pg2=member("primary", "running", 3))
        await_event("writes-resumed: ")
        await_that(lambda: "PgWitnessWritesDown" not in alerts(), LIMIT_S, alerts)


def test_a_recipient_that_is_put_off_gets_the_mail_later_and_nobody_twice(tmp_path, start):
    smtp = start(Smtp, tmp_path, "relay.OneRecipient")
    to = ["a@example.org", "b@example.org"]
    notify = {"after": 1, "smtp": [{"relay": f"127.0.0.1:{smtp.port}", "from": "w@example.org", "to": to}]}
    witness = start(lambda: Witness(tmp_path, notify).run())

    def recipients_after(line):
        await_that(lambda: line in witness.log.read_text(), LIMIT_S, witness.log.read_text)
        return sorted(mail["X-RcptTo"] for mail in smtp.mails())

    assert to[0] in recipients_after("452 4.5.3")
    # A change ends the pause.
    witness.reload({**notify, "after": 2})
    assert recipients_after("notify: sent: smtp-1") == to
