//! Asks PostgreSQL servers and prints what they said, one JSON line each: the
//! probe as tests/e2e/probe calls it, from another language.
//!
//! `asks [OPTION=VALUE]... URL...`: user, database, password_file, timeout,
//! interval, retry_pause (seconds), tries, allow (where it may log in; everywhere),
//! md5 (true), and sslmode, sslrootcert, sslcert and sslkey. With `for=SECONDS` it goes on
//! probing, and a line is printed for each change of health. `write_interval` enables the write check;
//! each change of its state, and each second of a stall, then prints a line too. `sync_check=true` runs
//! the sync check on the first URL instead, and prints each change of its result. `audit=true` instead
//! audits the first URL at each `interval`, and prints each report.

// A test's tool fails by panicking.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use pg_witness::config::{self, ConfigSource, Env, LoginHost, ProbeConfig};
use pg_witness::patroni::conn_url;
use pg_witness::probe::audit::{AuditReport, Auditor};
use pg_witness::probe::sync_check::CommitBehaviour;
use pg_witness::probe::{Login, MemberReport, Prober, Target};
use pg_witness::reactor::{self, Timer};
use pg_witness::util::secret::Secret;

fn main() {
    env_logger::Builder::new().parse_filters("info").init();
    let everywhere = ["0.0.0.0/0", "::/0"].map(|text| LoginHost::Network(text.parse().unwrap()));
    let tls = std::env::args().filter_map(|arg| {
        let (key, value) = arg.split_once('=').filter(|it| it.0.starts_with("ssl"))?;
        Some((format!("PG_WITNESS_PROBE_{key}"), value.to_owned()))
    });
    let env: Env = tls
        .chain([("HOME".into(), "/nonexistent".into())])
        .collect();
    let mut config = ProbeConfig {
        login_to: everywhere.into(),
        md5: true,
        ..config::load(&ConfigSource::default(), &env).unwrap().probe
    };
    let mut urls = Vec::new();
    let mut lasts = None;
    let mut audits = false;
    let seconds = |value: &str| Duration::from_secs_f64(value.parse().unwrap());
    for arg in std::env::args().skip(1) {
        match arg.split_once('=') {
            Some(("user", value)) => config.user = value.into(),
            Some(("database", value)) => config.database = value.into(),
            Some(("password_file", path)) => {
                config.password = Secret::new(std::fs::read_to_string(path).unwrap().trim());
            }
            Some(("timeout", value)) => config.timeout = seconds(value),
            Some(("interval", value)) => config.interval = seconds(value),
            Some(("retry_pause", value)) => config.retry_pause = seconds(value),
            Some(("write_interval", value)) => {
                (config.write_check, config.write_interval) = (true, seconds(value));
            }
            Some(("sync_check", value)) => config.sync_check = value.parse().unwrap(),
            Some(("audit", value)) => audits = value.parse().unwrap(),
            Some(("allow", value)) => {
                config.login_to = vec![LoginHost::Network(value.parse().unwrap())];
            }
            Some(("md5", value)) => config.md5 = value.parse().unwrap(),
            Some(("tries", value)) => config.tries = value.parse().unwrap(),
            Some(("for", value)) => lasts = Some(seconds(value)),
            Some((key, _)) if key.starts_with("ssl") => {}
            _ => urls.push(arg),
        }
    }
    let target = |(place, url): (usize, &String)| Target {
        scope: "scope".into(),
        member: format!("{place:04}").into(),
        conn_url: url.as_str().into(),
        api_url: None,
        defers_login: false,
        has_rewind_slot: false,
    };
    reactor::block_on(async {
        let prober = Prober::new(&config);
        if audits {
            return watch_audits(
                &prober,
                urls.first().unwrap(),
                config.interval,
                lasts.unwrap(),
            )
            .await;
        }
        if config.sync_check {
            return watch_sync(&prober, urls.first().unwrap(), lasts.unwrap()).await;
        }
        prober.set_targets("cluster", urls.iter().enumerate().map(target).collect());
        match lasts {
            None => {
                prober.probe_now("cluster").await;
                for report in prober.reports("cluster") {
                    println!("{}", json(&report));
                }
            }
            Some(lasts) => watch(&prober, lasts).await,
        }
    });
}

async fn watch_audits(prober: &Prober, url: &str, interval: Duration, lasts: Duration) {
    let mut auditor = Auditor::new(conn_url::hosts(url).unwrap().remove(0));
    let began = Instant::now();
    while began.elapsed() < lasts {
        let report = prober.audit(&mut auditor).await;
        println!(
            "audit: {}",
            report.as_ref().map(audit_json).unwrap_or_default()
        );
        Timer::after(interval).await;
    }
}

