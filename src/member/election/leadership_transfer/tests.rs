//! Tests of the time and the target of a leadership transfer.

use super::*;
use crate::member::testing::{address, addresses, index, status, term};

fn follower(name: &str, matched: u64) -> Follower {
    let version = match name {
        "OLD" => "0.3.14",
        "WITNESS" => "pg-witness 0.2.0",
        "STORE" => "pg-witness 0.2.0 (etcd3)",
        "UNKNOWN" => "",
        _ => "0.3.17",
    };
    Follower {
        address: address(name),
        is_connected: name != "AWAY",
        matched: LogIndex::new(matched),
        takes_leadership: TakesLeadership::of(version),
    }
}

/// Columns: the followers that have all 90 entries, besides LAGS with 89; the target named by
/// the operator; the expected target.
#[test]
fn manual_transfer_selects_the_most_current_follower_that_supports_timeout_now() {
    for (followers, named, asked) in [
        ("A B", "", "A"),
        ("A B", "B", "B"),
        ("A", "LAGS", "LAGS"),
        ("A", "X", ""),
        // An old PySyncObj would ignore `TimeoutNow`, while we reported success to the
        // operator.
        ("OLD B", "", "B"),
        ("OLD B", "OLD", ""),
        ("OLD", "", "LAGS"),
        ("UNKNOWN", "UNKNOWN", ""),
        ("AWAY B", "", "B"),
        ("AWAY B", "AWAY", ""),
        // A witness is selected only if the operator names it.
        ("WITNESS B", "", "B"),
        ("WITNESS", "", "LAGS"),
        ("WITNESS B", "WITNESS", "WITNESS"),
        ("STORE WITNESS", "", "STORE"),
    ] {
        let behind = follower("LAGS", 89);
        let others = followers.split(' ').map(|name| follower(name, 90));
        let all = std::iter::once(behind).chain(others);
        let named = (!named.is_empty()).then(|| address(named));
        let found = successor(all, named.as_ref());
        let asked = (!asked.is_empty()).then(|| address(asked));
        assert_eq!(found, asked, "{followers}: {named:?}");
    }
}

/// Columns: seconds since we became leader; the follower besides A, and its match index when 90
/// entries are committed; whether a transfer is due.
#[test]
fn automatic_transfer_waits_until_all_followers_keep_up_for_60_s_and_retries_after_600_s() {
    let start = Instant::now();
    let mut leadership_transfer = LeadershipTransfer::default();
    for (second, other, matched, asked) in [
        (0, "B", 90, false),
        (59, "B", 80, false),
        (60, "B", 80, true),
        (659, "B", 90, false),
        (660, "B", 90, true),
        // A follower that lags or disconnects restarts the minute.
        (1300, "B", 40, false),
        (1301, "B", 90, false),
        (1360, "B", 90, false),
        (1361, "AWAY", 90, false),
        (1362, "B", 90, false),
        (1422, "B", 90, true),
    ] {
        let now = start + Duration::from_secs(second);
        let followers = vec![follower("A", 90), follower(other, matched)];
        let ready = leadership_transfer.ready(followers, TakesLeadership::Witness, index(90), now);
        assert_eq!(!ready.is_empty(), asked, "{second} s");
        if asked {
            leadership_transfer.tried(true, now);
        }
    }
}

#[test]
fn timeout_now_is_accepted_only_from_the_current_leader() {
    for (node, of, leader, may) in [
        ("A", 7, Some("A"), true),
        ("A", 8, Some("A"), true),
        ("A", 6, Some("A"), false),
        ("B", 7, Some("A"), false),
        ("A", 7, None, false),
    ] {
        let leader = leader.map(address);
        let found = may_transfer_leadership(&address(node), term(of), leader.as_ref(), term(7));
        assert_eq!(found, may, "{node} {of} {leader:?}");
    }
}

#[test]
fn automatic_transfer_selects_only_followers_of_a_higher_rank() {
    use TakesLeadership::{Etcd3Node, Witness};
    for (own, targets) in [(Witness, "STORE B"), (Etcd3Node, "B")] {
        let start = Instant::now();
        let mut transfer = LeadershipTransfer::default();
        let all = || {
            ["OLD", "WITNESS", "STORE", "B"]
                .map(|it| follower(it, 90))
                .to_vec()
        };
        assert_eq!(transfer.ready(all(), own, index(90), start), []);
        let later = start + HEALTHY_TIME;
        assert_eq!(
            transfer.ready(all(), own, index(90), later),
            addresses(targets)
        );
        transfer.tried(false, later);
        assert_eq!(transfer.ready(all(), own, index(90), later), []);
        let again = later + RETRY_INTERVAL_NO_TARGET;
        assert_eq!(
            transfer.ready(all(), own, index(90), again),
            addresses(targets)
        );
    }
}

#[test]
fn clock_skew_check_compares_data_nodes_and_ignores_our_clock() {
    for (ahead_ms, agree) in [
        (&[][..], true),
        (&[3_600_000, 3_605_000], true),
        (&[-1, 5_000], false),
        (&[i64::MIN, 0, i64::MAX], false),
    ] {
        assert_eq!(clocks_agree(ahead_ms), agree, "{ahead_ms:?}");
    }
}

/// Columns: the ready followers; the members that we reach; the connections that each member
/// reports; the PostgreSQL primary; the expected transfer target.
#[test]
fn transfer_target_must_reach_all_members_and_the_primary_is_preferred() {
    for (ready, reachable, statuses, primary, transfer_target_is) in [
        ("A B", "A B", "A:B B:A", "A", "A"),
        ("A B", "A B", "A:B B:A", "B", "B"),
        ("A B", "A B", "A:B B:A", "", "B"),
        ("A B", "A B", "A: B:", "A", ""),
        ("A B", "A B", "A:B B:", "A", ""),
        ("A B", "A B", "A:B", "A", ""),
        // B is lagging or down.
        ("A", "A B", "A:B B:A", "B", "A"),
        ("A", "A", "A:", "", "A"),
        // B is the primary, but is selected only if it reaches C.
        ("A B C", "A B C", "A:BC B:A C:A", "B", "A"),
        ("A B C", "A B C", "A:BC B:AC C:AB", "B", "B"),
    ] {
        let answer = |statuses: &str| {
            let (this, hears) = statuses.split_once(':').unwrap();
            let partners: Vec<String> = hears.chars().map(String::from).collect();
            (address(this), status(this, &partners.join(" "), 9, 9, 9))
        };
        let answers = statuses.split(' ').map(answer).collect();
        let was_primary = |it: &Address| (it.host() == primary).then(Instant::now);
        let found = transfer_target(
            addresses(ready),
            &addresses(reachable),
            &answers,
            was_primary,
        );
        let found = found.as_ref().map_or("", Address::host);
        assert_eq!(
            found, transfer_target_is,
            "{ready}, {reachable}, {statuses}, {primary}"
        );
    }
}
