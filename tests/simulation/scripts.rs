//! Runs selected variants (rows) of each scripted scenario in `world::script`. The module `long`
//! has further variants, and `test_long_runs.py` runs each scenario for simulated hours.

use super::{Fault, Kind, Plan, Script, plan, run};

/// Runs the variants that these seeds select.
fn play(script: Script, seeds: impl IntoIterator<Item = u64>, change: impl Fn(&mut Plan)) {
    for seed in seeds {
        let mut plan = Plan {
            script: Some(script),
            ..plan(seed)
        };
        change(&mut plan);
        println!("seed {seed}: {:?}", run(&plan).measured[0]);
    }
}

/// S22: the link between the data nodes fails while the standby is Raft leader.
#[test]
fn partial_partition_keeps_the_primary() {
    play(Script::CutLine, [9], |_| {});
}

/// S22
#[test]
fn returning_standby_does_not_make_the_witness_leader() {
    play(Script::NodeReturns, [2], |_| {});
}

/// S22
#[test]
fn raft_leader_is_replaced_within_one_timeout() {
    play(Script::StoreLeaderDies, [0], |_| {});
}

/// S22
#[test]
fn an_outage_of_the_uplink_causes_no_election() {
    play(Script::UplinkFails, [2], |_| {});
}

/// S22: only a PySyncObj node's vote request, and only a store's keepalive, show that the peer is alive.
#[test]
fn a_witness_that_cannot_open_connections_is_elected() {
    play(Script::WitnessCannotConnect, [0], |_| {});
    play(Script::WitnessCannotConnect, [3], |plan| {
        plan.kind = Some(Kind::Stores)
    });
}

/// S23
#[test]
fn a_slow_disk_delays_no_election() {
    play(Script::LeaderDies, [3], |_| {});
}

/// S23
#[test]
fn slow_witness_is_elected_if_the_survivor_lacks_a_write() {
    let script = Some(Script::LeaderDies);
    let report = run(&Plan { script, ..plan(4) });
    assert_eq!(report.measured[0].witness_led, 1);
}

/// S23
#[test]
fn witness_restart_deposes_no_leader() {
    play(Script::WitnessReturns, [11], |_| {});
    play(Script::WitnessReturns, [49], |plan| {
        plan.kind = Some(Kind::Stores)
    });
}

/// S14
#[test]
fn unwritable_disk_closes_no_connection() {
    play(Script::UnwritableDisk, [1], |_| {});
}

/// S31
#[test]
fn diskless_member_serves_patroni_but_completes_no_quorum() {
    play(Script::StoreWithoutDisk, [0], |_| {});
}

/// S8, H19
#[test]
fn clock_skew_does_not_affect_key_expiry() {
    play(Script::WrongClock, [1], |_| {});
}

/// S24
#[test]
fn duplicate_address_leaves_one_voter() {
    play(Script::Twin, [0], |_| {});
}

/// S25
#[test]
fn verdict_is_correct_and_its_remedy_harmless() {
    play(Script::Answer, [25, 4], |_| {});
}

/// S25: refreshes that are applied late.
#[test]
fn apply_lag_is_not_blamed_on_the_cluster() {
    play(Script::Behind, [5], |_| {});
}

/// S26: a power cut while the primary's member leads the Raft group.
#[test]
fn writes_resume_soon_after_the_primary_fails() {
    play(Script::PrimaryFails, [0], |_| {});
}

/// S26: each fault that must cause no handover, while the witness leads Raft.
#[test]
fn a_primary_that_can_continue_keeps_its_role() {
    play(Script::PrimaryBlips, 0..4, |_| {});
}

/// S26: a pause of the primary, and a power cut.
#[test]
fn lagging_replay_prevents_the_release() {
    play(Script::ReplayLags, 0..2, |_| {});
}

/// S33: each server, reverted or intact, boots first.
#[test]
fn only_a_reverted_server_is_refused() {
    play(Script::ServerReturns, 0..4, |_| {});
}

/// S30
#[test]
fn standby_is_refused_while_the_sync_check_fails() {
    play(Script::SyncCheckFails, [0], |_| {});
}

/// S26: each staged race between a release and a primary that drops its standby.
#[test]
fn a_release_that_races_with_the_primary_loses_no_commit() {
    play(Script::ReleaseRace, 0..5, |_| {});
}

/// S27: a server that lacks commits asks for the free leader key.
#[test]
fn old_primary_is_refused_the_leader_key() {
    play(Script::OldPrimary, [0], |_| {});
}

/// S26: the standby led the Raft group, so all connections are silent until the next election.
#[test]
fn a_primary_that_receives_raft_traffic_is_not_isolated() {
    play(Script::PrimaryCannotConnect, [1], |_| {});
}

/// S28
#[test]
fn old_members_neither_overwrite_a_recovered_group_nor_vote_in_it() {
    play(Script::ForcedRecovery, [10, 6], |_| {});
}

/// S25, S28: each host is intact, empty, readdressed and absent once. Two bits select its state.
#[test]
fn following_the_status_restores_the_quorum() {
    play(
        Script::LostQuorum,
        [0b10_01_00, 0b11_10_01, 0b00_11_10, 0b01_00_11],
        |_| {},
    );
}

/// S28
#[test]
fn recovery_survives_a_kill_at_each_call_to_the_disk() {
    play(Script::ForcedRecovery, [4], |_| {});
}

/// S18
#[test]
fn witness_catches_up_over_a_slow_link() {
    play(Script::ThinLine, [18], |_| {});
}

/// E11
#[test]
fn leader_compacts_its_log_while_the_witness_is_absent_and_then_sends_a_snapshot() {
    play(Script::ThinLine, [1], |_| {});
}

