//! The selection of errors. In these logs, `@` stands for PostgreSQL's prefix, and `#` for Patroni's.

use std::path::Path;
use std::sync::LazyLock;

use super::select::{LINE_CHARS_MAX, LINES_MAX, LogSource, Since, errors};
use super::translation::Dictionary;
use super::{remedy, structured};

/// The default, and those of Debian, pgBadger, Spilo, Amazon RDS, older RPMs and PostgreSQL 9.
const PREFIXES: [&str; 7] = [
    "2027-01-04 20:00:09.120 UTC [7] ",
    "2027-01-04 21:00:09.120 CET [7] app@app ",
    "2027-01-04 20:00:09 UTC [7]: [3-1] user=,db=,app=,client= ",
    "2027-01-04 20:00:09 UTC [7]: [3-1] 677.7 0     ",
    "2027-01-04 20:00:09 UTC::@:[7]:",
    "< 2027-01-04 23:00:09.120 MSK > ",
    "",
];

const STARTING: &str = "# INFO: postmaster pid=7\n";
const READY: &str = "@LOG:  database system is ready to accept read-only connections\n";

/// An invented language, which has the peculiarities of the real ones.
const TRANSLATIONS: [(&str, &str); 13] = [
    ("LOG", "ΛΟΓ"),
    ("FATAL", "ΦΑΤ ΑΛ"),
    ("ERROR", "ΕΡΡ"),
    ("STATEMENT:  ", "ΣΤΑΤ :  "),
    ("error: ", "ερρ : "),
    ("statement: %s", "στατεμεντ %s"),
    (
        "database system is ready to accept connections",
        "ρεαδυ νοω",
    ),
    ("could not open file \"%s\": %m", "%m, « %s » νοτ οπεν"),
    ("Permission denied", "νο περμισσιον"),
    (
        "%d bytes of WAL in %s\0%d bytes of WAL in %s",
        "ονε ιν ωαλ %2$s %1$d\0μανυ ιν ωαλ %2$s %1$d",
    ),
    (
        "invalid value for parameter \"%s\": \"%s\"",
        "βαδ ωαλυε %s %s",
    ),
    (
        "could not send replication command \"%s\": %s",
        "νο κομμανδ %s: %s",
    ),
    ("all replication slots are in use", "νο φρεε σλοτ"),
];

/// Returns the translations in the MO format.
fn catalog() -> Vec<u8> {
    let count = TRANSLATIONS.len();
    let (english, translated): (Vec<_>, Vec<_>) = TRANSLATIONS.into_iter().unzip();
    let (mut numbers, mut strings) = (
        vec![0x9504_12de, 0, count, 20, 20 + 8 * count],
        String::new(),
    );
    for text in english.into_iter().chain(translated) {
        numbers.extend([text.len(), 20 + 16 * count + strings.len()]);
        strings.extend([text, "\0"]);
    }
    let numbers = numbers
        .into_iter()
        .flat_map(|it| u32::try_from(it).unwrap().to_le_bytes());
    numbers.chain(strings.bytes()).collect()
}

static CATALOGS: LazyLock<[Vec<u8>; 1]> = LazyLock::new(|| [catalog()]);

fn selected(source: LogSource, prefix: &str, log: &str) -> Vec<String> {
    let since = Since {
        local: "2027-01-04 21:00:00 CET".into(),
        utc: "2027-01-04 20:00:00 UTC".into(),
    };
    let log = log
        .replace('@', prefix)
        .replace('#', "2027-01-04 21:00:09,120");
    errors(&log, source, &since, &Dictionary::new(&*CATALOGS))
}

fn check(before: &str, cases: &[(&str, &str)]) {
    for prefix in PREFIXES {
        for (log, expected) in cases {
            let found = selected(LogSource::Journal, prefix, &format!("{before}{log}"));
            assert_eq!(found.join(" | "), *expected, "{prefix}: {log}");
        }
    }
}

