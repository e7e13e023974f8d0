"""The write check without stall failover: the witness reports each fault of the primary, and the remedy works."""

import re
import signal

import pytest
from framework import clock
from framework.patroni import faults, stalls
from framework.patroni.cluster import await_that
from framework.patroni.early_release import Syslog, await_history
from framework.patroni.options import STALLS
from framework.patroni.parts import signal_all
from framework.patroni.scenario import scenario
from framework.patroni.trouble import cluster, page

REPORT_LIMIT_S = 15


class Checked(Syslog):
    """Only the data nodes have the password of the check."""

    def install(self):
        super().install()
        # The end of an outage is reported after this time, which does not delay its beginning.
        self.cluster.edit(self.cluster.witness, lambda config: config["notify"].update(after=10))

    def customize(self, patroni, node):
        del patroni["bootstrap"]["dcs"]["pg_witness"]


CHECKED = {**STALLS, "addons": (Checked,)}


def _results(s):
    scopes = cluster(s).get("postgresql") or [{"members": []}]
    return {(it["write-check"] or {}).get("state") for it in scopes[0]["members"]}


def _await_commits(s):
    """Returns the primary, once the witness has no outage to report and a failover would work."""

    def is_well():
        told, sent = cluster(s), s.addon(Syslog).notifications()
        return (
            _results(s) == {"commits", "standby"}
            and told["writes"]["answer"] == told["failover"]["answer"] == "yes"
            and sent.rfind("accepts writes again") >= sent.rfind("accepts no writes")
        )

    await_that(is_well, 150, lambda: page(s, "status.txt"), every_s=1)
    return s.await_well()


def _expect_report(s, speed_limit, primary, reason, state, remedy):
    """The fault is the last step. `reason` and `state` are patterns."""
    began, earlier = s.steps[-1][0], len(s.addon(Syslog).notifications())
    await_that(lambda: remedy in s.addon(Syslog).notifications()[earlier:], 60, lambda: page(s, "status.txt"))
    speed_limit(reason, round(clock.now() - began, 1), REPORT_LIMIT_S)
    writes, metrics = cluster(s)["writes"], page(s, "metrics")
    assert writes["answer"] == "no" and re.fullmatch(reason, writes["reason"]), writes
    assert remedy in " ".join(page(s, "status.txt").split()), page(s, "status.txt")
    assert page(s, "status.txt?format=nagios").startswith("PG-WITNESS CRITICAL"), page(s, "status.txt?format=nagios")
    assert re.search(r"^pg_witness_patroni_accepts_writes\S* 0$", metrics, re.MULTILINE)
    assert re.search(
        rf'^pg_witness_postgresql_write_check\S*server="{primary}",state="({state})"\S* 1$', metrics, re.MULTILINE
    )


def _sessions(s, node):
    return int(s.query(node, "SELECT count(*) FROM pg_stat_activity WHERE usename = 'write_check'"))


@pytest.mark.timed
@scenario(**CHECKED)
def test_write_check_reports_a_hung_disk(s, speed_limit):
    old = _await_commits(s)
    with faults.DISK_HANGS(s, old):
        _expect_report(s, speed_limit, old, "disk-stalled", "disk-stalled", f"power off {old}")
        s.endure(30)
        # Each data node has three sessions of the check and one for the slot, and may be probing. One more commits the marks.
        assert _sessions(s, old) <= 11
        assert s.primary() is old and not stalls.attempts(s, s.began)
        stalls.power_off(s, old)
        s.await_promotion(s.other(old))
    old.crash()
    old.start()
    assert _await_commits(s) is s.other(old)


@pytest.mark.timed
@scenario(**CHECKED)
def test_write_check_reports_other_faults(s, speed_limit):
    primary = _await_commits(s)
    with faults.CONNECTIONS_EXHAUSTED(s, primary):
        await_that(lambda: "connections-exhausted" in _results(s), 30, lambda: page(s, "status.txt"))
        assert cluster(s)["writes"]["answer"] == "yes"
        # The check loses its sessions, and the applications take their slots.
        s.query(primary, "ALTER ROLE write_check NOLOGIN")
        s.query(primary, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'write_check'")
        with faults.CONNECTIONS_EXHAUSTED(s, primary):
            s.query(primary, "ALTER ROLE write_check LOGIN")
            _expect_report(s, speed_limit, primary, "primary-full", "connections-exhausted", "pg_terminate_backend")
        s.query(
            primary,
            f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{s.role}' AND state = 'idle'",
        )
        assert _await_commits(s) is primary
    with faults.POSTMASTER_FROZEN(s, primary):
        _expect_report(s, speed_limit, primary, "primary-refuses", "unresponsive", "SIGCONT")
    assert _await_commits(s) is primary
    with faults.DISK_FULL(s, primary):
        _expect_report(s, speed_limit, primary, "disk-full", "disk-full", "Switch over to")
    primary = _await_commits(s)
    # A running Patroni releases the leader key before there is an outage to report; see the next test.
    with faults.PATRONI_FROZEN(s, primary), faults.DISK_READ_ONLY(s, primary):
        # An application's commit crashes the server, unless the check writes first.
        _expect_report(
            s, speed_limit, primary, "primary-not-running|disk-error", "crashed|disk-error", f"power off {primary}"
        )
    _await_commits(s)


@scenario(**{**CHECKED, "fast_failover": True, "disks": "shared"}, raft_leader=["primary", "standby"])
def test_patroni_releases_the_key_of_a_read_only_disk(s):
    old, new = _await_commits(s), s.standby()
    with faults.DISK_READ_ONLY(s, old):
        assert await_history(s, s.witness, new)["cause"] == "released"
        assert "no vote (disk-unusable)" in old.store.log.read_text()


def _wal(s, primary, seconds):
    """Returns the bytes of WAL and the number of segment switches in this time."""

    def position():
        return int(s.query(primary, "SELECT pg_current_wal_insert_lsn() - '0/0'"))

    before = position()
    s.endure(seconds)
    after = position()
    return after - before, (after >> 24) - (before >> 24)


@scenario(**CHECKED)
def test_write_check_cost(s):
    primary = _await_commits(s)
    # Autovacuum would add the WAL of the applications' last rows.
    s.configure({"postgresql": {"parameters": {"autovacuum": "off"}}})
    with stalls.idle(s):
        s.endure(20)
        s.seen = {"bytes_per_minute": _wal(s, primary, 60)[0]}
        s.configure({"postgresql": {"parameters": {"archive_timeout": "10s"}}})
        s.endure(12)
        s.seen["segments_per_minute"] = _wal(s, primary, 60)[1]
        for node in s.nodes.values():
            s.edit(node, lambda config: config["probe"].update(write_check=False))
            signal_all([node.store.process.pid], signal.SIGHUP)
        s.endure(30)
        s.seen["without_check"] = _wal(s, primary, 60)
    assert s.seen["bytes_per_minute"] < 10_000 and s.seen["without_check"][1] == 0, s.seen


class LateRole(Checked):
    """PostgreSQL accepts connections for longer than the probe's interval before the role exists."""

    def customize(self, patroni, node):
        super().customize(patroni, node)
        bootstrap = patroni["bootstrap"]
        bootstrap["post_bootstrap"] = f"""sh -c 'sleep 12; exec "$@"' - {bootstrap["post_bootstrap"]}"""


@scenario(**{**CHECKED, "addons": (LateRole,)})
def test_logins_wait_for_the_end_of_the_bootstrap(s):
    _await_commits(s)
    assert [message for node in s.nodes.values() for message in node.rejected_logins()] == []