/// S22
#[test]
fn witness_returns_the_leadership_to_the_primarys_member() {
    play(Script::HandBack, [0], |_| {});
}

/// S32: the other server loses its power, and the Raft leader does.
#[test]
fn batches_are_few_and_delay_no_commit() {
    play(Script::Batches, [8, 19], |_| {});
}

/// S32: the server that returns is reverted or lagging, and in the last row the position is missing.
#[test]
fn crash_of_a_resting_witness_loses_no_commit() {
    play(Script::RestingWitnessCrashes, [0, 2, 8], |_| {});
}

/// S13
#[test]
fn intact_server_rejoins_after_the_other_was_reverted() {
    play(Script::IntactServerReturns, [0], |_| {});
}

/// S26
#[test]
fn lost_standby_is_removed_and_an_interrupted_one_is_not() {
    play(Script::StandbyFails, [1], |_| {});
}

/// The longest scripts, and further rows of the others, for `tests/run --long`.
mod long {
    use super::*;

    /// S22
    #[test]
    #[ignore = "long; run tests/run --long"]
    fn flapping_link_causes_few_elections() {
        play(Script::FlappingLine, [1], |_| {});
    }

    /// S26
    #[test]
    #[ignore = "long; run tests/run --long"]
    fn repeated_interruptions_of_the_primary_lose_no_commit() {
        play(Script::PrimaryFalters, [0], |_| {});
    }

    /// S26
    #[test]
    #[ignore = "long; run tests/run --long"]
    fn the_key_of_a_healthy_primary_is_not_released() {
        play(Script::PrimaryIsHealthy, [2], |_| {});
    }

    /// S22: in one direction; with `etcd3`; with a slow disk, which delays the witness's election
    /// for several terms.
    #[test]
    #[ignore = "long; run tests/run --long"]
    fn other_partial_partitions_demote_no_primary() {
        play(Script::CutLine, [12, 15], |_| {});
        play(Script::CutLine, [9], |plan| plan.kind = Some(Kind::Stores));
        play(Script::CutLine, [66], |plan| {
            plan.only = Some(Fault::SlowDisk)
        });
    }

    /// S22
    #[test]
    #[ignore = "long; run tests/run --long"]
    fn an_outage_of_the_uplink_causes_no_election_among_stores() {
        play(Script::UplinkFails, [3, 14], |plan| {
            plan.kind = Some(Kind::Stores)
        });
    }

    /// S22
    #[test]
    #[ignore = "long; run tests/run --long"]
    fn raft_leader_is_replaced_after_each_kind_of_failure() {
        play(Script::StoreLeaderDies, 1..4, |_| {});
    }

    /// S23
    #[test]
    #[ignore = "long; run tests/run --long"]
    fn other_disk_latencies_delay_no_election() {
        play(Script::LeaderDies, 0..3, |_| {});
    }

    /// S23
    #[test]
    #[ignore = "long; run tests/run --long"]
    fn another_restart_of_the_witness_deposes_no_leader() {
        play(Script::WitnessReturns, [1], |_| {});
    }

    /// S24
    #[test]
    #[ignore = "long; run tests/run --long"]
    fn other_duplicate_addresses_leave_one_voter() {
        play(Script::Twin, [2, 4], |_| {});
    }

    /// S25
    #[test]
    #[ignore = "long; run tests/run --long"]
    fn verdict_is_correct_during_other_faults() {
        play(Script::Answer, [1, 2, 28, 5, 6, 16, 17, 18, 19], |_| {});
    }

    /// S25: includes a connection that waits for a snapshot to be written.
    #[test]
    #[ignore = "long; run tests/run --long"]
    fn other_apply_lags_are_not_blamed_on_the_cluster() {
        play(Script::Behind, [6, 41], |_| {});
    }

    /// S26
    #[test]
    #[ignore = "long; run tests/run --long"]
    fn writes_resume_soon_after_a_partition_or_a_crash() {
        play(Script::PrimaryFails, 1..3, |_| {});
    }

    /// S27
    #[test]
    #[ignore = "long; run tests/run --long"]
    fn other_claims_of_an_old_primary_are_refused() {
        play(Script::OldPrimary, [5, 10, 3], |_| {});
    }

    /// S28
    #[test]
    #[ignore = "long; run tests/run --long"]
    fn other_returns_of_old_members_leave_a_recovered_group_intact() {
        play(Script::ForcedRecovery, [2, 8], |_| {});
    }

    /// S25, S28: in the last row, the old Raft leader outlasts the recovery.
    #[test]
    #[ignore = "long; run tests/run --long"]
    fn following_the_status_restores_the_quorum_in_every_combination() {
        play(Script::LostQuorum, (0..64).chain([116]), |_| {});
    }

    /// S18
    #[test]
    #[ignore = "long; run tests/run --long"]
    fn incompressible_entries_pass_a_slow_link() {
        play(Script::ThinLine, [2], |_| {});
    }

    /// S22
    #[test]
    #[ignore = "long; run tests/run --long"]
    fn witness_keeps_the_leadership_until_both_servers_are_healthy() {
        play(Script::HandBack, 1..5, |_| {});
    }

    /// S22: the witness must notice the partition although nobody requests its status.
    #[test]
    #[ignore = "long; run tests/run --long"]
    fn witness_keeps_the_leadership_for_a_minute_after_a_partition() {
        play(Script::HandBack, [19, 24, 39], |_| {});
    }

    /// S22
    #[test]
    #[ignore = "long; run tests/run --long"]
    fn leadership_transfers_add_no_interruption_while_a_link_keeps_failing() {
        play(Script::FlappingPair, [0], |_| {});
    }
}
