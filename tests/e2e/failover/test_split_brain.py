"""Two Raft groups after `recover`: an old site that returns, and recoveries that were mistakes."""

import re
from contextlib import contextmanager

from framework import clock
from framework.patroni import advice, judgement
from framework.patroni.cluster import await_that
from framework.patroni.host import DATABASE_DISK, SCOPE
from framework.patroni.options import LIGHT, RELEASES
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import rotate, scenario

PAGE, RETURNING = "recovery.md", "When an old member returns"


def _commit_on(s, node):
    advice.await_role(s, node, "primary")
    node.application.await_writes(3)


def _await_alone_in_failsafe(s, primary):
    """The old primary then outlasts the loss of its DCS."""
    await_that(
        lambda: (
            s.other(primary).name not in primary.host.shell("pg-witness dcs get failsafe", check=False).stdout
            and s.query(primary, "SHOW synchronous_standby_names") == ""
        ),
        60,
        s.describe,
        every_s=1,
    )


@contextmanager
def _two_sites(s, old_site):
    """Recovers the standby while it cannot reach the other hosts. At the end, both servers have committed."""
    old, new = s.primary(), s.standby()
    book = Runbook(s, PAGE, RETURNING, {"pg1": new, "pg2": old, "witness": s.witness})
    with new.machine.partitioned([old.machine, s.witness.machine], "drop"):
        if old_site == "boots":
            old.crash()
            s.witness.crash()
        advice.recover(book, new)
        if old_site == "boots":
            old.start()
            s.witness.start()
        for node in (new, old):
            _commit_on(s, node)
        _await_alone_in_failsafe(s, old)
        yield old, new, book


def _await_split_brain(*members):
    for member in members:
        await_that(
            lambda: advice.status(member)["condition"]["state"] == "split-brain",  # noqa: B023
            60,
            lambda: f"split brain on {member}: {advice.status(member)['failover']}",  # noqa: B023
            every_s=1,
        )


def _check_no_commit_is_gone(s, loser):
    """Each acknowledged write must be on the primary, or in the runbook's dump. Only later writes are judged again."""
    dump = loser.host.path(f"{DATABASE_DISK}/before-reset.sql").read_text()
    columns, rows = re.search(r"COPY public.writes \((.*?)\) FROM stdin;\n(.*?)\n\\\.", dump, re.DOTALL).groups()
    saved = [dict(zip(columns.split(", "), row.split("\t"))) for row in rows.splitlines()]
    missing = {(write.client, str(write.id)) for write in judgement.lost_writes(s)}
    assert missing, "the other primary has committed nothing"
    assert missing <= {(row["client"], row["id"]) for row in saved}
    for application in s.applications():
        application.drop_judged()


@scenario(**LIGHT, old_site="boots", production=True)
@scenario(**LIGHT, old_site="runs", patroni=rotate(*RELEASES))
def test_old_primary_stops_on_contact_and_keeps_its_commits(s, old_site):
    with _two_sites(s, old_site) as (old, new, book):
        timelines = {node.application.acknowledged()[-1].timeline for node in (old, new)}
        assert len(timelines) == (1 if old_site == "boots" else 2)
    contact = clock.now()
    advice.await_role(s, old, "standby")
    stopped_s = old.application.acknowledged()[-1].end - contact
    assert stopped_s < s.timing["ttl"]
    old.crash()
    old.start()
    advice.await_role(s, old, "standby")
    logged = len(old.log.read_text())
    await_that(lambda: len(re.findall("obtain lock|healthiest", old.log.read_text()[logged:])) >= 2, 60, s.describe)
    assert not s.query(old, "SHOW primary_conninfo") and "running pg_rewind" not in old.log.read_text()
    for member in (old, s.witness):
        advice.await_offer(member, "reset")
    book.run()
    book.report()
    s.seen["stopped_s"] = round(stopped_s, 1)
    _check_no_commit_is_gone(s, old)


@scenario(**LIGHT)
def test_primary_without_patroni_is_reported_on_every_host(s):
    with _two_sites(s, "runs") as (old, new, book):
        old.patroni.kill()
    _await_split_brain(new, old, s.witness)
    book.run()
    book.report()
    _check_no_commit_is_gone(s, old)


@scenario(**LIGHT, production=True)
def test_recovery_on_both_servers(s):
    primary, standby = s.primary(), s.standby()
    book = Runbook(s, PAGE, RETURNING)
    s.witness.crash()
    with standby.machine.partitioned([primary.machine], "drop"):
        primary.crash()
        primary.start()
        for node in (primary, standby):
            advice.recover(book, node)
        for node in (primary, standby):
            _commit_on(s, node)
    _await_split_brain(primary, standby)
    advice.await_offer(standby, "reset")
    assert not advice.offered(primary)
    book.run(through=1)
    book.skip(through=2)
    advice.reset(book, standby)
    s.witness.start()
    advice.reset(book, s.witness)
    book.run()
    book.report()
    assert s.primary() is primary
    _check_no_commit_is_gone(s, standby)


@scenario(**LIGHT, dynamic={"failsafe_mode": False}, production=True)
def test_mistaken_recovery_on_the_witness_leaves_writes_running(s):
    primary, witness, book = s.primary(), s.witness, Runbook(s, PAGE, RETURNING)
    with witness.machine.partitioned([node.machine for node in s.nodes.values()], "drop"):
        await_that(
            lambda: "never on the witness" in (advice.status(witness)["failover"]["remedy"] or ""),
            60,
            lambda: advice.status(witness)["failover"],
            every_s=1,
        )
        assert not advice.offered(witness)
        refused = witness.host.shell(f"pg-witness recover --accept-loss {SCOPE}", check=False)
        assert refused.returncode == 1 and "this host is the witness" in refused.stderr, refused
        advice.while_stopped(book, witness, f"pg-witness recover --accept-loss --primary {primary.name} {SCOPE}")
    for node in s.nodes.values():
        await_that(
            lambda: any(note["reason"] == "old-member" for note in advice.status(node)["notes"]),  # noqa: B023
            60,
            s.describe,
            every_s=1,
        )
    s.standby().store.restart()
    advice.await_offer(witness, "reset")
    s.commit_something()
    assert not any(advice.offered(node) for node in s.nodes.values())
    advice.reset(book, witness)
    book.skip()
    book.report()
    assert s.primary() is primary and not s.was_demoted()