#[test]
fn any_fatal_error_of_a_start_is_quoted_with_its_cause() {
    check(
        STARTING,
        &[
            (
                "@PANIC:  replication checkpoint has wrong magic 0",
                "PANIC: replication checkpoint has wrong magic 0",
            ),
            (
                "@LOG:  redo starts at 0/3\n@FATAL:  58P01: something new",
                "FATAL: something new",
            ),
            (
                "@LOG:  could not bind IPv4 address \"a\": In use\n@HINT:  Wait.\n@WARNING:  no socket\n@FATAL:  no sockets",
                "LOG: could not bind IPv4 address \"a\": In use | FATAL: no sockets",
            ),
            ("@FATAL:  the database system is starting up", ""),
            (
                "postgres: could not access directory \"/d\": denied",
                "postgres: could not access directory \"/d\": denied",
            ),
        ],
    );
}

#[test]
fn beside_sessions_only_the_errors_of_replay_and_streaming_are_quoted() {
    let lost = "could not receive data from WAL stream: ERROR:  requested WAL segment 0 has already been removed";
    let checksum = "@LOG:  incorrect resource manager data checksum in record at 0/3\n";
    check(
        READY,
        &[
            (&format!("@FATAL:  {lost}"), &format!("FATAL: {lost}")),
            (
                "@FATAL:  directory \"/t\" does not exist\n@CONTEXT:  WAL redo at 0/3\n@LOG:  startup process (PID 8) exited",
                "FATAL: directory \"/t\" does not exist",
            ),
            (
                "@FATAL:  something new\n@LOG:  waiting for WAL to become available",
                "FATAL: something new",
            ),
            (
                "@PANIC:  stuck spinlock\n@STATEMENT:  SECRET",
                "PANIC: stuck spinlock",
            ),
            (
                "@LOG:  server process (PID 8) was terminated by signal 9",
                "LOG: server process (PID 8) was terminated by signal 9",
            ),
            (checksum, ""),
            (
                &"@LOG:  invalid resource manager ID 77 at 0/3A\n".repeat(2),
                "LOG: invalid resource manager ID 77 at 0/3A",
            ),
            (
                &checksum.repeat(2),
                "LOG: incorrect resource manager data checksum in record at 0/3",
            ),
            (&"@LOG:  invalid record length at 0/3\n".repeat(2), ""),
            (
                "@FATAL:  password authentication failed for user \"app\"",
                "",
            ),
        ],
    );
}

#[test]
fn errors_of_patroni_and_its_programs_are_quoted() {
    let traceback = "Traceback (most recent call last):\n  File \"a\", line 1\n    f(SECRET)\n";
    check(
        "",
        &[
            (
                "# ERROR: Failed to rewind from pg1",
                "Failed to rewind from pg1",
            ),
            ("CRITICAL: Can't start", "Can't start"),
            (
                "# INFO:  stderr=pg_rewind: error: no file",
                "pg_rewind: error: no file",
            ),
            (
                "# INFO:  stderr=@LOG:  database system was interrupted\n@FATAL:  no pg_xact",
                "FATAL: no pg_xact",
            ),
            ("# INFO: pg_rewind exit code=0", ""),
            (
                &format!(
                    "{traceback}yaml.ScannerError: while scanning\nfound SECRET\n  in \"/f\", line 3, column 1"
                ),
                "yaml.ScannerError: while scanning | in file \"/f\", line 3, column 1",
            ),
            ("# ERROR: a\u{1b}[2J", "a\\u{1b}[2J"),
            (
                &format!(
                    "{traceback}KeyError\n\nDuring handling of the above\n\n{traceback}ModuleNotFoundError: No module named 'yaml'"
                ),
                "ModuleNotFoundError: No module named 'yaml'",
            ),
            (
                &format!("{traceback}OSError: [Errno 13] Denied: '/k'"),
                "OSError: [Errno 13] Denied: '/k'",
            ),
        ],
    );
}

