//! Checks the documents against the code: every cited rule, hazard and section is defined, and
//! every named file and test exists.
//!
//! * `S7`: a safety rule, in src/SAFETY.md;
//! * `E3`: a rule of the engine, in src/raft/OPENRAFT.md;
//! * `H8`, and `spec 3.5` or `§3.5`: a hazard and a section of src/crates/pysyncobj/PROTOCOL.md.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

const DOCUMENTS: [&str; 3] = [
    "src/SAFETY.md",
    "src/raft/OPENRAFT.md",
    "src/crates/pysyncobj/PROTOCOL.md",
];

/// The directories that are searched for citations, except for test data and fuzzer output.
const CITING: [&str; 4] = ["src", "tests", "image", ".github"];
const CITING_NOTHING: [&str; 2] = ["tests/data", "tests/fuzz/target"];
const KINDS: [&str; 5] = ["rs", "py", "md", "html", "sh"];

/// The code of the witness, and that of a board's PID 1.
const CRATES: [&str; 2] = ["src", "image/board/src"];

fn root() -> PathBuf {
    env!("CARGO_MANIFEST_DIR").into()
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// The files below `folder`, by their paths from the root.
fn files(folder: &str) -> Vec<String> {
    let mut found = Vec::new();
    let Ok(entries) = fs::read_dir(root().join(folder)) else {
        return found;
    };
    for entry in entries {
        let entry = entry.unwrap();
        let path = format!("{folder}/{}", entry.file_name().to_str().unwrap());
        if CITING_NOTHING.contains(&&*path) {
            continue;
        }
        if entry.file_type().unwrap().is_dir() {
            found.extend(files(&path));
        } else if Path::new(&path)
            .extension()
            .is_some_and(|kind| KINDS.contains(&kind.to_str().unwrap()))
        {
            found.push(path);
        }
    }
    found
}

/// The files of Rust in both crates, with their tests.
fn rust_files() -> impl Iterator<Item = String> {
    let all = CRATES.into_iter().flat_map(files);
    all.filter(|path| path.ends_with(".rs"))
}

/// Names that pure code must not use outside its tests: clocks, randomness, tasks, sockets, disks
/// and the log.
const WORLD: &[&str] = &[
    "SystemTime::now(",
    "Instant::now(",
    ".elapsed()",
    "wall_clock(",
    "wall_seconds(",
    "reactor::draw",
    "reactor::rng",
    "runtime::",
    "Timer::",
    "log::info",
    "log::warn",
    "log::error",
    "Stream",
    "spawn(",
    "fs::",
    "rand::random",
    "rand::rng(",
];

/// The directories and files that may use clocks, I/O or the log. All other code is pure.
const IMPURE: &[&str] = &[
    "image/board/src/",
    "src/api/etcd3/client_certificate.rs",
    "src/api/etcd3/connection.rs",
    "src/api/etcd3/server.rs",
    "src/api/etcd3/service/",
    "src/api/etcd3/watch.rs",
    "src/api/http/",
    "src/api/notify/deliver.rs",
    "src/api/notify/dispatcher.rs",
    "src/api/notify/notifier.rs",
    "src/api/notify/outbox.rs",
    "src/api/notify/saved/mod.rs",
    "src/appliance/host/",
    "src/appliance/remote/mod.rs",
    "src/appliance/update/",
    "src/build.rs",
    "src/cli/",
    "src/cli/new_cluster/existing/inspect.rs",
    "src/cli/new_cluster/generated.rs",
    "src/cli/new_cluster/mod.rs",
    "src/cli/new_cluster/replacement/survey.rs",
    "src/cli/new_cluster/roles.rs",
    "src/cli/new_cluster/script/snapshots.rs",
    "src/cli/new_cluster/this_host.rs",
    "src/config/appliance/card.rs",
    "src/config/replaced.rs",
    "src/config/seal.rs",
    "src/config/source/file.rs",
    "src/config/source/service.rs",
    "src/daemon/",
    "src/disk/",
    "src/driver/",
    "src/host/",
    "src/interventions/commit_mark/gate.rs",
    "src/interventions/commit_mark/marking.rs",
    "src/interventions/fast_failover/task.rs",
    "src/interventions/hold/task.rs",
    "src/interventions/isolated_primary/task.rs",
    "src/interventions/key_transfer/task.rs",
    "src/interventions/stall_failover/task.rs",
    "src/interventions/sync_check/task.rs",
    "src/interventions/task.rs",
    "src/member/report/verdict_log.rs",
    "src/net/endpoint.rs",
    "src/net/http/mod.rs",
    "src/net/http/proxy.rs",
    "src/net/mod.rs",
    "src/net/stream.rs",
    "src/net/tls/backend/pem.rs",
    "src/net/tls/backend/session.rs",
    "src/net/tls/backend/warnings.rs",
    "src/net/tls/server.rs",
    "src/net/tls/testing.rs",
    "src/probe/ask/",
    "src/probe/audit/task.rs",
    "src/probe/certificates.rs",
    "src/probe/mark/examination.rs",
    "src/probe/prober/",
    "src/probe/readers.rs",
    "src/probe/rewind_slot.rs",
    "src/probe/sync_check/task.rs",
    "src/probe/write_check/task.rs",
    "src/raft/engine/",
    "src/raft/local_state/rest/prepare.rs",
    "src/raft/log_store.rs",
    "src/raft/network.rs",
    "src/raft/runtime/",
    "src/raft/state_machine.rs",
    "src/raft/types.rs",
    "src/reactor/",
    "src/status/metrics/manual_tests.rs",
    "src/transport/",
    "src/util/accounts.rs",
    "src/util/bugs.rs",
    "src/util/container.rs",
    "src/util/logging/",
    "src/util/memory.rs",
];

/// The pure parts of the directories in [`IMPURE`].
const PURE: &[&str] = &[
    "image/board/src/arp/claim/",
    "image/board/src/arp/packet.rs",
    "image/board/src/dhcp/client/",
    "image/board/src/dhcp/packet.rs",
    "image/board/src/remote/rules.rs",
    "src/api/http/request/",
    "src/cli/checkpoint/plan.rs",
    "src/cli/cluster_key/progress.rs",
    "src/cli/cluster_key/records.rs",
    "src/cli/cluster_key/settings.rs",
    "src/cli/maintain/backlog.rs",
    "src/cli/new_cluster/",
    "src/cli/task/args.rs",
    "src/cli/task/draft.rs",
    "src/cli/task/driver.rs",
    "src/cli/task/members.rs",
    "src/cli/task/plan.rs",
    "src/cli/task/plans/",
    "src/cli/task/remote.rs",
    "src/cli/task/text.rs",
    "src/cli/watch_shutdown/rule.rs",
    "src/cli/watch_shutdown/senders.rs",
    "src/disk/format/",
    "src/disk/write_latency.rs",
    "src/host/document/edits.rs",
    "src/host/document/value.rs",
    "src/host/settings/etcd3_tls/rule.rs",
    "src/host/settings/guard/rule.rs",
    "src/host/settings/sizing/rule.rs",
    "src/transport/low_water.rs",
];

/// Returns `true` unless the longest listed prefix of `path` is in [`IMPURE`].
fn is_pure(path: &str) -> bool {
    let longest = |list: &[&str]| {
        let prefixes = list.iter().filter(|prefix| path.starts_with(**prefix));
        prefixes.map(|prefix| prefix.len()).max()
    };
    longest(PURE) >= longest(IMPURE)
}

/// Returns the path and the non-test source of each Rust file at or below `paths`.
fn sources(paths: &[&str]) -> Vec<(String, String)> {
    let found = paths.iter().flat_map(|path| match path.ends_with(".rs") {
        true => vec![(*path).to_owned()],
        false => files(path),
    });
    let found = found.filter(|path| path.ends_with(".rs") && !path.contains("/tests"));
    let source = |path: String| {
        let text = read(&path);
        let text = text.split("#[cfg(test)]\nmod tests").next().unwrap();
        let text = text.to_owned();
        (path, text)
    };
    found.map(source).collect()
}

#[test]
fn pure_code_uses_no_clock_io_or_log() {
    for path in IMPURE.iter().chain(PURE) {
        assert!(root().join(path).exists(), "{path} does not exist");
    }
    let mut pure = sources(&CRATES);
    pure.retain(|(path, _)| is_pure(path));
    assert!(pure.len() > 300, "too few files: {}", pure.len());
    for (path, text) in &pure {
        // The methods of `Member` apply the pure rule that precedes them, and may log.
        let text = text.split("\nimpl Member {").next().unwrap();
        // PostgreSQL's replication state is no socket.
        let text = text.replace("Streaming", "");
        for word in WORLD {
            assert!(
                !text.contains(word),
                "{path} uses {word}, but is not listed in IMPURE"
            );
        }
    }
}

/// The driver supplies each instant, and does all waiting.
#[test]
fn member_uses_no_clock_or_task() {
    let waits = [
        "async ",
        "spawn(",
        "Timer::",
        "Instant::now(",
        ".elapsed()",
        "Cell<",
    ];
    for (path, text) in sources(&["src/member"]) {
        let text = text.replace("ElectionTimer::", "");
        for word in waits {
            assert!(!text.contains(word), "{path} names {word}");
        }
    }
}

/// The modules that a line of code names behind `crate::`: one, or several in braces.
fn modules_named(line: &str) -> impl Iterator<Item = &str> {
    line.split("crate::").skip(1).flat_map(|path| {
        let end = if path.starts_with('{') {
            ['}'; 2]
        } else {
            [':', ')']
        };
        let named = path.split(end).next().unwrap();
        named.split(|c: char| !c.is_alphanumeric() && c != '_')
    })
}

/// `src/ARCHITECTURE.md` lists the layers from the top down.
#[test]
fn module_imports_only_lower_layers() {
    let text = read("src/ARCHITECTURE.md");
    let table = text.split("\n## ").find(|part| part.starts_with("Modules"));
    let rows = table.unwrap().lines();
    let layers: Vec<&str> = rows
        .filter_map(|row| row.strip_prefix("| `")?.split('`').next())
        .collect();
    assert!(layers.len() > 10, "{layers:?}");
    let place = |module: &str| {
        let place = layers.iter().position(|layer| *layer == module);
        place.unwrap_or(layers.len())
    };
    for (path, text) in sources(&["src"]) {
        let own = path.split(['/', '.']).nth(1).unwrap();
        let code = text.lines().filter(|line| !line.trim().starts_with("//"));
        for used in code.flat_map(modules_named) {
            assert!(place(used) >= place(own), "{path} uses {used}");
            assert!(
                used != "host" || own == "host" || own == "cli",
                "{path} uses host"
            );
        }
    }
}

/// PID 1 is a layer below `cli`; only the program that has both chooses between them.
#[test]
fn board_does_not_import_cli() {
    let board = sources(&["image/board/src"]);
    assert!(board.len() > 40, "too few files: {}", board.len());
    for (path, text) in board.iter().filter(|(path, _)| !path.ends_with("/main.rs")) {
        let text = text.replace("pg_witness::", "crate::");
        let mut used = text.lines().flat_map(modules_named);
        assert!(used.all(|module| module != "cli"), "{path} uses cli");
    }
}

/// The calls of the log's macros in a file: from the macro's name to its last parenthesis.
fn log_calls(text: &str) -> Vec<&str> {
    let mut calls = Vec::new();
    for level in ["error!(", "warn!(", "info!(", "debug!(", "trace!("] {
        for (at, macro_name) in text.match_indices(&format!("log::{level}")) {
            let (mut depth, mut quoted, mut escaped) = (0, false, false);
            let end = text[at + macro_name.len()..].find(|c| {
                match (quoted, escaped, c) {
                    (true, true, _) => escaped = false,
                    (true, false, '\\') => escaped = true,
                    (_, _, '"') => quoted = !quoted,
                    (false, _, '(') => depth += 1,
                    (false, _, ')') => depth -= 1,
                    _ => {}
                }
                depth < 0
            });
            let end = at + macro_name.len() + end.unwrap();
            calls.push(&text[at..end]);
        }
    }
    calls
}

/// An operator must be able to find the source of a log message with `grep`.
#[test]
fn a_log_message_is_one_literal_on_one_line() {
    let mut seen = 0;
    for path in rust_files() {
        let text = read(&path);
        for call in log_calls(&text) {
            assert!(!call.contains("\\\n"), "{path}: {call}");
            seen += 1;
        }
    }
    assert!(seen > 100, "{seen} calls seen");
}

/// The sources whose strings become parts of log messages.
const SPEAKING: &[&str] = &[
    "image/board/src/notes.rs",
    "src/config/remedy_commands/mod.rs",
    "src/config/warnings.rs",
    "src/disk/error.rs",
    "src/driver",
    "src/interventions",
    "src/member",
    "src/failover/vote",
];

#[test]
fn log_message_parts_are_single_line_literals() {
    for (path, text) in sources(SPEAKING) {
        let broken = text.lines().find(|line| line.ends_with('\\'));
        assert_eq!(broken, None, "{path}");
    }
}

/// Whether a word names a rule: `S7`, `H30`.
fn is_rule(word: &str) -> bool {
    let number = word.strip_prefix(['S', 'H', 'E']);
    number.is_some_and(|number| {
        (1..=2).contains(&number.len())
            && !number.starts_with('0')
            && number.bytes().all(|digit| digit.is_ascii_digit())
    })
}

/// Whether a word names a section: `3`, `3.5`.
fn is_section(word: &str) -> bool {
    !word.is_empty()
        && word.len() <= 5
        && word
            .split('.')
            .all(|part| !part.is_empty() && part.bytes().all(|digit| digit.is_ascii_digit()))
}

/// Returns the rules and sections that the headings define. A section is written `§3.5`.
fn defined() -> BTreeSet<String> {
    let mut defined = BTreeSet::new();
    for document in DOCUMENTS {
        let text = read(document);
        let headings = text.lines().filter(|line| line.starts_with('#'));
        for heading in headings {
            let name = heading.split_whitespace().nth(1).unwrap_or_default();
            let name = match (is_rule(name), is_section(name)) {
                (true, _) => name.to_owned(),
                (_, true) => format!("§{name}"),
                _ => continue,
            };
            assert!(
                defined.insert(name.clone()),
                "{document}: {name} stands there twice"
            );
        }
    }
    defined
}

/// Returns the citations in `text`, with line numbers. A citation may span comment lines.
fn cited(text: &str) -> Vec<(usize, String)> {
    let words = text.lines().enumerate().flat_map(|(line, text)| {
        let words = text.split_whitespace();
        let words = words.filter(|word| !["//", "///", "//!", "#", "*"].contains(word));
        words.map(move |word| (line + 1, word))
    });
    let mut cited = Vec::new();
    // Whether section numbers may follow.
    let mut spec = false;
    for (line, word) in words {
        let parts = word.split(|c: char| !c.is_alphanumeric() && c != '_' && c != '§' && c != '.');
        let mut numbers = 0;
        for part in parts {
            let part = part.trim_end_matches('.');
            if is_rule(part) {
                cited.push((line, part.to_owned()));
            }
            let number = part.strip_prefix('§').unwrap_or(part);
            if (spec || part.starts_with('§')) && is_section(number) {
                cited.push((line, format!("§{number}")));
                numbers += 1;
            }
        }
        let ends = word.ends_with([')', ':', ';', '.']);
        spec = match word.trim_start_matches('(') {
            "spec" | "Spec" => true,
            "and" | "or" => spec,
            _ => spec && numbers > 0 && !ends,
        };
    }
    cited
}

#[test]
fn every_citation_leads_to_a_heading() {
    let defined = defined();
    let files: Vec<String> = CITING.iter().flat_map(|folder| files(folder)).collect();
    let mut count = 0;
    let mut lost = Vec::new();
    for file in &files {
        for (line, name) in cited(&read(file)) {
            count += 1;
            if !defined.contains(&name) {
                lost.push(format!("{file}:{line}: {name} stands in no document"));
            }
        }
    }
    assert!(lost.is_empty(), "{}", lost.join("\n"));
    // Fewer would mean that the wrong directories were searched.
    assert!(files.len() > 200 && count > 500, "{} {count}", files.len());
}

#[test]
fn every_citation_format_is_recognized() {
    let text = "//! one (spec\n//! 7.3), two (S7 a, H9/H10), E1-E4; spec 1.3, 1.4, 2).\n\
                // Spec 3.3-3.5: three. spec 6 and 6.1. Not Raft 5.4.2, E402, 0.3.17 or 2.\n\
                /// §3.8, `S18`.";
    let names: Vec<String> = cited(text).into_iter().map(|(_, name)| name).collect();
    let expected = "§7.3 S7 H9 H10 E1 E4 §1.3 §1.4 §2 §3.3 §3.5 §6 §6.1 §3.8 S18";
    assert_eq!(names.join(" "), expected);
}

/// Returns the code spans in `text`, with line numbers.
fn code(text: &str) -> Vec<(usize, &str)> {
    let lines = text.lines().enumerate();
    lines
        .flat_map(|(line, text)| {
            let spans = text.split('`').skip(1).step_by(2);
            spans.map(move |span| (line + 1, span))
        })
        .collect()
}

/// Returns the documents whose file references are checked.
fn naming() -> Vec<String> {
    let files = ["src", ".github", "tests"].iter().flat_map(|f| files(f));
    let mut documents: Vec<String> = files.filter(|file| file.ends_with(".md")).collect();
    documents.extend(["README.md", "image/README.md"].map(String::from));
    documents
}

#[test]
fn every_file_and_test_that_is_named_exists() {
    let (mut tests, mut lost) = (0, Vec::new());
    for document in naming() {
        let text = read(&document);
        for (line, span) in code(&text) {
            let (path, test) = match span.split_once("::") {
                Some((path, test)) => (path, Some(test)),
                None => (span, None),
            };
            let ours = ["src/", "tests/", "image/", ".ci/", ".github/"];
            if !ours.iter().any(|folder| path.starts_with(folder)) || path.contains(' ') {
                continue;
            }
            if !root().join(path).exists() {
                lost.push(format!("{document}:{line}: there is no {path}"));
                continue;
            }
            let Some(test) = test else { continue };
            tests += 1;
            let python = format!("def {test}(");
            let rust = format!("fn {test}(");
            let source = read(path);
            if !source.contains(&python) && !source.contains(&rust) {
                lost.push(format!("{document}:{line}: {path} has no test {test}"));
            }
        }
    }
    assert!(lost.is_empty(), "{}", lost.join("\n"));
    assert!(tests > 80, "{tests}");
}

#[test]
fn every_safety_rule_names_its_code_and_its_tests() {
    let text = read("src/SAFETY.md");
    let rules = text.split("\n## ").skip(1);
    assert!(rules.clone().count() > 20);
    let mut expected = 1..;
    for rule in rules {
        let name = rule.split(' ').next().unwrap();
        assert_eq!(name, format!("S{}", expected.next().unwrap()));
        let (held, proved) = rule.split_once("Tested by").unwrap_or((rule, ""));
        let held = held.split_once("Enforced by").map_or("", |(_, held)| held);
        assert!(held.contains("`src/"), "{name}: enforced by no file");
        assert!(proved.contains("::"), "{name}: has no test");
    }
}

/// A figure that is yet to be measured is a `?`.
#[test]
fn manual_has_no_placeholder_figures() {
    for document in files("src/manual") {
        for (line, row) in read(&document).lines().enumerate() {
            let lacks = row.starts_with('|') && row.split_whitespace().any(|word| word == "?");
            assert!(!lacks, "{document}:{}: {row}", line + 1);
        }
    }
}

/// Returns `true` if GitHub gives a heading in `file` this `anchor`.
fn has_heading(file: &std::path::Path, anchor: &str) -> bool {
    let text = std::fs::read_to_string(file).unwrap();
    let mut headings = text.lines().filter_map(|line| line.strip_prefix('#'));
    headings.any(|heading| {
        let words = heading
            .trim_start_matches(['#', ' '])
            .to_lowercase()
            .replace(' ', "-");
        words.replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "") == anchor
    })
}

/// Resolves each Markdown link, `[name](path)` or `[name]: path`, relative to its document.
#[test]
fn every_relative_link_leads_to_a_file() {
    for document in naming() {
        let text = read(&document);
        let here = root().join(&document);
        for (line, text) in text.lines().enumerate() {
            let inline = text.split("](").skip(1).filter_map(|s| s.split(')').next());
            let referred = text
                .strip_prefix('[')
                .and_then(|text| text.split_once("]: "))
                .map(|(_, target)| target);
            for target in inline.chain(referred) {
                let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
                if path.contains("://") {
                    continue;
                }
                let file = if path.is_empty() {
                    here.clone()
                } else {
                    here.parent().unwrap().join(path)
                };
                let is_found = file.exists() && (anchor.is_empty() || has_heading(&file, anchor));
                assert!(is_found, "{document}:{}: no {target}", line + 1);
            }
        }
    }
}
