"""Every host reports a protection that cannot act, and the printed remedies end the alarm."""

import itertools
import re
from collections import Counter
from datetime import UTC, datetime, timedelta

from framework import clock
from framework.paths import ROOT
from framework.patroni import faults, judgement
from framework.patroni.cluster import await_that
from framework.patroni.early_release import (
    Syslog,
    await_history,
    await_reason,
    hosts,
    state,
)
from framework.patroni.host import SCOPE
from framework.patroni.options import LIGHT
from framework.patroni.production import Production
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import scenario
from framework.patroni.trouble import page
from framework.patroni.witness_log import said

LAPSE_S = 300
RECOMMENDED = {**LIGHT, "fast_failover": True, "stall_failover": True, "addons": (Syslog,)}


def await_nagios(s, status, words, limit_s):
    def results():
        return [it.host.shell("pg-witness status --nagios", check=False) for it in hosts(s)]

    await_that(
        lambda: all(it.returncode == status and words in it.stdout for it in results()), limit_s, results, every_s=5
    )


def await_alarm(s, words):
    await_nagios(s, 1, words, LAPSE_S + 120)
    for member in hosts(s):
        assert "Yes. Running with a problem" in member.host.shell("pg-witness status").stdout
        assert re.search(r"^pg_witness_patroni_protections_lapsed\S* [1-4]$", page(s, "metrics", member), re.MULTILINE)
    await_that(lambda: "protection-lapsed" in s.addon(Syslog).notifications(), 30, "the notification")


def await_end(s):
    await_nagios(s, 0, "PG-WITNESS OK", 120)
    await_that(lambda: said(s.witness.log, "can act again"), 120, "the end of the lapse")
    assert s.addon(Syslog).notifications().count(" protection-lapsed - ") == 1
    assert len(said(s.witness.log, "^a protection has lapsed")) == 1


