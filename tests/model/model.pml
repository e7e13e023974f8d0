/*
 * Two Patroni nodes in synchronous mode, their store, and a witness that releases the leader key early
 * or hands it over to the standby.
 * Property: the primary that holds the leader key has every acknowledged synchronous commit.
 *
 * README.md has the assumptions (A1 to A4), the preconditions (R1 to R6) and the results.
 * test_early_release.py selects a variant with the macros that are tested by #ifdef in these files.
 *
 * Each option of a `do` loop is one indivisible step, and no step has to be taken. A stall, a partition,
 * a power cut and a disk that hangs and returns are therefore covered by the runs in which a process takes
 * no step, or only some kinds of step, for a while.
 */

#include "state.pml"
#include "patroni.pml"
#ifdef RECOVERY
#include "recovery.pml"
#endif
#ifdef MARK
#include "mark.pml"
#endif

/* ---- PostgreSQL and its client ---- */

proctype postgres(bit me) UNTIL_RECOVERY {
end:
    do
    :: d_step { is_primary && committer == NOBODY && !is_acknowledged ->
        printf("a client commits on node %d\n", me);
        committer = me;
        node[me].has_commit = 1 }

    /* A late reload that ends the wait only delays an acknowledgement, so it needs no step. */
    :: d_step { is_waiting && !node[me].is_enforced ->
        printf("the checkpointer of node %d turns the wait on\n", me);
        node[me].is_enforced = 1 }

    :: d_step { committer == me && (!node[me].is_enforced || node[other].has_commit) ->
        printf("node %d acknowledges the commit\n", me);
        committer = NOBODY;
        is_acknowledged = 1 }

    :: d_step { !is_primary && node[other].has_commit && !node[me].has_commit ->
        printf("node %d receives the commit\n", me);
        node[me].has_commit = 1 }

    :: d_step { is_primary -> printf("node %d is demoted\n", me); demote(me) }
    od
}

/* ---- The store's own steps ---- */

#ifdef LONG_STALL
#define may_expire true
#elif defined(PROMPT_NODES)
#define may_expire (only_follows(1 - holder) && !node[1 - holder].primary && knows_holder(holder) && !node[holder].plan)
#else
#define may_expire (!acts_as_leader(holder))
#endif

proctype store() UNTIL_RECOVERY {
end:
    do
#ifndef RELEASE_ONLY
    :: d_step { holder != NOBODY && may_expire && !is_permanent ->
        printf("the leader key expires\n");
#ifdef PROMPT_NODES
        forget_late_writes(1 - holder);
#endif
        node[holder].late_sync = 0;
        node[holder].lease_is_blind = 0;
        delete_leader_key() }
#endif

#ifdef PHANTOM_WRITE
    :: d_step { raft_leader != 0 -> elect(0) }
    :: d_step { raft_leader != 1 -> elect(1) }
#endif

#ifdef ROLLBACK
    /* Committed entries are lost: after a vote given twice (H7), or with journals that were not synced. */
    :: d_step { rollback_stage == 0 ->
        printf("the store will return to this state\n");
        read_store(saved);
        rollback_stage = 1 }

    :: d_step { rollback_stage == 1 ->
        printf("the store loses its latest entries\n");
        rollback_stage = 2;
        delete_leader_key();
        if :: saved.leader_key != NOBODY -> write_leader_key(saved.leader_key) :: else fi;
        write_sync(saved.leader, saved.standby);
        read_store(node[0].cache);
        read_store(node[1].cache);
#ifdef POWER_CUT_OF_BOTH
        demote(0);
        demote(1)
#endif
        }
#endif
    :: false
    od
}

/* ---- The early release and the handover ---- */

#ifdef NO_SETTLING
#define r2_holds true
#else
#define r2_holds (only_follows(1 - holder) && knows_holder(holder) && agrees_on_sync(holder) && !node[holder].cycle_is_unsettled)
#endif
#define standby_has_caught_up (!is_acknowledged || node[1 - holder].has_commit >= node[holder].has_commit)
#ifdef NO_CONFIRMATION
#define r3_holds (node[holder].primary && standby_has_caught_up)
#elif defined(NO_CATCH_UP)
#define r3_holds (node[holder].primary && node[holder].is_enforced)
#else
#define r3_holds (node[holder].primary && node[holder].is_enforced && standby_has_caught_up)
#endif
#ifdef ONLY_AS_RAFT_LEADER
#define may_arm (raft_leader == WITNESS)
#else
#define may_arm true
#endif

