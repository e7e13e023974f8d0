/* The state of the model, and the changes of the store. Included by model.pml. */

#define NOBODY 2
#define other (1 - me)

/* ---- The store ---- */

byte holder = 0;        /* The leader key: node 0, node 1 or NOBODY. */
bit last_holder = 0;    /* The node that has, or last had, that key. */
bit sync_leader = 0;    /* The `sync` key: its field `leader`, */
bit sync_standby = 1;   /* and whether it names the other node as the synchronous standby. */

/*
 * The store as somebody read it. Versions are only compared for equality and never repeat, so one bit
 * replaces the version of `sync`.
 */
typedef Reading {
    unsigned leader_key : 2;
    bit leader;
    bit standby;
    bit is_current      /* `sync` has not been written since. */
}

/* ---- The nodes ---- */

/* The steps of a cycle of Patroni. plans.py prints the sequences from DROP on. */
#define RENEW 1         /* update_lock(): writes the leader key if it is ours or absent. */
#define ACQUIRE 2       /* acquire_lock(): writes the leader key if it is absent. */
#define RELOAD 3        /* load_cluster_from_dcs() after acquire_lock(). Nothing checks the result. */
#define NEXT_ROUND 4    /* enforce_primary_role(): chooses a plan. */
#define DROP 5          /* Compare-and-set of `sync`: we lead, without a standby. */
#define NAME 6          /* Compare-and-set of `sync`: we lead, and the other node is the standby. */
#define WAIT 7          /* Puts the other node into synchronous_standby_names. */
#define STOP_WAITING 8  /* Empties synchronous_standby_names. */
#define CONFIRM 9       /* Continues only if the other node is synchronous and has caught up. */
#define PROMOTE 10
#define PLAN(a, b, c, d) (a | b << 4 | c << 8 | d << 12)

typedef Node {
    Reading cache;          /* Patroni's local copy of the store, which may lag by any amount. */
    Reading view;           /* The copy on which the running cycle acts. */
    unsigned plan : 16;     /* The remaining steps of that cycle; 0 between cycles. */
    bit cycle_is_unsettled; /* That cycle began before the last event that restarts the timer of R2. */
    bit race_is_current;    /* It has won the race, and neither `sync` nor the leader key was written since. */
    bit is_admitted;        /* The guard has let its write pass, which may be applied at any later time. */
    bit late_key_write;     /* A write of the leader key may have timed out, and may still be applied. */
    unsigned late_sync : 4; /* The same for `sync`, while the version is current: DROP, NAME or 0. */
    bit is_ready;           /* SyncHandler._ready_replicas contains the other node. */
    bit lease_is_blind;     /* The store that renews our lease has not yet seen the leader key bear it. */
    bit primary;            /* PostgreSQL accepts writes. */
    bit waits;              /* synchronous_standby_names names the other node. */
    bit is_enforced;        /* The checkpointer has read that setting, so commits wait. */
    bit has_commit          /* The WAL contains the tracked commit. */
}
Node node[2];

#define step (node[me].plan & 15)

/*
 * There is no clock. The steps that wait for a ttl require what A1 says has happened by then, in these
 * terms.
 */
#define knows_holder(n) (node[n].cache.leader_key == holder)
#define agrees_on_sync(n) (node[n].cache.leader == sync_leader && node[n].cache.standby == sync_standby)
#define only_follows(n) (knows_holder(n) && !node[n].plan)
#define acts_as_leader(n) ((node[n].plan & 15) > ACQUIRE)

inline forget_late_writes(n) {
    node[n].late_key_write = 0;
    node[n].late_sync = 0
}

/* No step depends on the content of a commit, so it suffices to track one that is made at any time. */
byte committer = NOBODY;    /* The node on which its client waits. */
bit is_acknowledged;

/* ---- The witness ---- */

/*
 * A request whose condition has become false has no effect, and all others are equal. These bits
 * therefore represent any number of attempts, each delayed, repeated or abandoned at any point.
 */
bit is_settled;         /* R2 and R3 hold. */
bit was_settled;        /* They held when the leader key was removed, and neither key was written since. */
bit rewrite_pending;    /* A rewrite of `sync` is under way, with the current version. */
bit index_is_current;   /* The leader key still has the index that was read before that rewrite. */
bit delete_pending;     /* A deletion or a handover of the leader key is in flight, with the current index. */

/* ---- The mark ---- */

#ifdef MARK
bit is_marked;          /* The stored mark covers the tracked commit. */
bit has_reverted;       /* A server has lost that commit. */
bit is_unbound[2];      /* The node's next renewal of the leader key is a put under a new lease. */
#ifdef FAILING_TESTS
bit has_refusal[2];     /* The store has a lasting refusal of the node. */
bit test_fails[2];      /* The node cannot be tested, as with full pools or a paused replay. */
#define shows_mark(n) (test_fails[n] -> !has_refusal[n] : !is_marked || node[n].has_commit)
#else
#define shows_mark(n) (!is_marked || node[n].has_commit)
#endif
#else
#define shows_mark(n) true
#endif

