"""What befalls a witness in its life. Alone, it is noticed by nobody."""

import hashlib

from framework.patroni import faults
from framework.patroni.options import DEFAULT_TIMERS, EXISTING, TIMERS
from framework.patroni.scenario import ANY_TIMERS, RAFT, rotate, scenario
from framework.process import await_that


@scenario(**RAFT, raft_leader=rotate("primary", "witness"), fault=[faults.HOST_STOPPED, faults.HOST_KILLED, faults.POWER_CUT,
          faults.UNPLUGGED, faults.PACKETS_REJECTED, faults.HOST_FROZEN])
def test_witness_away(s, fault):
    primary = s.primary()
    with fault(s, s.witness):
        s.await_raft(*s.nodes)
        s.commit_something()
    s.await_following(s.witness)
    s.await_unnoticed(primary)


@scenario(**RAFT, raft_leader="witness", timers=rotate(TIMERS, DEFAULT_TIMERS, "20/6/7"))
def test_no_raft_leader_for_six_seconds(s):
    # So long PySyncObj's own elections can take. Patroni waits for its store for `retry_timeout`:
    # with five seconds the primary restarts in two of nine runs.
    primary, others = s.primary(), [s.witness, s.standby().patroni]
    for other in others:
        other.pause()
    s.endure(6)
    for other in others:
        other.resume()
    # By then what was lost meanwhile has been given up.
    s.endure(s.timing["loop_wait"] + s.timing["retry_timeout"])
    s.await_unnoticed(primary)


@scenario(**RAFT, raft_leader=rotate("primary", "witness"), timers=ANY_TIMERS)
def test_witness_restarted_during_failover(s):
    old = s.primary()
    old.crash()
    s.await_raft("witness", s.other(old).name)
    s.witness.restart()
    # S8: if it leads, its restart begins the keys' age anew.
    ttl, loop_wait = s.timing["ttl"], s.timing["loop_wait"]
    s.await_failover(old, limit_s=2 * ttl + 3 * loop_wait + 5)
    old.start()


def _voter_without_state(s):
    """A new card, until its word counts again."""
    s.witness.kill()
    s.witness.wipe()
    s.witness.start()
    s.await_following(s.witness)


@scenario(**RAFT, raft_leader=rotate("primary", "witness"), timers=ANY_TIMERS)
def test_witness_wiped_then_primary_lost(s):
    _voter_without_state(s)
    s.await_well()
    old = s.primary()
    old.crash()
    s.await_failover(old)
    old.start()


@scenario(**RAFT, raft_leader="primary", peer_fails="it votes at once without its state, and may forget what was committed")
def test_witness_wiped_while_the_standby_is_down(s):
    # S7, and the manual's steps, word by word.
    primary, standby = s.primary(), s.standby()
    heard = s.witness.log_end()
    standby.crash()
    s.witness.stop()
    s.witness.wipe()
    s.witness.start()
    # It cannot know whether the two that are gone had committed something together.
    await_that(lambda: s.primary() is None, 3 * s.timing["ttl"], "no majority without the witness's state")
    waits = r"no vote \(recovering\): .* run: \S+ adopt --accept-loss stereo --config \S+$"
    await_that(lambda: s.witness.said(waits, heard), 60, s.describe)
    assert not s.witness.said(r"^voted for |is a voter now|this witness leads", heard)

    s.witness.stop()
    told = s.witness.operator("adopt", "--accept-loss", "stereo")
    assert "adopted a log that ends with entry" in told
    s.witness.start()
    await_that(lambda: s.primary() is primary, 90, s.describe)
    s.application.await_writes(10)
    standby.start()
    s.await_well()


def _contents(folder):
    """File by file, what a folder holds."""
    return {str(file.relative_to(folder)): hashlib.sha256(file.read_bytes()).hexdigest()
            for file in sorted(folder.rglob("*")) if file.is_file()}


@scenario(**EXISTING, raft_leader="primary")
def test_witness_swapped_for_pythons_and_back(s):
    # Same file, same address, same folder, under writes; neither touches the other's.
    primary, witness = s.primary(), s.witness

    def replace_by(kind):
        witness.stop()
        left = _contents(witness.data)
        witness.kind = kind
        witness.start()
        s.await_following(witness)
        s.commit_something()
        return left

    ours = replace_by("python")
    pythons = replace_by("rust")
    assert {name: pythons[name] for name in ours} == ours, "Python changed what is ours"
    theirs = set(pythons) - set(ours)
    assert theirs, "Python has written nothing"
    # And it is whole: it leads, and hands back.
    s.give_raft_to("witness")
    s.give_raft_to(primary.name)
    now = _contents(witness.data)
    assert {name: now[name] for name in theirs} == {name: pythons[name] for name in theirs}
    s.await_unnoticed(primary)
