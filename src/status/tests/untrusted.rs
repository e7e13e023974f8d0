//! Whatever the store and the peers contain, the status shows it as a word or a quotation, and each of its
//! commands passes it as one argument.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use rand::prelude::*;
use serde_json::json;

use super::*;
use crate::config::RemedyAction;
use crate::failover::arming::ArmingState;
use crate::net::tls::PeerCertificate;
use crate::probe::write_check::{WriteReport, WriteState};
use crate::status::table::{self, Detail, Style};
use crate::util::format::shown;
use crate::util::text::is_harmful;

/// Each bad value contains this word.
const MARKER: &str = "FORGED";

const PIECES: [&str; 20] = [
    "-",
    "--x=",
    "'",
    "\"",
    "\\",
    "$(true)",
    "`true`",
    ";",
    "|",
    "&",
    "*",
    "#",
    "\n",
    "\u{1b}[2J",
    "\0",
    "”",
    "“",
    "      ",
    "\u{a0}\u{a0}",
    "\u{3164}",
];

fn bad_value(random: &mut StdRng) -> &'static str {
    let mut pieces = || String::from_iter(PIECES.sample(random, 3).copied());
    format!("{} {MARKER} {}x", pieces(), pieces()).leak()
}

const FAULTS: [Change; 9] = [
    |_| (),
    |case| power_cut(case, 20),
    |case| case.remove("leader"),
    |case| case.remove("members/b"),
    |case| case.probe("b", "unhealthy", "refused"),
    |case| case.set("members/b", replica(r#", "tags": {"nofailover": true}"#)),
    |case| case.config(r#""pause": true"#),
    |case| {
        case.config(r#""synchronous_mode": true, "pg_witness": {"fast_failover": true, "stall_timeout": 10}"#)
    },
    |case| case.config(r#""pg_witness": {"a": 1}"#),
];

/// Returns a cluster with up to two faults, whose servers and scope can have bad names.
fn case(random: &mut StdRng) -> Case {
    let mut case = Case::healthy();
    FAULTS.sample(random, 2).for_each(|fault| fault(&mut case));
    if random.random_bool(0.3) {
        let request = json!({"leader": "a", "member": "b", "scheduled_at": bad_value(random)});
        case.set("failover", request.to_string());
    }
    for old in ["a", "b", "orders", "service", "running", "4.1.5"] {
        let new = bad_value(random);
        if random.random_bool(0.5) {
            continue;
        }
        for (key, value, ..) in &mut case.keys {
            let parts = key.split('/').map(|it| if it == old { new } else { it });
            *key = Vec::from_iter(parts).join("/");
            *value = if value == old {
                new.into()
            } else {
                value.replace(&json!(old).to_string(), &json!(new).to_string())
            };
        }
        for (name, _) in case.probes.iter_mut().filter(|it| it.0 == old) {
            *name = new;
        }
    }
    case
}

/// Fills each field that another member writes.
fn add_reports(facts: &mut Facts, random: &mut StdRng) {
    let observer = facts.raft.members[1].address.clone();
    for scope in &mut facts.postgresql {
        let server = scope.members.choose(random).map(|it| it.name.clone());
        let finding = |it| AuditFinding::new(it, bad_value(random)).on(server.clone());
        let findings = Findings {
            audit: Topic::ALL.map(finding).into(),
            fast_failover: Some((ArmingState::Checks, bad_value(random).into())),
            stall_failover: Some((ArmingState::Checks, bad_value(random).into())),
            sync_check_obstacle: Some(bad_value(random).into()),
            unguarded: Some(bad_value(random).into()),
            ..Findings::default()
        };
        scope.shared.push((observer.clone(), findings));
        scope.mark.failure = Some(bad_value(random).into());
        scope.sync_check = random.random_bool(0.3).then(|| SyncResult {
            state: *SyncState::ALL.choose(random).unwrap(),
            detail: Some(bad_value(random).into()),
        });
        let hold = Hold {
            promoted: bad_value(random).into(),
            is_reverted_primary: random.random(),
            ..Hold::default()
        };
        let held = server.filter(|_| random.random_bool(0.2));
        scope
            .holds
            .push((held.unwrap_or(bad_value(random).into()), hold));
        for server in &mut scope.members {
            let state = *WriteState::ALL.choose(random).unwrap();
            let report = WriteReport {
                observer_error: Some(bad_value(random).into()),
                ..WriteReport::reported(state, bad_value(random))
            };
            let observer = observer.clone();
            let checks = random
                .random_bool(0.5)
                .then_some(WriteObservation { observer, report });
            server.write_checks.0.extend(checks);
        }
    }
    facts.maintenance.lock = Some(HeldLock {
        member: bad_value(random).into(),
        ..HeldLock::default()
    });
    facts.maintenance.runs.push(RunReport {
        member: observer.clone(),
        server: Some(bad_value(random).into()),
        failure: Some(bad_value(random).into()),
        is_incomplete: true,
    });
    let certificate = PeerCertificate {
        subject: bad_value(random).into(),
        issuer: Some(bad_value(random).into()),
        expires_at_s: 0,
        is_verified: true,
    };
    let client = StoreClient {
        address: bad_value(random).into(),
        certificate: Some(certificate),
        ..StoreClient::default()
    };
    let clients = vec![client];
    let store = StoreCertificates {
        clients,
        ..StoreCertificates::default()
    };
    facts.stores.push((observer, store));
}

fn is_only_quoted(text: &str) -> bool {
    let mut parts = text.split('“');
    let first = parts.next();
    let after = parts.map(|part| part.split_once('”').map_or(part, |it| it.1));
    !text.contains(is_harmful) && !after.chain(first).any(|it| it.contains(MARKER))
}

/// Returns the arguments that `sh` passes to the programs of a command. They are mocks in `directory`.
fn arguments(command: &str, directory: &Path) -> Vec<String> {
    for program in ["patronictl", "pg-witness", "sed"] {
        let file = directory.join(program);
        // A function would need no file, but cannot have a hyphen in its name.
        if !file.exists() {
            std::fs::write(&file, "printf '%s\\n' \"$@\" >&2\n").unwrap();
            std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o755)).unwrap();
        }
    }
    let mut shell = Command::new("/bin/sh");
    shell
        .args(["-c", command])
        .env("PATH", directory)
        .current_dir(directory);
    let done = shell.output().unwrap();
    assert!(done.status.success(), "{command}: {done:?}");
    String::from_utf8_lossy(&done.stderr)
        .lines()
        .map(Into::into)
        .collect()
}

fn assert_single_words(action: &RemedyAction, directory: &Path) {
    let (command, words) = (&action.command, arguments(&action.command, directory));
    // The shell has neither split a value at its spaces, nor expanded anything.
    for kept in [&format!(" {MARKER} "), "$(true)", "`true`", "*"] {
        let found = words.join("\n").matches(kept).count();
        assert_eq!(found, command.matches(kept).count(), "{command}");
    }
    for (at, word) in words.iter().enumerate().filter(|it| it.1.contains(MARKER)) {
        let is_ours = word.starts_with("--leader=") || word.starts_with("--candidate=");
        let is_operand = !word.starts_with('-') || words[..at].contains(&"--".into());
        assert!(is_ours || is_operand, "{word:?} of {command}");
    }
}

#[test]
fn stored_text_is_quoted_in_each_sentence_and_one_word_in_each_command() {
    let (directory, mut tested) = (tempfile::tempdir().unwrap(), BTreeSet::new());
    let mut unquoted = Vec::new();
    for seed in 0..400 {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut facts = case(random).facts();
        add_reports(&mut facts, random);
        // Some alarms need a fault that has lasted.
        let (mut history, start) = (History::default(), Instant::now());
        evaluate(facts.clone(), &mut history, start);
        let cluster = evaluate(facts, &mut history, start + Duration::from_secs(600));

        let mut sentences = vec![
            &cluster.failover.sentence,
            &cluster.writes.sentence,
            &cluster.condition.sentence,
        ];
        sentences.extend(cluster.notes.iter().map(|it| &it.text));
        for assessed in &cluster.postgresql {
            sentences.extend([
                &assessed.fast_failover.sentence,
                &assessed.stall_failover.sentence,
            ]);
        }
        let remedies = cluster.notes.iter().map(|it| &it.remedy);
        let remedies = Vec::from_iter(remedies.chain([&cluster.failover.remedy]).flatten());
        sentences.extend(remedies.iter().map(|it| &it.advice));
        unquoted.extend(
            sentences
                .into_iter()
                .find(|it| !is_only_quoted(it))
                .cloned(),
        );

        let actions = Vec::from_iter(remedies.iter().filter_map(|it| it.action.clone()));
        for action in actions.iter().filter(|it| it.command.contains(MARKER)) {
            if tested.insert(action.name) || seed % 8 == 0 {
                assert_single_words(action, directory.path());
            }
        }
        let overview = Overview {
            watcher: Watcher::default(),
            clusters: vec![cluster],
        };
        let text = String::from_iter(table::status(&overview, Detail::Verbose, Style::default()));
        for line in text.split('\n') {
            assert!(!line.contains(is_harmful), "{seed}: {line:?}");
        }
    }
    assert!(unquoted.is_empty(), "{unquoted:#?}");
    for name in [
        "dcs delete",
        "patronictl reinit",
        "patronictl reload",
        "patronictl edit-config",
    ] {
        assert!(tested.contains(name), "{name} is not in {tested:?}");
    }
}

#[test]
fn address_of_a_peer_is_one_operand() {
    let (directory, commands) = (
        tempfile::tempdir().unwrap(),
        Commands::of_a_test("orders", "a:1"),
    );
    for seed in 0..50 {
        let random = &mut StdRng::seed_from_u64(seed);
        let [member, other] = [(); 2].map(|()| {
            format!(
                "{}{}",
                ["", "-"].choose(random).unwrap(),
                shown(bad_value(random))
            )
        });
        assert_single_words(
            &commands.remove_from(&member, &other).action.unwrap(),
            directory.path(),
        );
    }
}
