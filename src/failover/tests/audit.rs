//! The notes that follow from the audits of the servers.

use super::fast_failover::Timeline;
use super::*;
use crate::probe::audit::{
    AsynchronousSetting, AuditReport, AuditedRole, DiskUse, HbaFault, InventoryKind, LogicalSlot,
    UnguardedReplication,
};

/// A member's view of the primary `a` and the standby `b`.
struct Audits {
    history: History,
    start: Instant,
    case: Case,
}

impl Audits {
    fn new() -> Self {
        let mut case = Case::healthy();
        case.set("config", r#"{"postgresql": {"use_pg_rewind": true}}"#);
        Self {
            history: History::default(),
            start: Instant::now(),
            case,
        }
    }

    /// Completes an audit of one server, and returns the texts of the notes.
    fn audit(&mut self, server: usize, second: u64, fill: impl FnOnce(&mut AuditReport)) -> String {
        let now = self.start + Duration::from_secs(second);
        let mut report = AuditReport::new(now);
        fill(&mut report);
        self.case.probes[server].1.audit = Some(report.into());
        let cluster = self.case.clone().judged_at(&mut self.history, now);
        cluster.postgresql[0]
            .scope
            .audit_notes()
            .map(|it| it.text)
            .collect()
    }

    /// Audits the two servers once a minute, 5 s apart, and finds these hashes of `lock_timeout`.
    fn compare(&mut self, kind: InventoryKind, hashes: &[Option<i32>]) -> String {
        let audit = |(turn, hash): (usize, &Option<i32>)| {
            let inventory = hash.map(|it| (kind, [("lock_timeout".into(), it)].into()));
            self.audit(turn % 2, (60 * (turn / 2) + 5 * (turn % 2)) as u64, |it| {
                it.inventories.extend(inventory)
            })
        };
        hashes.iter().enumerate().map(audit).collect()
    }
}

/// Parses a role's name, followed by words for its properties.
fn role(words: &str) -> AuditedRole {
    let has = |word| words.split(' ').any(|it| it == word);
    AuditedRole {
        name: words.split(' ').next().unwrap().into(),
        is_expired: has("expired"),
        can_log_in: !has("nologin"),
        can_replicate: !has("noreplication"),
        runs_patroni: has("patroni"),
        has_rewind_grant: has("grant"),
        streams_to: words.split_once('>').map(|(_, name)| name.into()),
    }
}

#[test]
fn archiving_is_stalled_after_five_minutes_on_the_primary() {
    let mut audits = Audits::new();
    let since = Some(audits.start);
    assert_eq!(audits.audit(0, 299, |it| it.unarchived_since = since), "");
    assert_eq!(audits.audit(1, 300, |it| it.unarchived_since = since), "");
    assert!(
        audits
            .audit(0, 359, |it| it.unarchived_since = since)
            .contains("stalled on a")
    );
    assert_eq!(audits.audit(0, 419, |_| ()), "");
}

#[test]
fn only_a_needed_role_raises_the_alarm() {
    for (roles, expected) in [
        ("r expired >b", "r, which replication needs, has expired"),
        (
            "r noreplication >b",
            "r, which replication needs, lacks REPLICATION",
        ),
        (
            "replicator nologin",
            "replicator, which replication needs, lacks LOGIN",
        ),
        ("cdc expired >debezium,replicator expired,r >b", ""),
        ("replicator expired,patroni_replication", ""),
        ("s patroni expired", "s, which pg_rewind needs, has expired"),
        ("s patroni nologin", "s, which Patroni needs, lacks LOGIN"),
        ("s patroni expired,patroni_rewind noreplication", ""),
        (
            "s patroni,w grant expired",
            "w, which pg_rewind needs, has expired",
        ),
        ("backup grant expired,w grant", ""),
    ] {
        let found = Audits::new().audit(0, 0, |it| it.roles.extend(roles.split(',').map(role)));
        assert_eq!(
            found.trim_start_matches("The role ").trim_end_matches('.'),
            expected
        );
    }
}

#[test]
fn replication_role_is_remembered_after_the_standby_has_disconnected() {
    let mut audits = Audits::new();
    audits.audit(0, 0, |it| it.roles.push(role("r >b")));
    assert_ne!(
        audits.audit(0, 60, |it| it.roles.push(role("r expired"))),
        ""
    );
}

#[test]
fn difference_is_reported_when_both_servers_have_confirmed_it() {
    let compare = |hashes: &[_]| Audits::new().compare(InventoryKind::Settings, hashes);
    assert_eq!(
        compare(&[1, 2, 1, 2].map(Some)),
        "The standby differs from the primary: b and a have different settings (lock_timeout)."
    );
    // The standby's Patroni applies a change up to `loop_wait` later.
    assert_eq!(compare(&[1, 1, 2, 1, 2, 2].map(Some)), "");
    assert_eq!(compare(&[1, 1, 2, 3, 4, 5].map(Some)), "");
    assert_eq!(compare(&[Some(1), None, Some(1), None]), "");
}

#[test]
fn pending_restart_and_read_replica_are_no_difference() {
    for (key, kind, differs) in [
        ("", InventoryKind::RestartSettings, true),
        (
            r#", "pending_restart": true"#,
            InventoryKind::RestartSettings,
            false,
        ),
        (
            r#", "pending_restart": true"#,
            InventoryKind::Settings,
            true,
        ),
        (
            r#", "tags": {"nofailover": true}"#,
            InventoryKind::Settings,
            false,
        ),
    ] {
        let mut audits = Audits::new();
        audits.case.set("members/b", replica(key));
        assert_ne!(
            audits.compare(kind, &[1, 2, 1, 2].map(Some)).is_empty(),
            differs,
            "{key}"
        );
    }
}

#[test]
fn alarm_is_shared_and_neither_changes_the_verdict_nor_disarms() {
    let broken = |case: &mut Case| {
        let mut report = AuditReport::new(Instant::now());
        report.library_error = Some("undefined symbol".into());
        case.probes[1].1.audit = Some(report.into());
    };
    let mut timeline = Timeline::new(1);
    timeline.assess(0, broken);
    let cluster = timeline.assess(30, broken);
    assert_eq!(cluster.failover.answer, FailoverAnswer::Yes);
    assert_eq!(cluster.condition.state, ServiceState::Impaired);
    assert!(cluster.postgresql[0].fast_failover.armed);
    let witness = Scope {
        shared: vec![(String::new(), cluster.postgresql[0].findings.clone()); 2],
        ..Scope::default()
    };
    let quoted = |it: &Note| Note {
        text: format!("“{}”", it.text),
        ..it.clone()
    };
    let alarms = cluster.alarms_of(AlarmGroup::Audit);
    assert!(witness.audit_notes().eq(alarms.map(quoted)));
}

#[test]
fn invalid_hba_is_an_alarm_that_names_servers_and_lines() {
    let records = |count| {
        Some(HbaFault::Records {
            first_line: 7,
            count,
        })
    };
    let mut audits = Audits::new();
    audits.audit(0, 0, |it| it.hba_fault = records(1));
    assert_eq!(
        audits.audit(1, 5, |it| it.hba_fault = records(1)),
        "PostgreSQL on a could not start again, because pg_hba.conf has an invalid record in line 7.\
         PostgreSQL on b could not start again, because pg_hba.conf has an invalid record in line 7."
    );
    let found = audits.audit(1, 65, |it| it.hba_fault = records(2));
    assert!(
        found.contains("on a could") && found.ends_with("2 invalid records, the first in line 7.")
    );
    let cluster = audits
        .case
        .clone()
        .judged_at(&mut audits.history, audits.start);
    let alarms = cluster.alarms_of(AlarmGroup::Audit).map(Note::identity);
    assert!(alarms.eq(["hba-invalid for a", "hba-invalid for b"]));
}

#[test]
fn disk_is_nearly_full_from_90_percent() {
    let content = "pg_wal";
    let texts = [89, 90].map(|percent| {
        Audits::new().audit(1, 0, |it| {
            it.fullest_disk = Some(DiskUse { content, percent })
        })
    });
    assert_eq!(texts, ["", "On b, the disk of pg_wal is 90 % full."]);
}

#[test]
fn checksum_failures_discard_no_intact_copy() {
    for (damaged, expected) in [
        (&[0][..], &[Some("patronictl switchover")][..]),
        (&[1], &[Some("patronictl reinit")]),
        (&[0, 1], &[None, None]),
    ] {
        let mut audits = Audits::new();
        for server in damaged {
            audits.audit(*server, 0, |it| {
                it.checksum_failures = Some("database app".into())
            });
        }
        let cluster = audits.case.judged_at(&mut audits.history, audits.start);
        let remedies = cluster
            .alarms_of(AlarmGroup::Audit)
            .flat_map(|it| &it.remedy);
        let actions = remedies.map(|it| it.action.as_ref().map(|it| it.name));
        assert_eq!(Vec::from_iter(actions), expected);
    }
}

/// Returns a function that reports these settings, each a role and a database, of `count` in all.
fn asynchronous(settings: &[(&str, &str)], count: usize) -> impl FnOnce(&mut AuditReport) + use<> {
    let name = |it: &str| (!it.is_empty()).then(|| it.into());
    let settings = Vec::from_iter(settings.iter().map(|(role, database)| AsynchronousSetting {
        role: name(role),
        database: name(database),
    }));
    move |report| (report.asynchronous, report.asynchronous_count) = (settings, count)
}

fn synchronous_cluster() -> Audits {
    let mut audits = Audits::new();
    audits.case = Case::healthy();
    audits
}

#[test]
fn commits_that_do_not_wait_are_a_bounded_note() {
    let long = "x".repeat(63);
    for (settings, count, expected) in [
        (&[("", "")][..], 1, "all roles"),
        (
            &[("", "app"), ("r", "app")],
            2,
            "database app, role r in database app",
        ),
        (&[("r", ""), (&long, &long)], 900, "role r and 899 more"),
    ] {
        let mut audits = synchronous_cluster();
        assert_eq!(
            audits.audit(0, 0, asynchronous(settings, count)),
            format!("Commits of {expected} do not wait for the standby.")
        );
        let cluster = audits
            .case
            .clone()
            .judged_at(&mut audits.history, audits.start);
        assert_eq!(cluster.condition.state, ServiceState::Healthy);
    }
    // Without synchronous_mode, no commit is expected to wait.
    assert_eq!(Audits::new().audit(0, 0, asynchronous(&[("r", "")], 1)), "");
}

#[test]
fn commits_that_do_not_wait_are_remembered_through_an_outage() {
    let mut audits = synchronous_cluster();
    let remembered = |audits: &Audits| {
        let observations = &audits.history.observations;
        observations
            .asynchronous_committers("/service/orders")
            .is_some()
    };
    audits.audit(1, 0, asynchronous(&[("r", "")], 1));
    let healthy = audits.case.clone();
    audits.case.set("leader", "absent");
    for second in [10, 600] {
        assert_eq!(audits.audit(1, second, |_| ()), "");
        assert!(remembered(&audits));
    }
    audits.case = healthy;
    for (second, expected) in [(610, true), (670, false)] {
        audits.audit(0, second, |_| ());
        assert_eq!(remembered(&audits), expected);
    }
}

#[test]
fn sizing_is_advice_of_its_own_and_hides_no_other_difference() {
    let sizing = "autovacuum_max_workers, effective_cache_size, huge_pages, maintenance_work_mem, \
        max_parallel_workers, max_parallel_workers_per_gather, shared_buffers, temp_buffers, wal_buffers, work_mem";
    let mut audits = Audits::new();
    for (server, second) in [(0, 0), (1, 5), (0, 60), (1, 65)] {
        let names = sizing.split(", ").chain(["xmloption"]);
        let inventory = names
            .map(|it| (it.into(), i32::from(server == 0)))
            .collect();
        audits.audit(server, second, |it| {
            it.inventories = [(InventoryKind::Settings, inventory)].into()
        });
    }
    let cluster = audits
        .case
        .judged_at(&mut audits.history, audits.start + Duration::from_secs(70));
    let notes = cluster.postgresql[0].scope.audit_notes();
    let notes = Vec::from_iter(notes.map(|it| {
        (
            it.level,
            it.text.split(['(', ')']).nth(1).unwrap().to_owned(),
        )
    }));
    assert_eq!(
        notes,
        [
            (Level::Warning, "xmloption".into()),
            (Level::Advice, sizing.into())
        ]
    );
}

#[test]
fn standby_that_cannot_check_the_archive_is_reported_unless_the_primary_stalls() {
    let fails = |it: &mut AuditReport| it.standby_archiver_fails = true;
    let mut audits = Audits::new();
    let since = Some(audits.start + Duration::from_secs(200));
    audits.audit(0, 0, |_| ());
    assert_eq!(audits.audit(1, 0, fails), "");
    assert!(audits.audit(1, 300, fails).contains("on the standby b"));
    assert_eq!(audits.audit(0, 310, |it| it.unarchived_since = since), "");
    assert_eq!(audits.audit(0, 370, |_| ()), "");
}

#[test]
fn gap_in_the_archive_is_taken_from_the_primary() {
    let gap = |it: &mut AuditReport| it.archive_gap = Some("FILE".into());
    let mut audits = Audits::new();
    assert_eq!(audits.audit(1, 0, gap), "");
    assert!(audits.audit(0, 5, gap).contains("archive lacks FILE"));
}

#[test]
fn backups_that_have_once_succeeded_raise_an_alarm_after_36_hours() {
    let age = |hours: u64| move |it: &mut AuditReport| it.backup_age_s = Some(hours * 3600);
    let mut audits = Audits::new();
    assert_eq!(audits.audit(0, 0, |_| {}), "");
    assert_eq!(audits.audit(1, 0, age(99)), "", "a standby can lag");
    assert_eq!(audits.audit(0, 5, age(35)), "");
    assert!(audits.audit(0, 10, age(36)).contains("No backup has"));
    assert_eq!(audits.audit(0, 15, age(0)), "");
}

#[test]
fn history_names_unguarded_logical_replication_even_if_it_is_accepted() {
    let mut audits = synchronous_cluster();
    let unguarded =
        |it: &mut AuditReport| it.unguarded_replication = Some(UnguardedReplication::Accepted);
    let loss = |audits: &Audits| {
        let observations = &audits.history.observations;
        let committers = observations.asynchronous_committers("/service/orders");
        Loss::new(true, Some(1), Some(1))
            .except_for(committers)
            .text
    };
    audits.audit(1, 0, unguarded);
    assert!(loss(&audits).starts_with("none expected"));
    audits.audit(0, 5, |it| {
        unguarded(it);
        asynchronous(&[("r", "")], 1)(it);
    });
    audits.case.set("leader", "absent");
    audits.audit(0, 600, asynchronous(&[("r", "")], 1));
    assert_eq!(
        loss(&audits),
        "possibly changes of logical replication, role r, which did not wait for the standby"
    );
}

/// Fills in the slot `cdc`, as a failover slot or not, and as a synchronized copy or not.
fn slot(state: Option<(bool, bool)>) -> impl Fn(&mut AuditReport) {
    move |report| {
        let slot = state.map(|(is_failover, is_synced)| LogicalSlot {
            name: "cdc".into(),
            is_failover,
            is_synced,
        });
        report.logical_slots = Some(Vec::from_iter(slot));
    }
}

#[test]
fn slot_without_a_usable_copy_is_an_alarm_after_thirty_minutes() {
    for (case, original, copy, is_at_risk) in [
        ("missing", (false, false), None, true),
        (
            "Patroni's copy",
            (false, false),
            Some((false, false)),
            false,
        ),
        ("synchronized", (true, false), Some((true, true)), false),
        ("outdated original", (true, true), Some((true, false)), true),
    ] {
        let mut audits = synchronous_cluster();
        audits.audit(0, 0, slot(Some(original)));
        assert_eq!(audits.audit(1, 0, slot(copy)), "");
        assert_eq!(audits.audit(1, 1799, slot(copy)), "", "{case}");
        let found = audits.audit(1, 1800, slot(copy));
        assert_eq!(found.ends_with("minutes: cdc."), is_at_risk, "{case}");
    }
}

#[test]
fn time_of_a_slot_counts_only_under_a_yes_until_its_loss_is_accepted() {
    let mut audits = synchronous_cluster();
    audits.audit(0, 0, slot(Some((false, false))));
    audits.audit(1, 0, slot(None));
    audits.audit(1, 1000, slot(None));
    let healthy = audits.case.clone();
    audits.case.config(r#""pause": true"#);
    assert_eq!(audits.audit(1, 3000, slot(None)), "");
    audits.case = healthy;
    assert_eq!(audits.audit(1, 3010, slot(None)), "");
    assert_ne!(audits.audit(1, 3810, slot(None)), "");

    let listing = |slot| {
        format!(r#""synchronous_mode": true, "pg_witness_slots": {{"disposable": ["{slot}"]}}"#)
    };
    audits.case.config(&listing("old"));
    let now = audits.start + Duration::from_secs(3820);
    let cluster = audits.case.clone().judged_at(&mut audits.history, now);
    let alarm = cluster.alarms_of(AlarmGroup::Audit).next().unwrap();
    let setting = r#" -s 'pg_witness_slots.disposable=["old","cdc"]'"#;
    assert!(alarm.with_next_step().ends_with(setting), "{alarm:?}");
    audits.case.config(&listing("cdc"));
    assert_eq!(audits.audit(1, 3830, slot(None)), "");
}