fn audit_json(report: &AuditReport) -> serde_json::Value {
    let inventories = report.inventories.iter().map(|(kind, entries)| {
        let entries = entries.iter().map(|(name, hash)| (&**name, hash));
        (format!("{kind:?}"), BTreeMap::from_iter(entries))
    });
    let roles = report.roles.iter().map(|it| {
        let facts = [
            it.is_expired.then_some("expired"),
            it.can_log_in.then_some("login"),
            it.can_replicate.then_some("replication"),
            it.runs_patroni.then_some("patroni"),
            it.has_rewind_grant.then_some("rewind"),
            it.streams_to.as_deref(),
        ];
        (&*it.name, Vec::from_iter(facts.into_iter().flatten()))
    });
    let slots = report.logical_slots.as_ref().map(|slots| {
        BTreeMap::from_iter(
            slots
                .iter()
                .map(|it| (&*it.name, [it.is_failover, it.is_synced])),
        )
    });
    serde_json::json!({
        "segment_waits": report.unarchived_since.is_some(),
        "standby_archiver_fails": report.standby_archiver_fails,
        "archive_gap": report.archive_gap.as_deref(),
        "unguarded_replication": report.unguarded_replication.map(|it| format!("{it:?}")),
        "logical_slots": slots,
        "library_error": report.library_error.as_deref(),
        "lacks_commit_guard": report.lacks_commit_guard,
        "hba_fault": report.hba_fault.map(|it| format!("{it:?}")),
        "fullest_disk": report.fullest_disk.map(|it| (it.content, it.percent)),
        "checksum_failures": report.checksum_failures.as_deref(),
        "asynchronous": Vec::from_iter(report.asynchronous.iter().map(|it| [it.role.as_deref(), it.database.as_deref()])),
        "asynchronous_count": report.asynchronous_count,
        "roles": BTreeMap::from_iter(roles),
        "inventories": BTreeMap::from_iter(inventories),
    })
}

async fn watch_sync(prober: &Prober, url: &str, lasts: Duration) {
    let check = prober.start_sync_check(conn_url::hosts(url).unwrap().remove(0));
    let (began, mut known) = (Instant::now(), String::new());
    while began.elapsed() < lasts {
        let result = match check.behaviour() {
            CommitBehaviour::Waits(_) => "Waits".into(),
            other => format!("{other:?}"),
        };
        if result != known {
            println!("result: {result}");
        }
        known = result;
        Timer::after(Duration::from_millis(20)).await;
    }
}

async fn watch(prober: &Prober, lasts: Duration) {
    let began = Instant::now();
    let mut known = BTreeMap::new();
    while began.elapsed() < lasts {
        for report in prober.reports("cluster") {
            let check = report.report.write_check.as_ref();
            let check = check.map(|it| (it.state, it.stall.map(|it| it.proven.as_secs())));
            let state = (report.report.health, check);
            if known.insert(report.member.clone(), state) != Some(state) {
                println!("{}", json(&report));
            }
        }
        Timer::after(Duration::from_millis(20)).await;
    }
}

fn json(told: &MemberReport) -> serde_json::Value {
    let report = &told.report;
    let answer = report.answer.as_ref();
    let error = answer.and_then(|answer| answer.error());
    serde_json::json!({
        "member": *told.member,
        "target": *report.target,
        "health": report.health.as_str(),
        "tries": report.tries,
        "answer": answer.map(|answer| answer.as_str()),
        "text": answer.map(|answer| answer.to_string()),
        "sqlstate": error.map(|error| error.sqlstate.to_string()),
        "severity": error.map(|error| error.severity.to_string()),
        "message": error.map(|error| error.message.to_string()),
        "tls": report.protection.as_str(),
        "tls_failure": report.tls_failure.as_deref(),
        "latency_ms": report.latency.map(|latency| latency.as_secs_f64() * 1000.0),
        "write_check": report.write_check.as_ref().map(|check| serde_json::json!({
            "state": check.state.as_str(),
            "detail": check.detail.as_deref(),
            "stalled_s": check.stall.map(|it| it.proven.as_secs()),
        })),
        "settings": match &report.login {
            Some(Login::Queried { settings, .. }) => settings.as_deref(),
            _ => None,
        },
        "login": report.login.as_ref().map(|login| match login {
            Login::Queried { in_recovery: true, .. } => "in recovery".into(),
            Login::Queried { in_recovery: false, .. } => "primary".into(),
            Login::Refused(error) => format!("refused: {error}"),
            Login::Failed(why) => format!("failed: {why}"),
        }),
    })
}