@scenario(**RECOMMENDED)
def test_role_that_cannot_log_in_is_one_alarm(s):
    primary = s.primary()
    await_reason(s, "armed")
    s.query(primary, "ALTER ROLE write_check NOLOGIN")
    s.query(primary, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'write_check'")
    await_alarm(s, "Stall failover, the mark, the sync check and the write check cannot act")
    await_reason(s, "armed")
    s.query(primary, "ALTER ROLE write_check LOGIN")
    await_end(s)


@scenario(**RECOMMENDED, ending=["remedy", "off"])
def test_server_without_the_commit_guard_is_a_lapse(s, ending):
    standby = s.standby()
    standby.host.shell("rm /etc/patroni/commit-guard.so")
    s.patronictl("restart", "--force", SCOPE, standby.name)
    await_alarm(s, f"The commit guard cannot act, because PostgreSQL on {standby.name} has not loaded it")
    if ending == "off":
        Runbook(s, "clients.md", "Turning the commit guard off").run()
    else:
        status = s.witness.host.shell("pg-witness status").stdout
        standby.host.shell(re.search(r"pg-witness install-.*", status)[0])
    await_end(s)
    assert s.has_commit_guard(standby) == (ending == "remedy")


@scenario(**RECOMMENDED, parameters={"wal_level": "logical"})
def test_slot_without_a_copy_is_an_alarm_until_its_loss_is_accepted(s):
    s.apply({"ignore_slots": [{"type": "logical"}], "pg_witness_slots": {"disposable": ["old"]}})
    s.query(s.primary(), "SELECT pg_create_logical_replication_slot('on', 'pgoutput')")
    await_nagios(s, 1, "would lose these logical slots", 1800 + 180)
    assert "unguarded-logical-replication" not in page(s, "status.json")
    status = s.witness.host.shell("pg-witness status").stdout
    s.standby().host.shell(re.search(r"patronictl .*pg_witness_slots.*", status)[0])
    assert "  - old\n  - 'on'\n" in s.patronictl("show-config")
    await_nagios(s, 0, "PG-WITNESS OK", 60)


@scenario(**RECOMMENDED, ends_degraded=True)
def test_asynchronous_commits_are_reported_on_every_host(s):
    old, new = s.primary(), s.standby()
    s.query(old, "ALTER SYSTEM SET synchronous_commit = off")
    s.query(old, "SELECT pg_reload_conf()")
    await_alarm(s, "Fast failover and stall failover cannot act")
    status = s.witness.host.shell("pg-witness status").stdout
    new.host.shell(re.search(r"patronictl .*pg_witness.*", status)[0])
    await_end(s)

    def pages():
        return [" ".join(page(s, "status.txt", it).split()) for it in hosts(s)]

    await_that(
        lambda: all("(synchronous_commit)" in it and "in sync" not in it for it in pages()), 60, pages, every_s=1
    )
    with faults.PATRONI_STOPPED(s, old):
        assert await_history(s, s.witness, new)["loss"]["kind"] != "synchronous"


@scenario(**RECOMMENDED)
def test_scheduled_switchover_is_a_lapse_until_it_is_cancelled(s):
    await_reason(s, "armed")
    at = (datetime.now(UTC) + timedelta(days=3)).isoformat(timespec="minutes")
    s.patronictl(
        "switchover", "--force", "--leader", s.primary().name, "--candidate", s.standby().name, "--scheduled", at
    )
    await_reason(s, "switchover")
    await_alarm(s, "Fast failover and stall failover cannot act, because a switchover is scheduled for")
    status = s.witness.host.shell("pg-witness status").stdout
    s.standby().host.shell(re.search(r"patronictl .* flush .*", status)[0])
    await_end(s)
    await_reason(s, "armed")


@scenario(**RECOMMENDED, raft_leader="primary")
def test_distant_witness_raises_no_alarm(s):
    page_text = (ROOT / "src/manual/distant-witness.md").read_text()
    round_trip_ms = int(re.search(r"A round trip of at most (\d+) ms", page_text)[1])
    s.witness.machine.move_away(round_trip_ms, 0, s.folder / "link.log")
    # The witness must also open its connections at that speed.
    reboot(s.witness)
    await_nagios(s, 0, "PG-WITNESS OK", 120)
    await_reason(s, "armed")
    end = clock.now() + LAPSE_S + 30
    while clock.now() < end:
        s.endure(5)
        results = [it.host.shell("pg-witness status --nagios", check=False) for it in hosts(s)]
        assert all(it.returncode == 0 for it in results), results
    for member in hosts(s):
        status = member.host.shell("pg-witness status").stdout
        assert "Yes. Healthy" in status and "fast failover is armed" in status and "failover: Armed" in status, status
    assert not [line.text for member in hosts(s) for line in said(member.store.log, "^a protection has lapsed")]


def pause(s):
    s.patronictl("pause", "--wait")
    s.endure(LAPSE_S + 30)
    s.patronictl("resume", "--wait")


def reboot(member):
    member.stop()
    member.start()


#: A restart of pg-witness resets its timers, so those come last.
PLANNED_WORK = [
    lambda s: s.endure(LAPSE_S),
    lambda s: s.switch_over(s.primary(), s.standby()),
    lambda s: s.patronictl("restart", "--force", SCOPE, s.standby().name, limit_s=180),
    lambda s: s.patronictl("edit-config", "--force", "-p", "work_mem=8MB"),
    lambda s: s.patronictl("reinit", "--force", "--wait", SCOPE, s.standby().name, limit_s=300),
    pause,
    lambda s: s.addon(Production).begin_busy_checkpoint(s.primary(), seconds=30),
    lambda s: reboot(s.standby()),
    lambda s: reboot(s.witness),
    lambda s: reboot(s.primary()),
]


@scenario(**RECOMMENDED, production=True, tier="benchmark")
def test_load_and_planned_work_raise_no_alarm(s, soak_s):
    reasons = Counter()
    s.seen = {"operations": 0, "reasons": reasons}
    s.batches.start()
    for work in itertools.takewhile(lambda _: clock.now() < s.began + soak_s, itertools.cycle(PLANNED_WORK)):
        work(s)
        s.await_well(300)
        s.endure(60)
        s.seen["operations"] += 1
        reasons[state(s, s.other(s.await_well(300))).get("reason")] += 1
        assert not [line.text for member in hosts(s) for line in said(member.store.log, "^a protection has lapsed")]
    s.batches.stop()
    s.seen |= {"minutes": round((clock.now() - s.began) / 60), "batches": len(s.batches.acknowledged())}
    assert reasons["armed"] and not judgement.lost_writes(s)
