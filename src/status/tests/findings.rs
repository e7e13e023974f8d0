//! The text of `status` while one host is down, or writes are.

use super::*;
use crate::status::summary::Summary;
use crate::status::table::{Detail, Style, status, summary};

fn text(change: Change) -> String {
    let mut case = Case::healthy();
    case.config(r#""synchronous_mode": true, "pg_witness": {"fast_failover": true}"#);
    change(&mut case);
    let overview = Overview {
        watcher: Watcher::default(),
        clusters: vec![case.judged()],
    };
    let text: String = status(&overview, Detail::Normal, Style::default()).collect();
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn cut_standby(case: &mut Case) {
    case.age("members/b", 23, 7);
    case.probe("b", "unhealthy", "silent");
    case.unlink("10.0.0.2:5010");
}

#[test]
fn one_dead_host_is_one_finding() {
    let rows: [(Change, &str); 3] = [
        (
            cut_standby,
            "orders: No. Running without redundancy. The standby b has not reported for 23 s.",
        ),
        (
            |c| {
                power_cut(c, 20);
                c.unlink("10.0.0.1:5010");
            },
            "orders: Down: writes are not accepted. Failover: Not now. a has not refreshed its leader key",
        ),
        (
            |c| {
                cut_standby(c);
                c.set("sync", r#"{"leader": "a"}"#);
                c.remembered = |scope| {
                    lose_key(scope, 1, 23);
                    (scope.previous_primary, scope.primary_since_ms) =
                        (Some("b".into()), Some(19_000));
                };
            },
            "orders: Not now. Running without redundancy. a has been the primary for 19 s, and has no \
             ready standby. b has been down for 23 s.",
        ),
    ];
    for (change, start) in rows {
        let text = text(change);
        assert!(text.starts_with(start), "{text}");
        for repetition in ["Checks:", " ! ", "Failover time"] {
            assert!(!text.contains(repetition), "{text}");
        }
    }
}

#[test]
fn second_fault_is_not_hidden_by_a_dead_host() {
    let text = text(|c| {
        cut_standby(c);
        c.raft.members.push(member("10.0.0.3:5010", false));
        c.raft.members.push(member("10.0.0.4:5010", false));
        c.unlink("10.0.0.3:5010");
    });
    assert!(text.contains("not checked quorum:"), "{text}");
}

#[test]
fn dead_primary_is_not_called_a_replica() {
    let text = text(|c| c.remembered = |scope| lose_key(scope, 1, 23));
    assert!(text.contains("b 10.0.0.2 former primary no key"), "{text}");
}

#[test]
fn server_keeps_its_row_when_its_key_expires() {
    let text = text(|c| {
        c.remembered = |scope| {
            lose_key(scope, 0, 23);
            scope.members.reverse();
        }
    });
    assert!(
        text.find("a 10.0.0.1").unwrap() < text.find("b 10.0.0.2").unwrap(),
        "{text}"
    );
}

#[test]
fn every_first_line_begins_with_an_outage_although_a_failover_would_work() {
    let mut case = Case::healthy();
    case.probe("a", "unhealthy", "starting-up");
    let overview = Overview {
        watcher: Watcher::default(),
        clusters: vec![case.clone().judged()],
    };
    let both = [Case::healthy(), case].map(|it| it.judged().into());
    let list = Summary::new(Watcher::default(), both.into());
    let begins = |text: String, start: &str| assert!(text.starts_with(start), "{text}");
    for detail in [Detail::Short, Detail::Normal] {
        begins(
            status(&overview, detail, Style::default()).collect(),
            "orders: Down: writes are not accepted. Failover: Yes. If a fails",
        );
        begins(
            summary(&list, detail, Style::default()).collect(),
            "Writes are down in 1 of 2 clusters.",
        );
        let coloured: String = status(&overview, detail, Style { colour: true }).collect();
        assert!(
            !coloured.split("orders").next().unwrap().contains("32"),
            "green: {coloured}"
        );
    }
    begins(
        nagios::status(&overview),
        "PG-WITNESS WARNING - Writes: No.",
    );
    begins(
        nagios::summary(&list),
        "PG-WITNESS WARNING - Writes to orders: No.",
    );
}