/* ---- Variants ---- */

/* Other stores have no sync check, so their variants assume that the checkpointer is never busy. */
#if (defined(RAFT) || defined(NO_GUARD)) && !defined(NO_SYNC_CHECK)
#define PROMPT_RELOAD 1
#else
#define PROMPT_RELOAD 0
#endif
/* A4: the checkpointer of a standby is not busy when that is promoted. */
#ifdef BUSY_PROMOTION
#define PROMPT_PROMOTION 0
#else
#define PROMPT_PROMOTION 1
#endif
#ifdef UNSETTLED_CREATION
#define IGNORES_SETTLING 1
#else
#define IGNORES_SETTLING 0
#endif

#ifdef UNCONDITIONAL_REWRITE
bit rewritten_leader;
#endif
#ifdef PHANTOM_WRITE
#define WITNESS 2
byte raft_leader = WITNESS;
bit had_phantom_write;

inline elect(n) {
    printf("node %d becomes the Raft leader\n", n);
    raft_leader = n;
#ifdef ONLY_AS_RAFT_LEADER
    /* An entry that is already appended may still be committed, so `delete_pending` remains. */
    is_settled = 0;
    rewrite_pending = 0;
    index_is_current = 0
#endif
}
#endif
#ifdef INDEX_READ_AFTER_REWRITE
bit rewrite_succeeded;
#endif
#ifdef ROLLBACK
Reading saved;
byte rollback_stage;
#endif
#ifdef REACH_FAILOVER
bit was_released;
#endif
#ifdef PLACEHOLDER
bit has_placeholder;    /* The leader key names no node, and the standby's lease keeps it alive. */
#define is_free (holder == NOBODY && !has_placeholder)
#else
#define is_free (holder == NOBODY)
#endif
#ifdef KEY_WITHOUT_EXPIRY
bit is_permanent;       /* The leader key was handed over, and has not been written since. */
#else
#define is_permanent false
#endif
#ifdef RECOVERY
bit is_recovering;
#define UNTIL_RECOVERY provided (!is_recovering)
#else
#define UNTIL_RECOVERY
#endif

/* ---- Changes of the store ---- */

inline unsettle() {
    is_settled = 0;
    node[0].cycle_is_unsettled = (holder == 0 && node[0].plan);
    node[1].cycle_is_unsettled = (holder == 1 && node[1].plan)
}

inline change_index() {
    index_is_current = 0;
    delete_pending = 0
}

inline write_leader_key(n) {
    if
    :: holder == NOBODY ->
        holder = n;
        last_holder = n;
        was_settled = 0;
        /* The Raft leader rejects a creation that was checked before this write. */
        node[1 - n].late_key_write = 0;
        node[0].race_is_current = 0;
        node[1].race_is_current = 0;
        unsettle()
    :: else
    fi;
#ifdef KEY_WITHOUT_EXPIRY
    is_permanent = 0;
#endif
#ifndef DELETE_IGNORES_RENEWALS
    change_index()
#endif
}

inline delete_leader_key() {
#ifdef HANDOVER
    was_settled = is_settled || IGNORES_SETTLING && sync_standby;
#endif
    holder = NOBODY;
    unsettle();
    change_index()
}

/* The key has no lease, so the standby's next renewal is a put on condition that the key has its name. */
inline hand_over_leader_key() {
    holder = 1 - holder;
#ifdef MARK
    is_unbound[holder] = 1;
#endif
#ifndef HOLDER_NOT_RECORDED
    /* The guard refuses the old primary's updates, and the Raft leader those that it has already admitted. */
    last_holder = holder;
    node[1 - holder].late_key_write = 0;
#endif
#ifdef KEY_WITHOUT_EXPIRY
    is_permanent = 1;
#endif
    node[0].race_is_current = 0;
    node[1].race_is_current = 0;
    unsettle();
    change_index()
}

inline outdate(n) {
    node[n].cache.is_current = 0;
    node[n].view.is_current = 0;
    node[n].race_is_current = 0;
    node[n].late_sync = 0
}

inline write_sync(new_leader, new_standby) {
    if :: sync_leader != new_leader || sync_standby != new_standby -> unsettle() :: else fi;
    was_settled = 0;
    sync_leader = new_leader;
    sync_standby = new_standby;
    outdate(0);
    outdate(1);
#ifndef UNCONDITIONAL_REWRITE
    index_is_current = 0;
    rewrite_pending = 0
#endif
}
