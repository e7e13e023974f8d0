//! Some rows of each script (`world::script`), which fails where one of its rules is broken.
//! `tests/simulation/run --all-scripts` plays all rows, with many seeds each.

use super::{Fault, Kind, Plan, Script, plan, run};

/// Plays the rows of these seeds.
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

/// S22: each way of the line between the data nodes while the standby leads; with `etcd3`; with a
/// slow disk, behind which the witness's election waits for several terms.
#[test]
fn a_cut_line_costs_no_primary() {
    play(Script::CutLine, [9, 12, 15], |_| {});
    play(Script::CutLine, [9], |plan| plan.kind = Some(Kind::Stores));
    play(Script::CutLine, [66], |plan| {
        plan.only = Some(Fault::SlowDisk)
    });
}

/// S22
#[test]
fn a_line_that_comes_and_goes_costs_few_elections() {
    play(Script::FlappingLine, [1], |_| {});
}

/// S22
#[test]
fn a_node_that_returns_causes_no_election_of_the_witness() {
    play(Script::NodeReturns, [2], |_| {});
}

/// S22: each way to lose the leader.
#[test]
fn a_lost_leader_of_stores_is_replaced_within_one_timeout() {
    play(Script::StoreLeaderDies, 0..4, |_| {});
}

/// S23
#[test]
fn a_slow_disk_delays_no_election() {
    play(Script::LeaderDies, 0..4, |_| {});
}

/// S23
#[test]
fn a_witness_that_returns_unseats_nobody() {
    play(Script::WitnessReturns, [1, 11], |_| {});
}

/// S14
#[test]
fn an_unwritable_disk_costs_no_link() {
    play(Script::UnwritableDisk, [1], |_| {});
}

/// S8, H19
#[test]
fn a_wrong_clock_costs_no_key_and_keeps_none() {
    play(Script::WrongClock, [1], |_| {});
}

/// S24
#[test]
fn of_twins_one_votes() {
    play(Script::Twin, [0, 2, 4], |_| {});
}

/// S25: a clock ahead beside a Python leader, a watchdog, the lines from the witness to the Raft leader and
/// between the servers, a member that was replaced, a copied file, and a data node that was stopped.
#[test]
fn the_answer_is_true_and_its_remedy_harmless() {
    play(
        Script::Answer,
        [25, 1, 2, 28, 4, 5, 6, 16, 17, 18, 19],
        |_| {},
    );
}

/// S25: refreshes that are applied late, and a link that waits for a snapshot to be written.
#[test]
fn a_witness_that_is_behind_blames_nobody_else() {
    play(Script::Behind, [5, 6, 41], |_| {});
}

/// S26: a power cut, a partition and killed processes, while the primary's member leads the Raft group.
#[test]
fn writes_resume_soon_after_the_primary_fails() {
    play(Script::PrimaryFails, 0..3, |_| {});
}

/// S26: each staged race between a release and a primary that drops its standby.
#[test]
fn a_release_that_races_with_the_primary_loses_no_commit() {
    play(Script::ReleaseRace, 0..3, |_| {});
}

/// S27: each way in which a server that lacks commits asks for the free leader key.
#[test]
fn an_old_primary_does_not_take_the_key_over_newer_commits() {
    play(Script::OldPrimary, [0, 5, 10, 3], |_| {});
}

/// S26
#[test]
fn repeated_interruptions_of_the_primary_lose_no_commit() {
    play(Script::PrimaryFalters, [0], |_| {});
}

/// S26
#[test]
fn the_key_of_a_healthy_primary_is_not_released() {
    play(Script::PrimaryIsHealthy, [2], |_| {});
}

/// S26: the standby led the Raft group, so all connections are silent until the next election.
#[test]
fn a_primary_that_receives_raft_traffic_is_not_isolated() {
    play(Script::PrimaryCannotConnect, [1], |_| {});
}

/// S28: each way in which old members return, with each host as the survivor.
#[test]
fn old_members_neither_overwrite_a_recovered_group_nor_vote_in_it() {
    play(Script::ForcedRecovery, [10, 6, 2, 8], |_| {});
}

/// S25, S28: each combination of intact, empty, readdressed and absent hosts.
#[test]
fn following_the_status_restores_the_quorum() {
    // In the last row, the old Raft leader outlasts the recovery.
    play(Script::LostQuorum, (0..64).chain([116]), |_| {});
}

/// S28
#[test]
fn recovery_survives_a_kill_at_each_call_to_the_disk() {
    play(Script::ForcedRecovery, [4], |_| {});
}
