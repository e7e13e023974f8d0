"""After a forced failover, the server with the only copy of commits keeps them until the operator discards them."""

import pytest
from framework.patroni import advice, faults, judgement
from framework.patroni.cluster import await_that
from framework.patroni.host import DATA_DIR, SCOPE
from framework.patroni.options import LIGHT, NEWEST, RELEASES
from framework.patroni.runbook import CommandFailed, Runbook
from framework.patroni.scenario import rotate, scenario

from .test_mark import RECOMMENDED, WINDOW_S, accept_loss, await_refusal, lose_both_servers, run_forced_failover

ONLY_COPY = "the-only-copy-of-this-row"


def commit_only_copy(s, primary):
    s.query(primary, f"CREATE TABLE precious AS SELECT '{ONLY_COPY}' AS line")
    s.endure(WINDOW_S)


def force(s, node):
    """Patroni refuses the command until the node has reported, and can return before the promotion."""
    advice.await_role(s, node, "standby")

    def is_promoted():
        node.host.shell(f"patronictl failover --force --candidate {node}", check=False)
        return s.primary() is node

    await_that(is_promoted, 90, s.describe, every_s=2)


def force_outdated_standby(s):
    primary, standby = s.primary(), s.standby()
    standby.crash()
    await_that(lambda: s.view(primary).get(standby.name) != "sync_standby", 60, s.describe)
    commit_only_copy(s, primary)
    primary.crash()
    standby.start()
    force(s, standby)
    return primary


def force_reverted_primary(s):
    primary, standby = s.primary(), s.standby()
    lose_both_servers(s, primary, meanwhile=lambda: commit_only_copy(s, primary))
    primary.start()
    assert run_forced_failover(s, await_refusal(s, primary)) is primary
    return standby


def await_hold(s, held):
    """Returns the command that discards the commits, once each host's verdict has it."""

    def command():
        held.supervise()
        verdicts = [advice.status(it).get("failover", {}) for it in s.members.values()]
        is_named = all(f"{held} is held" in it.get("sentence", "") for it in verdicts)
        return is_named and "help a-held-server" in verdicts[0]["remedy"] and verdicts[0]["action"]["command"]

    return await_that(command, 90, lambda: s.witness.host.shell("pg-witness status", check=False).stdout, every_s=1)


def discard(s, held):
    """Runs and returns the printed command, once the Patroni that has just been started runs its cycle."""
    started, primary = len(held.log.read_text()), s.other(held)
    await_that(lambda: "Lock owner" in held.log.read_text()[started:] and held.name in s.view(primary), 60, s.describe)
    command = await_hold(s, held)
    primary.host.shell(command)
    assert s.await_well() is primary
    await_that(lambda: "hold-" not in primary.host.shell("pg-witness dcs list").stdout, 60, "the end of the hold")
    return command


@scenario(**RECOMMENDED, forced=["outdated standby", "reverted primary"])
@scenario(**LIGHT, forced="outdated standby", patroni=rotate(*RELEASES[1:-1], NEWEST))
def test_only_copy_is_kept_until_the_operator_discards_it(s, forced):
    s.apply({"postgresql": {"remove_data_directory_on_rewind_failure": True}})
    held = force_outdated_standby(s) if forced == "outdated standby" else force_reverted_primary(s)
    new = s.other(held)
    s.application.await_writes(5)
    accept_loss(s)
    held.start()
    s.endure(2 * WINDOW_S)
    with faults.DCS_KILLED(s, held):
        s.endure(WINDOW_S)
    assert "pg_rewind exit code" not in held.log.read_text() and s.roles()[held.name] == "down"
    await_hold(s, held)
    assert "server-held" in [it["reason"] for it in advice.status(s.witness)["notes"]]

    with pytest.raises(CommandFailed, match="check-hold"):
        Runbook(s, "recovery.md", "A held server", {"HELD": new}).run()
    Runbook(s, "recovery.md", "A held server", {"HELD": held}).run()
    held.host.shell(f"grep -q {ONLY_COPY} ~postgres/held.sql")

    assert ("reinit" in discard(s, held)) == (forced == "reverted primary")
    s.patronictl("restart", "--force", SCOPE, held.name)


@scenario(**LIGHT)
def test_operator_can_return_to_the_held_server(s):
    held = force_outdated_standby(s)
    forced = s.other(held)
    s.application.await_writes(5)
    held.start()
    await_hold(s, held)
    s.endure(WINDOW_S)
    forced.patroni.stop()
    held.host.shell(f"pg-witness dcs delete hold-{held}")
    held.patroni.stop()
    held.patroni.start()
    force(s, held)
    assert s.query(held, "TABLE precious") == ONLY_COPY
    s.application.await_writes(5)
    accept_loss(s)
    forced.patroni.start()
    discard(s, forced)


@scenario(**LIGHT)
def test_forced_failover_without_a_loss_holds_no_server(s):
    primary, standby = s.primary(), s.standby()
    s.endure(WINDOW_S)
    primary.crash()
    standby.host.shell(f"patronictl failover --force --candidate {standby}", check=False)
    advice.await_role(s, standby, "primary")
    primary.start()
    assert s.await_well() is standby and "is held" not in standby.store.log.read_text()


@scenario(**LIGHT)
def test_new_copy_succeeds_with_every_slot_taken(s):
    primary, standby = s.primary(), s.standby()
    free = "SELECT current_setting('max_replication_slots')::int - count(*) FROM pg_replication_slots"
    slots = {f"feed_{it}": {"type": "physical"} for it in range(int(s.query(primary, free)))}
    s.configure({"slots": slots})
    await_that(lambda: s.query(primary, free) == "0", 30, "the slots")
    standby.host.shell(f"touch {DATA_DIR}/former")
    s.patronictl("reinit", "--force", SCOPE, standby.name)
    await_that(lambda: not standby.host.path(f"{DATA_DIR}/former").exists(), 60, s.describe)
    advice.await_role(s, standby, "standby", limit_s=60)
    judgement.streaming(s)
    # Ten consumers leave room for a standby, and for the slot and the two senders of a new copy.
    assert len(slots) >= 11 and int(s.query(primary, "SHOW max_wal_senders")) >= 13
