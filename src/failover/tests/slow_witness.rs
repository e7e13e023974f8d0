//! The failover time and the verdict with a slow witness.

use super::fast_failover::Timeline;
use super::*;

const STANDBY: usize = 1;
const WITNESS: usize = 2;

/// Sets the round trip that both the standby and the witness measure, and the witness's sync time.
fn slow_down(case: &mut Case, round_trip_ms: u16, sync_ms: u16) {
    let members = &mut case.raft.members;
    for (from, to) in [(STANDBY, WITNESS), (WITNESS, STANDBY)] {
        members[from].latencies.round_trips_ms =
            vec![(members[to].address.parse().unwrap(), round_trip_ms)];
    }
    members[WITNESS].latencies.sync_ms = Some(sync_ms);
}

fn expected_s(timeline: &mut Timeline, change: impl FnOnce(&mut Case)) -> u64 {
    timeline.assess(31, change).postgresql[0]
        .fast_failover
        .expected_ms
        / 1_000
}

#[test]
fn every_host_adds_the_round_trips_and_syncs_of_the_witness() {
    let rows = [
        (1, 5, 4),
        (150, 5, 6),
        (300, 5, 7),
        (500, 5, 10),
        (1, 500, 8),
        (700, 5, 37),
    ];
    for (round_trip_ms, sync_ms, seconds) in rows {
        let on = |this| {
            expected_s(&mut Timeline::armed(this), |it| {
                slow_down(it, round_trip_ms, sync_ms)
            })
        };
        assert_eq!([0, 1, 2].map(on), [seconds; 3], "{round_trip_ms} ms");
    }
}

#[test]
fn link_and_disk_of_the_primary_add_nothing() {
    let seconds = expected_s(&mut Timeline::armed(0), |case| {
        let primary = &mut case.raft.members[0].latencies;
        primary.round_trips_ms = vec![("10.0.0.9:5010".parse().unwrap(), 500)];
        primary.sync_ms = Some(500);
    });
    assert_eq!(seconds, 4);
}

#[test]
fn jitter_does_not_change_the_estimate() {
    let mut timeline = Timeline::armed(STANDBY);
    let seconds =
        [310, 330, 305, 335, 1].map(|ms| expected_s(&mut timeline, |it| slow_down(it, ms, 0)));
    assert_eq!(seconds, [7, 7, 7, 7, 4]);
}

#[test]
fn witness_that_replies_late_is_slow_and_not_unreachable() {
    for this in [0, STANDBY] {
        let cluster = Timeline::armed(this).assess(31, |case| {
            let witness = &mut case.raft.members[WITNESS];
            (witness.connected, witness.is_silent, witness.is_slow) = (false, true, true);
        });
        let Verdict {
            answer,
            sentence,
            remedy,
            ..
        } = cluster.failover;
        assert_eq!(answer, FailoverAnswer::Unknown);
        assert!(
            sentence.ends_with("without a; slow to respond: 10.0.0.9:5010."),
            "{sentence}"
        );
        assert!(remedy.unwrap().to_string().contains("congested"));
    }
}

#[test]
fn primary_whose_address_leads_the_witness_to_another_site_costs_the_ttl() {
    for this in [0, STANDBY, WITNESS] {
        let with = |ambiguous: usize| {
            let cluster = Timeline::armed(this).assess(31, |case| {
                let members = &mut case.raft.members;
                members[WITNESS].latencies.ambiguous =
                    vec![members[ambiguous].address.parse().unwrap()];
            });
            cluster.postgresql[0].fast_failover.clone()
        };
        assert_eq!(with(STANDBY).expected_ms, 4_000);
        let found = with(0);
        assert_eq!((found.expected_ms, found.armed), (33_000, true));
        assert!(found.sentence.contains("the witness has another cluster"));
    }
}
