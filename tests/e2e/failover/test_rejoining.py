"""A server that cannot rejoin or be promoted without an operator. The status names the cause and the one command."""

from framework.patroni import advice, faults
from framework.patroni.cluster import await_that
from framework.patroni.host import DATA_DIR, PATRONI_CONFIG, SCOPE
from framework.patroni.options import LIGHT
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import scenario
from framework.patroni.trial import await_yes
from framework.patroni.trouble import await_answer, page, paste

RECOMMENDED = {**LIGHT, "fast_failover": True, "stall_failover": True}


def await_cause(s, words):
    def pages():
        return [" ".join(page(s, "status.txt", it).split()) for it in s.members.values() if it.running]

    await_that(lambda: all(words in it for it in pages()), 120, pages, every_s=1)


@scenario(**RECOMMENDED)
def test_failed_rewind(s):
    old = s.primary()
    old.host.shell(f"install -d -m 700 {DATA_DIR}/of-root")
    with faults.UNPLUGGED(s, old):
        s.await_failover(old)
    await_cause(s, "has not streamed for")
    assert "Failed to rewind" in old.log.read_text()
    paste(s, "patronictl reinit")
    s.await_well()
    await_yes(s)


@scenario(**RECOMMENDED)
def test_rewinds_are_left_off(s):
    old = s.primary()
    s.apply({"postgresql": {"use_pg_rewind": False}})
    with faults.UNPLUGGED(s, old):
        s.await_failover(old)
    await_cause(s, "has not streamed for")
    assert "forked off" in old.log.read_text()
    paste(s, "patronictl reinit")
    s.await_well()
    await_yes(s)


@scenario(**RECOMMENDED, ends_degraded=True, tag=["nofailover", "failover_priority"])
def test_recovery_on_a_server_that_a_tag_excludes(s, tag):
    primary, standby, book = s.primary(), s.standby(), Runbook(s, "recovery.md", "Loss of quorum")
    standby.edit(tags={tag: True if tag == "nofailover" else 0})
    book.execute(standby, ["systemctl reload patroni"])
    await_cause(s, "by the tag nofailover")
    # The command changes nothing on the wrong host.
    before = primary.config.read_text()
    primary.host.shell(advice.offered(primary)["command"])
    assert primary.config.read_text() == before
    primary.crash()
    s.witness.crash()
    assert "while it has the tag nofailover" in advice.recover(book, standby)
    await_cause(s, f"{standby} is excluded from promotion by the tag nofailover")
    standby.host.shell(advice.offered(standby)["command"])
    advice.await_role(s, standby, "primary")
    s.application.await_writes(3)


@scenario(**LIGHT)
def test_no_forced_failover_is_offered_while_failsafe_mode_keeps_the_primary(s):
    primary, standby = s.primary(), s.standby()
    standby.edit(tags={"nosync": True})
    s.patronictl("reload", "--force", SCOPE, standby.name)
    await_cause(s, "nosync")
    s.cut(primary, s.witness)
    with faults.DCS_STOPPED(s, primary):
        await_answer(s, "unknown/failsafe-primary", "still follows a primary")
        s.application.await_writes(3)
    s.heal()
    standby.edit(tags={})
    standby.host.shell(f"patronictl -c {PATRONI_CONFIG} reload --force {SCOPE} {standby}")
    s.await_unchanged(primary)
