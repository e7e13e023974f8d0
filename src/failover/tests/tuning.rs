//! The advice about settings.

use super::*;

type Keys = &'static [&'static str];

/// Returns the reason of each piece of advice, followed by the setting that its command changes.
fn advice(case: Case) -> String {
    let notes = case.judged().notes.into_iter();
    let described = notes.filter(|it| it.level == Level::Advice).map(|note| {
        let action = note.remedy.unwrap().action;
        let setting = action.map(|it| format!(" {}", it.arguments[1]));
        format!(
            "{}{}",
            note.reason.unwrap().as_str(),
            setting.unwrap_or_default()
        )
    });
    described.collect::<Vec<_>>().join(", ")
}

#[test]
fn each_setting_is_advised_only_where_it_applies() {
    const SYNC: &str = r#""synchronous_mode": true"#;
    const FAST: &str = r#""pg_witness": {"fast_failover": true}"#;
    const LARGE: &str = r#""maximum_lag_on_failover": 1099511627776"#;
    const NO_SLOTS: &str = r#""use_slots": false"#;
    const REWIND: &str = r#""use_pg_rewind": true"#;
    const CAPPED: &str = r#""max_slot_wal_keep_size": "10GB""#;
    const TTL: &str = r#""member_slots_ttl": "7d""#;
    let (raise, reset) = (
        "lag-limit maximum_lag_on_failover=1099511627776",
        "no-lag-limit maximum_lag_on_failover=null",
    );
    // The keys at the top, in `postgresql` and in its `parameters`, and the advice.
    let rows: [(Keys, Keys, Keys, &str); 20] = [
        (&[], &[NO_SLOTS], &[], ""),
        (&[SYNC], &[NO_SLOTS], &[], raise),
        (
            &[r#""synchronous_mode": "quorum""#],
            &[NO_SLOTS],
            &[],
            raise,
        ),
        (
            &[SYNC],
            &[NO_SLOTS],
            &[r#""synchronous_commit": "off""#],
            "",
        ),
        (&[SYNC, LARGE], &[NO_SLOTS], &[], ""),
        (&[LARGE], &[NO_SLOTS], &[], reset),
        (&[], &[], &[], "no-slot-limit"),
        (
            &[TTL],
            &[],
            &[r#""max_slot_wal_keep_size": -1"#],
            "no-slot-limit",
        ),
        (&[], &[], &[CAPPED], "member-slots-ttl member_slots_ttl=7d"),
        (&[TTL], &[], &[CAPPED], ""),
        (&[r#""member_slots_ttl": 0"#], &[], &[CAPPED], ""),
        (
            &[],
            &[NO_SLOTS, REWIND],
            &[],
            "wal-keep-size wal_keep_size=1024MB",
        ),
        (&[], &[NO_SLOTS, REWIND], &[r#""wal_keep_size": "1GB""#], ""),
        (
            &[],
            &[NO_SLOTS, REWIND],
            &[r#""wal_keep_segments": 64"#],
            "",
        ),
        (
            &[],
            &[NO_SLOTS, REWIND],
            &[r#""wal_keep_size": 1024"#, r#""max_wal_size": "1.5 GB""#],
            "wal-keep-size wal_keep_size=1536MB",
        ),
        (
            &[],
            &[NO_SLOTS, REWIND],
            &[r#""max_wal_size": "1e300TB""#],
            "wal-keep-size wal_keep_size=1024MB",
        ),
        (
            &[SYNC, LARGE, FAST],
            &[NO_SLOTS],
            &[],
            "primary-start-timeout primary_start_timeout=0",
        ),
        (
            &[SYNC, LARGE, FAST, r#""primary_start_timeout": 0"#],
            &[NO_SLOTS],
            &[],
            "",
        ),
        (
            &[SYNC, LARGE, FAST, r#""master_start_timeout": 20"#],
            &[NO_SLOTS],
            &[],
            "",
        ),
        (&[FAST], &[NO_SLOTS], &[], ""),
    ];
    for (top, postgresql, parameters, expected) in rows {
        let object = |name: &str, keys: &[&str], last: &str| {
            format!("{name}{{{}}}", [keys, &[last]].concat().join(", "))
        };
        let parameters = object(
            r#""parameters": "#,
            parameters,
            r#""wal_sender_timeout": 4000"#,
        );
        let config = object(
            "",
            top,
            &object(r#""postgresql": "#, postgresql, &parameters),
        );
        let mut case = Case::healthy();
        case.set("config", &config);
        assert_eq!(advice(case), expected, "{config}");
    }
}

#[test]
fn setting_that_the_primary_lacks_is_not_advised() {
    let mut old_postgresql = Case::healthy();
    old_postgresql.set("config", "{}");
    old_postgresql.rest_api("a", |it| {
        (it.is_primary, it.server_version) = (true, Some(120_022))
    });
    assert_eq!(advice(old_postgresql), "");

    let mut old_patroni = Case::healthy();
    for (_, value, ..) in &mut old_patroni.keys {
        *value = value
            .replace("4.1.5", "3.3.7")
            .replace("member_slots_ttl", "x");
    }
    assert_eq!(advice(old_patroni), "");
}

#[test]
fn only_logical_slots_that_patroni_copies_are_noted() {
    const LOGICAL: &str = r#"{"type": "logical", "database": "app", "plugin": "pgoutput"}"#;
    for (slot, uses_slots, is_noted) in [
        (LOGICAL, true, true),
        (LOGICAL, false, false),
        (r#"{"database": "app", "plugin": "pgoutput"}"#, true, true),
        (r#"{"type": "logical"}"#, true, false),
        (r#"{"type": "physical"}"#, true, false),
        ("null", true, false),
    ] {
        let config = format!(
            r#"{{"slots": {{"backup": {{}}, "cdc": {slot}}}, "postgresql": {{"use_slots": {uses_slots}}}}}"#
        );
        let mut case = Case::healthy();
        case.set("config", &config);
        assert_eq!(advice(case).contains("logical-slots"), is_noted, "{config}");
    }
}

#[test]
fn catch_up_script_is_named_until_it_has_run_on_each_server() {
    const MAP: &str = "patroni_local postgres replicator";
    for (map, record, expected) in [
        (MAP, "null", "0.10.0 a and b."),
        (
            MAP,
            r#"{"generated": 4, "servers": [5]}"#,
            "0.10.0 a and b.",
        ),
        (MAP, r#"{"servers": {"b": 5}}"#, "0.10.0 a."),
        (
            MAP,
            r#"{"primary": 6, "servers": {"a": 6, "b": 4}}"#,
            "0.10.0 b.",
        ),
        (
            MAP,
            r#"{"primary": 4, "servers": {"a": 6, "b": 6}}"#,
            "0.10.0 a.",
        ),
        (MAP, r#"{"primary": 5, "servers": {"a": 5, "b": 6}}"#, "a."),
        (
            MAP,
            r#"{"primary": 6, "servers": {"a": 6, "replaced": 5}}"#,
            "b.",
        ),
        (MAP, r#"{"generated": 5}"#, "a and b."),
        (
            MAP,
            r#"{"generated": 5, "servers": {"a": 6, "b": 6}}"#,
            "a.",
        ),
        (
            MAP,
            r#"{"generated": 5, "primary": 6, "servers": {"a": 6, "b": 7}}"#,
            "",
        ),
        (MAP, r#"{"generated": 6}"#, ""),
        ("admins root postgres", "null", ""),
    ] {
        let mut case = Case::healthy();
        case.raft.members[0].version = Some("pg-witness 0.10.0 (etcd3)".into());
        let config = format!(
            r#"{{"pg_witness_catch_up": {record}, "postgresql": {{"pg_ident": ["{map}"]}}}}"#
        );
        case.set("config", &config);
        let notes = case.judged().notes;
        let note = notes.iter().find(|it| it.is_about(Topic::CatchUpDue));
        let names = note.map(|it| match it.text.split_once(" run on ").unwrap() {
            (script, names) if script.contains("0.10.0") => format!("0.10.0 {names}"),
            (_, names) => names.into(),
        });
        assert_eq!(names.unwrap_or_default(), expected, "{config}");
    }
}

#[test]
fn server_that_has_caught_up_is_named_until_its_patroni_uses_tls() {
    for (revision, has_certificate, plain_patronis, is_named) in [
        (5, false, 1, false),
        (6, false, 0, true),
        (6, true, 1, true),
        (6, true, 0, false),
    ] {
        let mut case = Case::healthy();
        case.raft.members[0].version = Some("pg-witness 0.10.0 (etcd3)".into());
        case.raft.members[0].this = true;
        case.raft.etcd3 = Some(Etcd3Clients {
            plain_patronis,
            ..Etcd3Clients::default()
        });
        let record = format!(r#""pg_witness_catch_up": {{"generated": {revision}}}"#);
        let map = r#""postgresql": {"pg_ident": ["patroni_local postgres replicator"]}"#;
        case.set("config", format!("{{{record}, {map}}}"));
        let mut facts = case.facts();
        let store = (facts.raft.members[0].address.clone(), Default::default());
        facts.stores.extend(has_certificate.then_some(store));
        let notes = evaluate(facts, &mut History::default(), Instant::now()).notes;
        let note = notes.iter().find(|it| it.is_about(Topic::StorePlainText));
        assert_eq!(note.is_some(), is_named, "{revision} {has_certificate}");
        assert!(note.is_none_or(|it| it.text.starts_with("Patroni on a does not")));
    }
}

#[test]
fn runbook_of_the_key_is_named_until_all_members_have_finished() {
    const MAP: &str = "patroni_local postgres replicator";
    let (none, unfinished) = (Some(Topic::NoClusterKey), Some(Topic::UnfinishedKeyChange));
    for (map, record, expected) in [
        (
            MAP,
            r#"{"generated": 2, "servers": {"a": 4, "b": 4}}"#,
            none,
        ),
        (MAP, r#"{"generated": 2, "next_key": {"a": "3 f"}}"#, none),
        (MAP, r#"{"generated": 2, "key": "f"}"#, None),
        (MAP, r#"{"key": "f", "next_key": {"a": "1 e"}}"#, unfinished),
        (
            MAP,
            r#"{"generated": 4, "next_key": {"a": "1 e"}}"#,
            unfinished,
        ),
        (MAP, r#"{"generated": 4}"#, None),
        ("admins root postgres", "null", None),
    ] {
        let mut case = Case::healthy();
        case.raft.members[0].version = Some("pg-witness 0.10.0 (etcd3)".into());
        let config = format!(
            r#"{{"pg_witness_catch_up": {record}, "postgresql": {{"pg_ident": ["{map}"]}}}}"#
        );
        case.set("config", &config);
        let notes = case.judged().notes;
        let mut topics = [none, unfinished].into_iter().flatten();
        let found = topics.find(|topic| notes.iter().any(|it| it.is_about(*topic)));
        assert_eq!(found, expected, "{config}");
    }
}

#[test]
fn buffers_that_are_far_too_small_are_mentioned_on_their_own_host() {
    for (own, memory_mb, is_mentioned) in [(1, 16_384, true), (1, 2_048, false), (2, 16_384, false)]
    {
        let mut case = Case::healthy();
        case.set(
            "config",
            CONFIG.replace(
                r#""parameters": {"#,
                r#""parameters": {"shared_buffers": 16384, "#,
            ),
        );
        for (at, member) in case.raft.members.iter_mut().enumerate() {
            member.this = at == own;
        }
        case.raft.etcd3 = (own < 2).then(Etcd3Clients::default);
        let facts = Facts {
            memory_mb: Some(memory_mb),
            ..case.facts()
        };
        let notes = evaluate(facts, &mut History::default(), Instant::now()).notes;
        let note = notes.iter().find(|it| it.is_about(Topic::SmallBuffers));
        let has_command = note.map(|it| it.with_next_step().ends_with("-p shared_buffers=3968MB"));
        assert_eq!(
            has_command,
            is_mentioned.then_some(true),
            "{own} {memory_mb}"
        );
    }
}

/// Returns a cluster that has the slot for `pg_rewind`, and whose primary is at 100 GB.
fn with_rewind_slot(parameters: &str, retained_mb: Option<u64>) -> Case {
    let lsn = 100_u64 << 30;
    let mut case = Case::healthy();
    let config = format!(
        r#"{{"synchronous_mode": true, "slots": {{"pgwitness_rewind": {{"type": "physical"}}}},
            "postgresql": {{"use_pg_rewind": true, "parameters": {{{parameters}}}}}}}"#
    );
    case.set("config", &config);
    let slot = retained_mb.map_or("null".into(), |it| (lsn - (it << 20)).to_string());
    let status = format!(r#"{{"optime": {lsn}, "slots": {{"pgwitness_rewind": {slot}}}}}"#);
    case.set("status", status);
    case
}

#[test]
fn rewind_slot_does_not_replace_wal_keep_size() {
    for (kept, is_noted) in [("128MB", true), ("8GB", false)] {
        let parameters = format!(r#""max_wal_size": "8GB", "wal_keep_size": "{kept}""#);
        let found = advice(with_rewind_slot(&parameters, Some(0)));
        assert_eq!(found.contains("wal_keep_size=8192MB"), is_noted, "{found}");
    }
}

#[test]
fn rewind_slot_is_stuck_if_it_stays_far_behind_a_current_standby() {
    const LIMIT: &str = r#""max_slot_wal_keep_size": "40GB""#;
    const BOTH: &str = r#""max_slot_wal_keep_size": "40GB", "max_wal_size": "1GB""#;
    for (parameters, retained_mb, has_standby, is_stuck) in [
        (BOTH, Some(3072), true, false),
        (BOTH, Some(3073), true, true),
        (BOTH, None, true, true),
        (BOTH, Some(3073), false, false),
        (BOTH, None, false, false),
        (LIMIT, Some(30_720), true, false),
        (LIMIT, Some(30_721), true, true),
    ] {
        let mut case = with_rewind_slot(parameters, retained_mb);
        if !has_standby {
            case.remove("members/b");
        }
        let (mut history, began) = (History::default(), Instant::now());
        let alarms = [0, 20].map(|seconds| {
            let now = began + Duration::from_secs(seconds);
            let assessment = case.clone().judged_at(&mut history, now);
            let mut alarms = assessment.alarms();
            alarms.any(|it| it.is_about(Topic::RewindSlotStuck))
        });
        assert_eq!(alarms, [false, is_stuck], "{parameters}, {retained_mb:?}");
    }
}

#[test]
fn member_before_the_floor_is_an_alarm() {
    for (version, is_old) in [
        ("0.9.0 (etcd3)", true),
        ("0.10.0", false),
        ("0.11.0 (etcd3)", false),
    ] {
        let mut case = Case::healthy();
        case.raft.members[0].version = Some(format!("pg-witness {version}"));
        let has_alarm = case
            .judged()
            .alarms()
            .any(|it| it.is_about(Topic::OldVersion));
        assert_eq!(has_alarm, is_old, "{version}");
    }
}