proctype witness() UNTIL_RECOVERY {
end:
    do
    :: d_step { !is_settled && holder == sync_leader && sync_standby && r2_holds && r3_holds && may_arm ->
        printf("the witness is armed\n");
        is_settled = 1;
#ifndef NO_SETTLING
        forget_late_writes(1 - holder);
#endif
#if !defined(NO_SETTLING) && !defined(SETTLING_IGNORES_LEASE)
        /* A lease that has lived for a ttl since the put has been renewed, with the key. */
        node[holder].lease_is_blind = 0
#endif
        }

    /* No evidence of a failure is required, so the result does not depend on the failure detector. */
    :: d_step { is_settled ->
        printf("the witness reads both keys\n");
#ifdef UNCONDITIONAL_REWRITE
        rewritten_leader = sync_leader;
#endif
#ifdef NO_REWRITE
        delete_pending = 1
#else
        rewrite_pending = 1;
        index_is_current = 1
#endif
        }

#ifdef UNCONFIRMED_REWRITE
    :: d_step { rewrite_pending && index_is_current ->
        printf("the Raft leader changes, and the witness continues without the outcome of its rewrite\n");
        delete_pending = 1 }
#endif

#ifdef PLACEHOLDER
    :: d_step { is_settled ->
        printf("the witness writes a placeholder into the leader key, and is interrupted\n");
        has_placeholder = 1;
        delete_leader_key() }
#endif

    :: d_step { rewrite_pending ->
        printf("the witness rewrites sync\n");
#ifdef INDEX_READ_AFTER_REWRITE
        rewrite_succeeded = 1;
#endif
        delete_pending = delete_pending || index_is_current;
#ifdef UNCONDITIONAL_REWRITE
        write_sync(rewritten_leader, 1);
#else
        write_sync(sync_leader, sync_standby);
#endif
        rewrite_pending = 0;
        index_is_current = 0 }

#ifdef INDEX_READ_AFTER_REWRITE
    :: d_step { rewrite_succeeded && is_settled ->
        printf("the witness reads the leader key's index\n");
        rewrite_succeeded = 0;
        delete_pending = 1 }
#endif

#if defined(HANDOVER) || defined(HANDOVER_ONLY)
    :: d_step { delete_pending ->
        printf("the witness hands the leader key over\n");
#ifdef REACH_FAILOVER
        was_released = 1;
#endif
        hand_over_leader_key() }
#endif

#ifdef HANDOVER
    /* R8. The Raft leader checks the condition, so the read and the write are one step. */
    :: d_step { was_settled ->
        printf("the witness gives the free leader key to the standby\n");
        write_leader_key((1 - sync_leader)) }
#endif

#ifndef HANDOVER_ONLY
    :: d_step { delete_pending ->
        printf("the witness deletes the leader key\n");
#ifdef REACH_FAILOVER
        was_released = 1;
#endif
        delete_leader_key() }
#endif
    od
}

init {
    d_step {
        node[0].primary = 1;
        node[0].waits = 1;
        node[0].is_enforced = 1;
        read_store(node[0].cache);
        read_store(node[1].cache)
    }
    atomic {
        run patroni(0); run patroni(1); run postgres(0); run postgres(1); run store();
#ifndef NO_RELEASE
        run witness();
#endif
#ifdef MARK
        run mark();
#endif
#ifdef RECOVERY
        run recovery()
#endif
    }
end:
#ifdef REACH_FAILOVER
    /* Shows that the preconditions leave a failover possible, beside an old primary that still runs. */
    atomic { was_released && holder == 1 && node[0].primary && node[1].primary && is_acknowledged -> assert(false) }
#elif defined(REVERT_RAM)
    /* The resumed primary lacks the commit at once, but acknowledges nothing while it waits for its standby. */
    atomic { is_acknowledged && holder != NOBODY && node[holder].primary && !node[holder].has_commit && !node[holder].is_enforced ->
        printf("LOST: node %d commits alone, and lacks the commit\n", holder);
        assert(false) }
#else
    atomic { is_acknowledged && holder != NOBODY && node[holder].primary && !node[holder].has_commit ->
        printf("LOST: node %d is the primary, has the leader key, and lacks the commit\n", holder);
        assert(false) }
#endif
}
