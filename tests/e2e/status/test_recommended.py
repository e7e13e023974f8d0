"""The status and the page of a cluster with the README's options, during an outage and a fast failover."""

import json
import os
from pathlib import Path

from framework.patroni import faults
from framework.patroni.cluster import await_that
from framework.patroni.early_release import await_reason, hosts, state
from framework.patroni.options import LIGHT
from framework.patroni.scenario import scenario

from e2e.status import view
from e2e.status.browser import Chromium

RECOMMENDED = {**LIGHT, "fast_failover": True, "stall_failover": True}

GATE = "pg-witness status --wait 1"

#: Records each state of the servers' cards. It polls faster than the page, because some states last a second.
RECORD_CARDS = """window.recorded = new Set();
    setInterval(() => look().then(() => recorded.add(
        JSON.stringify([...document.querySelectorAll('.cards > li')].map(it => it.innerText)))), 200)"""


def await_on_every_host(s, command, beginning):
    def results():
        return [it.host.shell(command, check=False) for it in hosts(s)]

    await_that(
        lambda: all(it.returncode == 0 and it.stdout.startswith(beginning) for it in results()), 90, results, every_s=1
    )


@scenario(**RECOMMENDED)
def test_outage_under_a_yes_comes_first_and_closes_the_gate(s):
    primary = s.primary()
    await_on_every_host(s, GATE, "stereo: Yes.")
    s.query(primary, "ALTER SYSTEM SET default_transaction_read_only = on")
    s.query(primary, "SELECT pg_reload_conf()")
    await_on_every_host(s, "pg-witness status", "stereo: Down: writes are not accepted. Failover: Yes.")
    for member in hosts(s):
        assert member.host.shell(GATE, check=False).returncode == 3
        assert " - Writes: No." in member.host.shell("pg-witness status --nagios", check=False).stdout
        assert json.loads(member.host.shell("pg-witness status --json").stdout)["status"]["failover"]["answer"] == "yes"
    s.query(primary, "ALTER SYSTEM RESET default_transaction_read_only")
    s.query(primary, "SELECT pg_reload_conf()")
    await_on_every_host(s, GATE, "stereo: Yes.")


@scenario(**RECOMMENDED)
def test_read_only_page_during_a_fast_failover(s):
    old, new = sorted(s.nodes.values(), key=lambda it: it.name)
    if s.primary() is not old:
        s.switch_over(new, old)
    await_reason(s, "armed")
    # These are the appliance's defaults.
    s.edit(s.witness, lambda config: config.update(http={"listen": f"0.0.0.0:{view.PORT}", "read_only": True}))
    s.witness.stop()
    s.witness.start()
    await_that(lambda: state(s, s.witness).get("armed"), s.timing["ttl"] - 5, lambda: state(s, s.witness))

    with Chromium(s.witness.machine) as chromium, chromium.open(f"http://127.0.0.1:{view.PORT}/") as browser:
        browser.await_text(".cards", "PRIMARY")
        assert view.http(s.witness.machine, "/health-check", "POST")[0] == 403
        assert "Test connections" not in browser.text()
        await_reason(s, "armed")
        browser.evaluate(RECORD_CARDS)
        with faults.POWER_CUT(s, old):
            browser.await_text(".cards", "no member key", 60)
            drawn = browser.evaluate("document.querySelector('.risks rect + text').textContent")
            recorded = [json.loads(it) for it in browser.evaluate("[...recorded]")]
            if directory := os.environ.get("PG_WITNESS_SCREENSHOTS"):
                browser.screenshot(Path(directory) / "fast-failover.png", whole=True)
            assert f"{old.name} is not reporting" in state(s, s.witness)["sentence"]
    assert drawn == old.name and recorded
    for card, _ in recorded:
        assert card.startswith(old.name) and "Can take over\nyes" not in card, card
    assert "Can take over\nyes" in recorded[0][1]
