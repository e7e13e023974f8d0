/* The main loop of Patroni 4.0.6 to 4.1.6 on one node. Included by model.pml. */

inline set_sync(to, new_leader, new_standby, current) {
    to.leader = new_leader;
    to.standby = new_standby;
    to.is_current = current
}

inline read_store(to) {
    to.leader_key = holder;
    set_sync(to, sync_leader, sync_standby, 1)
}

inline load_view() {
    set_sync(node[me].view, node[me].cache.leader, node[me].cache.standby, node[me].cache.is_current)
}

inline end_cycle(n) {
    node[n].plan = 0;
    node[n].cycle_is_unsettled = 0;
    node[n].race_is_current = 0;
    set_sync(node[n].view, 0, 0, 0)
}

inline next_step() {
    node[me].plan = node[me].plan >> 4;
    if :: node[me].plan == 0 -> end_cycle(me) :: else fi
}

inline stop_waiting(n) {
    node[n].waits = 0;
    node[n].is_enforced = 0;
    node[n].is_ready = 0
}

/* A demotion, or a crash after which PostgreSQL starts as a standby. A waiting client gets an error. */
inline demote(n) {
    node[n].primary = 0;
    stop_waiting(n);
    end_cycle(n);
    if
    :: committer == n -> committer = NOBODY; node[0].has_commit = 0; node[1].has_commit = 0
    :: else
    fi
}

/* The fields of `Situation` in plans.py; `is_active` and `is_confirmed` are variables. */
#define is_primary node[me].primary
#define sync_is_mine (node[me].view.leader == me)
#define sync_has_standby node[me].view.standby
#define is_waiting node[me].waits

/* SyncHandler._process_replica_readiness(). It trusts the `sync` key, except in quorum mode. */
#define has_caught_up (!is_acknowledged || !node[me].has_commit || node[other].has_commit)
#ifdef QUORUM
#define can_confirm (is_waiting && (node[me].is_ready || has_caught_up))
#else
#define can_confirm (is_waiting && (node[me].is_ready || has_caught_up || sync_is_mine && sync_has_standby))
#endif

inline choose_plan() {
    if
    :: skip
    :: is_primary -> is_active = 1
    :: is_primary && can_confirm -> is_active = 1; is_confirmed = 1; node[me].is_ready = 1
    fi;
    if
#include "plans.h"
    fi;
    is_active = 0;
    is_confirmed = 0;
    /* Only the version is needed from here on. NEXT_ROUND occurs only with this value. */
    set_sync(node[me].view, me, 0, node[me].view.is_current);
    if :: node[me].plan == 0 -> end_cycle(me) :: else fi
}

/*
 * Ha.is_healthiest_node(). A running primary skips the check of `sync`. In quorum mode a node that `sync`
 * does not name needs the vote of a standby that is not ahead of it.
 */
#define is_named (node[me].cache.leader == me || node[me].cache.standby)
#ifdef QUORUM
#define may_race (is_primary || is_named || !node[other].primary && node[me].has_commit >= node[other].has_commit)
#else
#define may_race (is_primary || is_named)
#endif

/*
 * The guard: the store's rules for creating the leader key, in src/interventions/old_primary. They admit a standby
 * that `sync` omits if it has written its member key since. By A2, its race is then current.
 */
#ifdef STALE_RACE
#define has_current_reason (!is_primary)
#else
#define has_current_reason (!is_primary && node[me].race_is_current)
#endif
#if defined(NO_GUARD) || defined(RAFT)
#define may_acquire true
#define may_recreate true
#else
#ifdef ONLY_UPDATES_GUARDED
#define may_acquire true
#else
#define may_acquire (sync_leader == me || sync_standby || has_current_reason)
#endif
#define may_recreate (last_holder == me && may_acquire)
#endif

