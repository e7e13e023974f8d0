"""S32 (the resting witness): crashes, a failing card, and the previous release."""

import re
from contextlib import nullcontext

from framework import clock, paths
from framework.patroni import advice, judgement
from framework.patroni.cluster import await_that
from framework.patroni.disk import Disk
from framework.patroni.host import SCOPE, STORE_DIR
from framework.patroni.options import LIGHT, Addon
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import scenario
from framework.patroni.trouble import page
from framework.slow_disk import slow_syncs

from .test_mark import accept_loss, lose_both_servers, restore_redundancy
from .test_rolling_upgrade import PreviousRelease, install

#: The manual's time for the report of a card, and for the return of an intact server.
LIMIT_S = 10


class Card(Addon):
    def prepare_host(self, member):
        if member.name == "witness":
            self.disk = Disk(member.host, also=(STORE_DIR,))


def await_rest(s):
    """Waits until the witness has received several batches without writing its log."""
    first_index = {}

    def rests():
        raft = advice.status(s.witness)["raft"]
        log = tuple((s.witness.data / SCOPE / name).read_bytes() for name in ("log-a", "log-b"))
        return raft["last-index"] > first_index.setdefault(log, raft["last-index"]) + 10

    await_that(rests, 120, s.describe, every_s=1)


def revert_whole_server(s, node, meanwhile):
    """Both servers lose their power, and `node` gets its earlier database and Raft state."""
    node.store.pause()
    node.host.shell(f"cp -a {STORE_DIR} {STORE_DIR}.snapshot")
    node.store.resume()
    lose_both_servers(s, node, meanwhile=meanwhile)
    node.host.shell(f"find {STORE_DIR} -mindepth 1 -delete && cp -a {STORE_DIR}.snapshot/. {STORE_DIR}")


def crash_all_and_revert(s, node):
    s.await_raft(*s.nodes, limit_s=120)
    revert_whole_server(s, node, lambda: (await_rest(s), s.witness.crash()))
    s.witness.start()
    node.start()
    advice.await_offer(node, "recover")
    await_that(lambda: advice.status(s.witness)["raft"]["reason"] == "behind", 30, lambda: page(s, "status.txt"))
    assert "pg-witness recover" in page(s, "status.txt") and s.primary() is None


@scenario(**LIGHT, reverted=["primary", "standby"])
def test_crashed_witness_elects_no_reverted_server(s, reverted):
    old = s.in_role(reverted)
    intact = s.other(old)
    crash_all_and_revert(s, old)
    intact.start()
    advice.await_role(s, intact, "primary")
    restore_redundancy(s)


@scenario(**LIGHT, ends_degraded=True)
def test_reverted_server_beside_a_lost_one_is_recovered(s):
    old, book = s.primary(), Runbook(s, "recovery.md", "Loss of quorum")
    book.skip()
    crash_all_and_revert(s, old)
    advice.recover(book, old)
    advice.reset(book, s.witness)
    advice.await_role(s, old, "primary")
    assert judgement.lost_writes(s)
    accept_loss(s)


@scenario(**LIGHT, reverted=["primary", "standby"])
def test_intact_server_rejoins_a_group_that_lacks_its_last_entries(s, reverted):
    old = s.in_role(reverted)
    intact = s.other(old)
    s.await_raft(*s.nodes, limit_s=120)
    # The leader must give up its connection, or the witness would still receive the last entries.
    revert_whole_server(s, old, lambda: (s.witness.machine.unplug(), s.endure(4 + 2 * s.timing["loop_wait"])))
    s.witness.machine.plug()
    old.start()
    s.await_raft(old.name, "witness")
    intact.start()
    began = clock.now()

    def serves():
        assert not re.search(r"\breset\b", (intact.get("status.txt") or "") + page(s, "status.txt"))
        is_archived = list(intact.host.path(f"{STORE_DIR}/{SCOPE}").glob("stale-*/log-a"))
        keys = s.witness.host.shell("pg-witness dcs list", check=False).stdout
        return is_archived and f"members/{intact}" in keys and intact.votes()

    await_that(serves, LIMIT_S, s.describe)
    s.seen["seconds"] = round(clock.now() - began, 1)
    advice.await_role(s, intact, "primary")
    restore_redundancy(s)


@scenario(**LIGHT, end=["stop", "kill"])
def test_previous_release_votes_only_after_a_clean_stop(s, end):
    def reason():
        return advice.status(s.witness).get("raft", {"reason": "not-started"})["reason"]

    await_rest(s)
    s.witness.machine.unplug()
    for binary in (PreviousRelease(s).binary, paths.pg_witness()):
        getattr(s.witness, end)()
        install(s.witness, binary)
        s.witness.program.start()
        await_that(lambda: reason() != "not-started", 30, s.describe)
        assert reason() == {"stop": None, "kill": "recovering"}[end]
    s.witness.machine.plug()
    await_that(s.witness.votes, 60, s.describe)
    await_rest(s)


@scenario(**LIGHT, addons=(Card,), fault=["hangs", "fails", "is slow"], ends_degraded=True)
def test_card_of_a_resting_witness_is_reported(s, fault):
    def is_reported():
        told = advice.status(s.witness)
        return {"slow-disk", "disk-unusable"} & {it["reason"] for it in (told["raft"], *told["notes"])}

    disk = s.addon(Card).disk
    await_rest(s)
    with {
        "hangs": disk.hung,
        "fails": lambda: nullcontext(disk.fail()),
        "is slow": lambda: slow_syncs(s.witness.program.process, 3),
    }[fault]():
        began = clock.now()
        await_that(is_reported, LIMIT_S, lambda: page(s, "status.txt"))
        s.seen["seconds"] = round(clock.now() - began, 1)
        if fault != "is slow":
            for host in s.members.values():
                await_that(lambda it=host: advice.status(it)["failover"]["answer"] == "no", 60, s.describe)
            s.seen["No"] = round(clock.now() - began, 1)
    assert not s.was_demoted() and not judgement.lost_writes(s)
