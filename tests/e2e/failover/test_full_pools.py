"""The applications' pools take every ordinary connection slot of the primary, and keep committing."""

import re
import threading
from contextlib import suppress

import psycopg
from framework.patroni import early_release, layouts, stalls
from framework.patroni.administration import PAGE, README, Clients, await_redundancy, await_status, cut_power, status
from framework.patroni.cluster import await_that
from framework.patroni.options import Addon
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import scenario
from framework.patroni.trouble import page

from e2e.probe.postgres import majors

ADVICE = "a former primary cannot be rewound"


class Postgres18(Addon):
    def adjust_command(self, command):
        command[command.index("--postgresql") + 1] = "18"

    def customize(self, patroni, node):
        patroni["postgresql"]["bin_dir"] = str(majors()[18])


class Pools:
    """Takes each slot that becomes free on whichever server is the primary, unless a writer needs one."""

    def __init__(self, s):
        self._is_over, self._sessions = threading.Event(), []
        self._thread = threading.Thread(target=s.outside.do, args=[lambda: self._fill(s)], daemon=True)
        self._thread.start()
        s.held.append(self)

    def _fill(self, s):
        while not self._is_over.wait(0.5):
            servers = {it.acknowledged()[-1].server for it in (s.application, s.proxied)}
            with suppress(psycopg.OperationalError):
                while len(servers) == 1:
                    self._sessions.append(psycopg.connect(s.conninfo(list(servers))))

    def close(self):
        self._is_over.set()
        self._thread.join()
        for session in self._sessions:
            session.close()


def fill_and_cut_power(s):
    """Returns the pools, which are full on the new primary when the old one returns."""
    early_release.await_reason(s, "armed")
    pools, new = Pools(s), s.standby()
    warning = r"Running with a problem.*Writes: Yes, on \w+\. The write check commits, but new sessions are refused"
    await_status(s, f"{warning}.*pg_terminate_backend", limit_s=60)
    assert page(s, "status.txt?format=nagios").startswith("PG-WITNESS WARNING")
    assert re.search(r"(?m)^pg_witness_postgresql_connections_exhausted\S* 1$", page(s, "metrics"))
    s.endure(30)
    early_release.await_reason(s, "armed")
    stalls.await_reason(s, "armed")
    old = cut_power(s, before_return=lambda: await_status_of(s.witness, f"All connections of PostgreSQL on {new}"))
    assert early_release.releases(s, s.began) and old is not new
    return pools


def await_status_of(member, text):
    await_that(lambda: text in status(member), 60, lambda: status(member), every_s=1)


def assert_rejoins_beside(s, pools):
    await_status(s, r"Yes\. Running with a problem.*\(in sync\)")
    pools.close()
    await_redundancy(s)


@scenario(**{**README, "addons": (Clients, Postgres18)})
def test_new_cluster_fails_over_and_rewinds(s):
    assert ADVICE not in status(s.witness, "-v")
    assert_rejoins_beside(s, fill_and_cut_power(s))


@scenario(**README, formed=False)
def test_older_cluster_follows_the_advice(s):
    layouts.start_generated(s, majors()[18])
    await_status(s, f"{ADVICE}.*help reserving-connections", options="-v")
    Runbook(s, PAGE, "Reserving connections").run()
    await_status(s, ADVICE, is_present=False, options="-v")
    assert_rejoins_beside(s, fill_and_cut_power(s))


@scenario(**README)
def test_without_reserved_slots_the_rewind_waits_for_a_free_one(s):
    fill_and_cut_power(s).close()
    await_redundancy(s)