/* The mark: the store's rule for the three requests of src/interventions/commit_mark. */
#ifdef UNTESTED_TAKE
#define may_take true
#else
#define may_take shows_mark(me)
#endif
#if defined(UNTESTED_REBIND) || !defined(MARK)
#define may_keep(n) true
#else
#define may_keep(n) (!is_unbound[n] || shows_mark(n))
#endif
#ifdef UNTESTED_ALONE
#define may_drop(n) true
#else
#define may_drop(n) shows_mark(n)
#endif
#define is_refused(n) (holder == n && ((node[n].plan & 15) == RENEW && !may_keep(n) || (node[n].plan & 15) == DROP && !may_drop(n)))

inline refuse(n) {
    printf("node %d lacks the mark, and its leader key is deleted\n", n);
    delete_leader_key();
    end_cycle(n)
}

#define claims_key (is_free && (step == RENEW && may_recreate || step == ACQUIRE && may_acquire))
#define creates_key (claims_key && may_take)
#define writes_key (step == RENEW && holder == me && may_keep(me) || creates_key)

/* The sync check: the store's rule for naming a first standby, in src/interventions/sync_check. */
#ifdef NO_SYNC_CHECK
#define may_name true
#else
#define may_name (sync_standby || PROMPT_RELOAD || node[me].is_enforced && has_caught_up)
#endif
#define writes_sync ((step == DROP && may_drop(me) || step == NAME && may_name) && node[me].view.is_current)

inline begin_as_holder() {
    printf("node %d reads that it has the leader key\n", me);
    load_view();
    node[me].cycle_is_unsettled = (holder == me && !agrees_on_sync(me));
    node[me].late_key_write = node[me].late_key_write || may_recreate && may_take;
    node[me].plan = PLAN(RENEW, NEXT_ROUND, 0, 0)
}

inline begin_race() {
    printf("node %d reads that the leader key is free, and may take it\n", me);
    node[me].late_key_write = node[me].late_key_write || may_take;
#ifdef QUORUM
    node[me].race_is_current = (holder == NOBODY && node[me].cache.is_current && !is_named);
#endif
    node[me].plan = PLAN(ACQUIRE, RELOAD, NEXT_ROUND, 0)
}

inline put_leader_key() {
    if
    :: holder == me -> printf("node %d renews the leader key\n", me); node[me].lease_is_blind = 0
    :: else -> printf("node %d takes the leader key\n", me); node[me].lease_is_blind = 1
    fi;
#ifndef STALE_RELOAD
    /* A2: the cache has caught up when Patroni learns that it has won the race. */
    if :: step == ACQUIRE -> read_store(node[me].cache) :: else fi;
#endif
#ifdef MARK
    is_unbound[me] = 0;
#endif
    write_leader_key(me);
    node[me].cache.leader_key = me;
    next_step()
}

inline put_sync() {
    printf("node %d writes sync with %d standbys\n", me, step == NAME);
    write_sync(me, (step == NAME));
    node[me].view.is_current = 1;
    set_sync(node[me].cache, me, sync_standby, 1);
    next_step()
}

/* The steps that do not write to the store. */
#define is_local_step (step == RELOAD || step == WAIT || step == STOP_WAITING || step == CONFIRM && can_confirm || step == PROMOTE)

inline take_local_step() {
    if
    :: step == RELOAD -> printf("node %d reads the store again\n", me); load_view()
    :: step == WAIT -> printf("node %d waits for its standby\n", me); node[me].waits = 1;
        node[me].is_enforced = node[me].is_enforced || PROMPT_RELOAD || PROMPT_PROMOTION && !is_primary
    :: step == STOP_WAITING -> printf("node %d empties synchronous_standby_names\n", me); stop_waiting(me)
    :: step == CONFIRM -> node[me].is_ready = 1
    :: step == PROMOTE -> printf("node %d is promoted\n", me); node[me].primary = 1
    fi;
    next_step()
}

