/*
 * The mark, and a disk that returns to an older state. Included by model.pml with MARK.
 * The tracked commit is the stored mark, or precedes it. Older commits are in the window that remains.
 */

#ifdef FAILING_TESTS
#define is_found_lacking(n) (has_reverted && !node[n].has_commit && !test_fails[n])

/* All later tests of the node fail, until it has been rewound or copied, and is admitted. */
inline store_refusal(n) {
    printf("node %d is found to lack the mark, and can then no longer be tested\n", n);
#ifndef FORGOTTEN_REFUSAL
    has_refusal[n] = 1;
#endif
    test_fails[n] = 1
}
#endif

proctype mark() {
    bit me;
end:
    do
    :: d_step { is_acknowledged && !is_marked && holder != NOBODY && node[holder].primary ->
        printf("the mark is stored\n");
        /* The Raft leader rejects a creation of the leader key that was tested against an earlier mark. */
        node[1 - holder].late_key_write = 0;
        is_marked = 1 }

#if defined(REVERT_DISK) || defined(REVERT_DATA) || defined(REVERT_RAM)
    :: atomic { is_marked && !has_reverted ->
        if :: me = 0 :: me = 1 fi;
        if
#ifdef REVERT_DISK
        :: printf("node %d reboots from a snapshot\n", me); demote(me); is_unbound[me] = 1; node[me].lease_is_blind = 0
#endif
#ifdef REVERT_DATA
        :: printf("node %d restarts PostgreSQL on old data, under the same lease\n", me); demote(me)
#endif
#ifdef REVERT_RAM
        /* A primary that has already dropped its standby makes no request at which it could be tested. */
        :: is_primary && is_settled && !node[me].late_sync -> printf("node %d resumes from a snapshot of its RAM\n", me); end_cycle(me)
        :: !is_primary -> printf("node %d resumes from a snapshot of its RAM\n", me); end_cycle(me)
#endif
        fi;
        node[me].has_commit = 0;
        has_reverted = 1;
        me = 0 }
#endif

#ifdef FAILING_TESTS
    :: d_step { is_found_lacking(0) -> store_refusal(0) }
    :: d_step { is_found_lacking(1) -> store_refusal(1) }
    :: d_step { has_refusal[0] && node[0].has_commit -> has_refusal[0] = 0; test_fails[0] = 0 }
    :: d_step { has_refusal[1] && node[1].has_commit -> has_refusal[1] = 0; test_fails[1] = 0 }
#endif

    :: d_step { is_refused(0) -> refuse(0) }
    :: d_step { is_refused(1) -> refuse(1) }
    od
}