#[test]
fn cause_after_an_omitted_quotation_is_kept() {
    check(
        STARTING,
        &[
            (
                "pg_basebackup: error: could not send replication command \"CREATE \"a\" SECRET\": ERROR:  all slots are in use",
                "pg_basebackup: error: could not send replication command ...: ERROR:  all slots are in use",
            ),
            (
                "@FATAL:  could not stat \"SECRET\": Input/output error",
                "FATAL: could not stat ...: Input/output error",
            ),
            (
                "@FATAL:  could not open file \"/dä\": Permission denied",
                "FATAL: could not open file \"/d ...: Permission denied",
            ),
            (
                "@FATAL:  role \"replicator\" is not permitted to log in",
                "FATAL: role \"replicator\" is not permitted to log in",
            ),
            (
                "# ERROR: socket: 'SECRET' is a directory, and not writable",
                "socket: ... is a directory, and not writable",
            ),
        ],
    );
}

#[test]
fn translated_errors_are_quoted_in_english() {
    check(
        STARTING,
        &[
            (
                "@ΦΑΤ ΑΛ:  νο περμισσιον, « a » νοτ οπεν",
                "FATAL: could not open file \"a\": Permission denied",
            ),
            ("@ΦΑΤ ΑΛ:  μανυ ιν ωαλ a 5", "FATAL: 5 bytes of WAL in a"),
            ("@ΛΟΓ:  ρεαδυ νοω\n@ΦΑΤ ΑΛ:  of a session", ""),
            (
                "pg_basebackup: ερρ : νο κομμανδ SECRET: ΕΡΡ:  νο φρεε σλοτ",
                "pg_basebackup: error: could not send replication command ...: ERROR:  all replication slots are in use",
            ),
        ],
    );
}

#[test]
fn damaged_catalog_translates_nothing_wrongly() {
    let (whole, line) = (catalog(), "ΛΟΓ:  ρεαδυ νοω");
    for at in 0..whole.len() {
        let mut changed = whole.clone();
        changed[at] = 0xff;
        for damaged in [whole[..at].to_vec(), changed] {
            let found = Dictionary::new(&[damaged]).line(line).into_owned();
            assert!(
                found.ends_with("νοω") || found.contains("connections"),
                "{at}: {found}"
            );
        }
    }
}

/// Formats a log record from its three fields.
type Format<'a> = &'a dyn Fn(&str, &str, &str) -> String;