proctype patroni(bit me) UNTIL_RECOVERY {
    bit is_active, is_confirmed;
end:
    do
#ifdef HOLDER_NOT_RECORDED
    :: d_step { read_store(node[me].cache) }
#else
    /* A node that sees the other's key only follows, so its copy of `sync` is irrelevant. */
    :: d_step { read_store(node[me].cache); if :: holder == other -> set_sync(node[me].cache, other, 0, 0) :: else fi }
#endif

    :: d_step { !step && node[me].cache.leader_key == me -> begin_as_holder() }

    :: d_step { !step && node[me].cache.leader_key == NOBODY && may_race -> begin_race() }

    :: d_step { writes_key -> put_leader_key() }

#ifdef MARK
    :: d_step { !has_reverted && !shows_mark(me) && (claims_key || holder == me && (step == RENEW || step == DROP)) ->
        printf("REFUSED: node %d has an intact disk\n", me);
        assert(false) }
#endif

#ifndef RAFT
    /* A put may go to another store than the one that granted its lease, which the next renewal reaches. */
    :: d_step { step == RENEW && holder == me && may_keep(me) ->
        printf("node %d writes the leader key under a new lease\n", me);
        write_leader_key(me);
        node[me].lease_is_blind = 1;
#ifndef SETTLING_IGNORES_LEASE
        unsettle();
#endif
        next_step() }

    :: d_step { step == RENEW && holder != me && node[me].lease_is_blind ->
        printf("node %d renews its lease at a store that has never seen its leader key\n", me);
        next_step() }
#endif

    :: atomic { step == NEXT_ROUND -> choose_plan() }

    :: d_step { writes_sync -> put_sync() }

    :: d_step { is_local_step -> take_local_step() }

    /* A failed condition, an error, or a restart of Patroni. */
    :: d_step { step -> end_cycle(me) }

#ifdef RESTART_EMPTIES_NAMES
    :: d_step { !step && is_waiting -> printf("node %d restarts Patroni 3.0.2\n", me); stop_waiting(me) }
#endif

    /* A write that has timed out is applied at any later time, or never. */
    :: d_step { node[me].late_key_write && (holder == me || is_free && may_acquire) ->
        printf("the late write of the leader key by node %d is applied\n", me);
        write_leader_key(me) }

#ifdef UNVALIDATED_WRITE
    /* The Raft leader does not check that the keys are unchanged since the guard read them. */
    :: d_step { creates_key -> printf("the guard admits node %d\n", me); node[me].is_admitted = 1 }
    :: d_step { node[me].is_admitted && holder == NOBODY ->
        printf("the admitted write of the leader key by node %d is applied\n", me);
        node[me].is_admitted = 0;
        write_leader_key(me) }
#endif

#ifdef UNSEEN_NAME
    :: d_step { writes_sync ->
#else
    :: d_step { writes_sync && step == DROP ->
#endif
        printf("node %d gives up on a write of sync\n", me);
        node[me].late_sync = step;
        end_cycle(me) }

    :: d_step { node[me].late_sync ->
        printf("the late write of sync with %d standbys by node %d is applied\n", node[me].late_sync == NAME, me);
        write_sync(me, (node[me].late_sync == NAME)) }

    /* Patroni stops PostgreSQL and deletes its key. */
#ifdef RELEASE_ONLY
#define may_resign false
#elif defined(PROMPT_NODES)
#define may_resign (only_follows(other) && !node[other].primary)
#else
#define may_resign true
#endif
    :: d_step { !step && holder == me && !is_primary && may_resign ->
        printf("node %d deletes its leader key\n", me);
        /* The writes of one node enter the log in order. */
        forget_late_writes(me);
#ifdef PROMPT_NODES
        forget_late_writes(other);
#endif
        delete_leader_key();
        node[me].lease_is_blind = 0;
        read_store(node[me].cache) }

#ifdef PHANTOM_WRITE
    /* H30: the node is deposed as the Raft leader, and acknowledges a write that a snapshot then removes. */
    :: d_step { me == PHANTOM_WRITE && raft_leader == me && !had_phantom_write && (writes_key || writes_sync) ->
        printf("PySyncObj on node %d acknowledges a write that is not committed\n", me);
        had_phantom_write = 1;
        elect(other);
        node[me].view.is_current = node[me].view.is_current && !writes_sync;
        next_step() }
#endif
    od
}
