"""What Alertmanager and hosted services expect of a sender."""

import json

import pytest
from framework.process import await_that
from framework.raft.harness import Cluster

from e2e.notify.hosted import ROUTING_KEY, Chat, Healthchecks, PagerDuty
from e2e.notify.sender import Witness, member, secret_file
from e2e.notify.servers import Alertmanager

LIMIT_S = 30


def test_alertmanager_over_https_notifies_of_each_test(tmp_path, start, recorder, authority, identity):
    alertmanager = start(Alertmanager, tmp_path, identity, f"http://127.0.0.1:{recorder.port}/receiver")
    witness = Witness(tmp_path, {"http": [{"url": alertmanager.url, "ca_file": str(authority.cert)}]})
    for count in (1, 2):
        status, results, _ = witness.send_test()
        assert status == 0, results
        await_that(lambda count=count: len(recorder.notifications("/receiver")) >= count, LIMIT_S, alertmanager.alerts)
    assert [alert["labels"]["alertname"] for alert in alertmanager.alerts()] == ["PgWitnessTest"] * 2


@pytest.mark.long
def test_a_lasting_alert_returns_after_a_restart_of_alertmanager(tmp_path, start, recorder, authority, identity):
    alertmanager = start(Alertmanager, tmp_path, identity)
    targets = [{"url": alertmanager.url}, {"url": f"http://127.0.0.1:{recorder.port}/script"}]
    witness = start(Witness(tmp_path, {"after": 1, "ca_file": str(authority.cert), "http": targets}).run)
    [before] = await_that(alertmanager.alerts, LIMIT_S, witness.log.read_text)
    alertmanager.process.terminate()
    alertmanager.start()
    assert alertmanager.alerts() == []
    [after] = await_that(alertmanager.alerts, 60 + LIMIT_S, witness.log.read_text, every_s=1)
    assert (after["labels"], after["startsAt"]) == (before["labels"], before["startsAt"])
    assert len(recorder.requests) == 1, "only Alertmanager gets the repetitions"


@pytest.mark.parametrize("service", ["alertmanager", "pagerduty"])
def test_a_problem_is_resolved_and_each_failover_is_an_alert(
    tmp_path, start, authority, identity, monkeypatch, service
):
    settings = {
        "NOTIFY_AFTER": "1",
        "NOTIFY_HTTP_FORMAT": service,
        "NOTIFY_HTTP_CA_FILE": str(authority.cert),
        "HTTP_LISTEN": "off",
        "PROBE_ENABLED": "false",
    }
    if service == "pagerduty":
        server = start(PagerDuty, identity.server_context())
        settings |= {
            "NOTIFY_HTTP_URL": f"https://localhost:{server.port}/v2/enqueue",
            "NOTIFY_HTTP_TOKEN_FILE": secret_file(tmp_path / "routing-key", ROUTING_KEY),
        }
    else:
        server = start(Alertmanager, tmp_path, identity)
        settings["NOTIFY_HTTP_URL"] = server.url
    for name, value in settings.items():
        monkeypatch.setenv(f"PG_WITNESS_{name}", value)

    def summaries() -> list[str]:
        alerts = list(server.open.values()) if service == "pagerduty" else [it["annotations"] for it in server.alerts()]
        return [alert["summary"] for alert in alerts]

    def await_alerts(*texts: str) -> None:
        def match() -> bool:
            found = summaries()
            return len(found) == len(texts) and all(text in " ".join(found) for text in texts)

        await_that(match, LIMIT_S, lambda: f"{texts} in {summaries()}\n{cluster.witness.output()}")

    def promote(primary: str, replica: str, timeline: int) -> None:
        for key, value in {
            "leader": primary,
            f"members/{primary}": member("primary", "running", timeline),
            f"members/{replica}": member("replica", "streaming", timeline),
        }.items():
            cluster.must_write(cluster.a, f"/service/orders/{key}", value)

    with Cluster(tmp_path) as cluster:
        cluster.start()
        await_alerts("a failover would")
        cluster.must_write(cluster.a, "/service/orders/config", json.dumps({"loop_wait": 600, "ttl": 3600}))
        cluster.must_write(cluster.a, "/service/orders/status", json.dumps({"optime": 1000}))
        promote("pg1", "pg2", 1)
        await_alerts()
        promote("pg2", "pg1", 2)
        await_alerts("pg1 -> pg2")
        promote("pg1", "pg2", 3)
        await_alerts("pg1 -> pg2", "pg2 -> pg1")


def test_chat_and_pagerduty_accept_a_test_notification(tmp_path, start, authority, identity):
    chat, pagerduty = start(Chat, None, identity.server_context()), start(PagerDuty, identity.server_context())
    hook = {"url": f"https://localhost:{chat.port}/services/T0/B0/hunter2"}
    events = {"url": f"https://localhost:{pagerduty.port}/v2/enqueue", "format": "pagerduty"}
    witness = Witness(
        tmp_path,
        {
            "ca_file": str(authority.cert),
            "http": [
                {**hook, "format": "slack"},
                {**events, "token_file": secret_file(tmp_path / "right", ROUTING_KEY)},
                {**hook, "format": "json"},
                {**events, "token_file": secret_file(tmp_path / "wrong", "hunter2")},
            ],
        },
    )
    status, results, errors = witness.send_test()
    outcomes = [result.rpartition("): ")[2] for result in results.values()]
    assert (status, outcomes) == (1, ["accepted", "accepted", "FAILED: HTTP 400", "FAILED: HTTP 400"])
    assert "hunter2" not in f"{results} {errors}"
    texts = [it["text"] for it in chat.notifications("/services/T0/B0/hunter2") if len(it) == 1]
    assert len(texts) == 1 and texts[0].startswith("test notification\nSent by")
    [alert] = pagerduty.open.values()
    assert (alert["summary"], alert["severity"]) == ("test notification", "info")
    assert not any("Authorization" in headers for _, _, headers, _ in pagerduty.requests)


@pytest.mark.parametrize(
    "check, status, outcome", [("known", 0, ": accepted"), ("hunter2", 1, "does not know this check")]
)
def test_alive_url_over_https_succeeds_only_for_a_known_check(
    tmp_path, start, authority, identity, check, status, outcome
):
    service = start(Healthchecks, None, identity.server_context())
    witness = Witness(
        tmp_path, {"alive_url": f"https://localhost:{service.port}/{check}", "ca_file": str(authority.cert)}
    )
    found, results, _ = witness.send_test()
    assert found == status and outcome in results["alive_url"] and "hunter2" not in results["alive_url"]
    assert [request[:2] for request in service.requests] == [("GET", f"/{check}")]
