/*
 * The second property: wherever a handover is interrupted, Patroni alone gets a leader again. Included by
 * model.pml.
 *
 * In any state the faults may end, and the witness then takes no further step. One node may stay absent: its
 * host is down, or its disk never returns and blocks its Patroni. The others take turns to run a cycle.
 */

#define ROUNDS 4

inline finish_cycle() {
    do
    :: writes_key -> put_leader_key()
    :: step == NEXT_ROUND -> choose_plan()
    :: writes_sync -> put_sync()
    :: is_local_step -> take_local_step()
    :: else -> break
    od;
    end_cycle(me)
}

inline begin_cycle() {
    read_store(node[me].cache);
    if
    :: holder == me -> begin_as_holder()
    :: is_free && may_race -> begin_race()
    :: else -> demote(me)
    fi
}

#define has_leader (holder != NOBODY && holder != absent && node[holder].primary)
/* Patroni must not promote a node that `sync` omits. */
#define has_candidate (absent == NOBODY || sync_leader != absent || sync_standby)

inline recover(absent_node) {
    is_recovering = 1;
    absent = absent_node;
    printf("the faults end; the absent node is %d (2: none)\n", absent);
    do
    :: turn < 2 * ROUNDS ->
        me = turn % 2;
        if
        :: me != absent -> if :: !step -> begin_cycle() :: else fi; finish_cycle()
        :: me == absent && holder == me && !is_permanent -> printf("the leader key expires\n"); delete_leader_key()
        :: else
        fi;
        turn++
    :: else -> break
    od;
    if
    :: has_candidate && !has_leader -> printf("LEADERLESS: no primary has the leader key\n"); assert(false)
    :: else
    fi
}

proctype recovery() {
    bit me, is_active, is_confirmed;
    byte absent, turn;
end:
    if
    :: d_step { recover(NOBODY) }
    :: d_step { recover(0) }
    :: d_step { recover(1) }
    fi
}