#[test]
fn structured_logs_are_quoted_like_the_plain_one() {
    let time = "2027-01-04 20:00:09.120 UTC";
    let csv = |user: &str, severity: &str, message: &str| {
        format!(
            "{time},{user},,7,,677.7,1,,{time},,0,{severity},XX000,\"{message}\",,,,,,,,,,startup,,0\n"
        )
    };
    let json = |user: &str, severity: &str, message: &str| {
        let message = message.replace('\n', "\\n");
        format!(
            r#"{{"timestamp":"{time}","user":"{user}","pid":7,"error_severity":"{severity}","message":"{message}"}}"#
        ) + "\n"
    };
    let formats: [(&str, Format<'_>); 2] = [("csvlog", &csv), ("jsonlog", &json)];
    for (destination, record) in formats {
        let log = [
            "FATAL:  WAL SECRET\",,,\n".into(),
            record("app", "FATAL", "WAL SECRET"),
            record("", "FATAL", "a, WAL\nPANIC:  SECRET"),
        ];
        let found = selected(
            LogSource::File,
            "",
            &structured::plain(destination, log.concat()),
        );
        assert_eq!(found, ["FATAL: a, WAL"], "{destination}");
    }
}

#[test]
fn directory_of_another_system_is_moved_aside() {
    let log = "# CRITICAL: system ID mismatch, node b belongs to a different cluster: 1 != 2";
    let remedy = |log| {
        remedy::of_standby(
            &selected(LogSource::Journal, "", log),
            Path::new("/my data/"),
        )
    };
    assert!(
        remedy(log)
            .unwrap()
            .contains("mv -T '/my data' '/my data.other-system' &&")
    );
    assert_eq!(remedy("# ERROR: Failed to rewind from a"), None);
}

#[test]
fn no_statement_row_or_secret_is_quoted() {
    let split = format!(
        "@LOG:  statement: {}\nFATAL:  WAL SECRET",
        "x".repeat(48 << 10)
    );
    for log in [
        "@LOG:  invalid value for parameter \"a\": \"SECRET\"",
        "@LOG:  syntax error in file \"f\" line 3, near token \"SECRET\"",
        "@LOG:  invalid connection type \"ldapbindpasswd=SECRET\"\n@CONTEXT:  line 3 of configuration file \"f\"",
        "@LOG:  authentication option not in name=value format: SECRET",
        "@LOG:  could not parse RADIUS secret list \"a\" SECRET\"",
        "@LOG:  command \"echo SECRET\" failed",
        "@FATAL:  invalid connection string syntax: missing \"=\" after \"SECRET\"",
        "@FATAL:  valeur invalide « SECRET » WAL",
        "@FATAL:  βαδ ωαλυε WAL SECRET",
        "@ΛΟΓ:  στατεμεντ WAL SECRET",
        "@ΦΑΤ ΑΛ:  WAL SECRET\n@ΣΤΑΤ :  SET exit_on_error = on",
        "@FATAL:  WAL command \"echo \"a\": my SECRET\" failed",
        "@FATAL:  WAL option \"a\": SECRET",
        "@FATAL:  WAL value \" my SECRET\n\tcontinues\"",
        "@LOG:  WAL statement: SELECT \"a\": my SECRET",
        "@FATAL:  WAL SECRET\n@STATEMENT:  SET exit_on_error = on",
        "@LOG:  WAL SECRET\n@CONTEXT:  PL/pgSQL function f() line 1 at RAISE",
        "@LOG:  statement: SELECT 'WAL', SECRET\n\t@FATAL:  WAL SECRET\n\tERROR: SECRET",
        "@LOG:  duration: 1 ms  statement: SELECT INFO:  stderr=FATAL:  WAL SECRET",
        "@ERROR:  duplicate SECRET\n@DETAIL:  Key (WAL)=(SECRET)",
        "@ANWEISUNG:  SELECT FATAL:  WAL SECRET",
        "@FATAL:  WAL app STATEMENT:  SECRET",
        "postgres: STATEMENT:  SECRET",
        &split,
        "# ERROR: Exception in ['hook', 'SECRET']",
        "# ERROR: Failed to execute hook SECRET",
        "# ERROR: Request to https://a:SECRET/ failed",
        "Traceback (most recent call last):\nValueError: invalid literal for int(): 'SECRET'",
        "    password: SECRET",
    ] {
        for (prefix, before) in PREFIXES.iter().flat_map(|it| [(it, STARTING), (it, READY)]) {
            let twice = format!("{before}{log}\n{log}\n@PANIC:  stop");
            let found = selected(LogSource::Journal, prefix, &twice).concat();
            assert!(
                found.ends_with("stop") && !found.contains("SECRET"),
                "{twice}: {found}"
            );
        }
    }
}

#[test]
fn old_errors_of_a_file_are_left_out() {
    let later = "LOG:  checkpoint complete\n".repeat(50);
    for (time, later, is_quoted) in [
        ("2027-01-04 20:00:09.120 UTC", &*later, true),
        ("2027-01-04 19:59:59.000 UTC", "", false),
        ("< 2027-01-04 20:59:59 CET >", "", false),
        ("2027-01-04 23:00:09 MSK", "", true),
        ("2027-01-04 23:00:09 MSK", &later, false),
    ] {
        let found = selected(
            LogSource::File,
            "",
            &format!("{time} PANIC:  stop\n{later}"),
        );
        assert_eq!(found.len(), usize::from(is_quoted), "{time}");
    }
}

#[test]
fn repetitions_and_floods_are_bounded() {
    let repeated = (0..99).map(|it| format!("FATAL:  new timeline 2 at 0/{it:X}\n"));
    let found = selected(LogSource::Journal, "", &String::from_iter(repeated));
    assert_eq!(found, ["FATAL: new timeline 2 at 0/62"]);
    let distinct = (0..99).map(|it| format!("# ERROR: {}\n", "x".repeat(9 * it)));
    let found = selected(LogSource::Journal, "", &String::from_iter(distinct));
    assert!(found.len() == LINES_MAX && found.iter().all(|it| it.len() <= LINE_CHARS_MAX));
}
