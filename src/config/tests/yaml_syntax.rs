//! The YAML parser: agreement with PyYAML, what it accepts beyond that, its errors and its limits.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::process::Command;

use super::canonical;
use crate::config::Place;
use crate::config::syntax::yaml;
use crate::util::limits::{CONFIG_BYTES_MAX, CONFIG_DEPTH_MAX, CONFIG_VALUES_MAX};

/// Returns the value of a document, or the error.
fn read(text: &str) -> String {
    match yaml::parse(text, &Place::top("t")) {
        Ok(node) => canonical(&node),
        Err(error) => error.to_string(),
    }
}

/// `PG_WITNESS_TEST_SEED` and `PG_WITNESS_TEST_CASES` select other documents.
#[test]
#[ignore = "needs Python; run tests/run"]
fn generated_documents_have_the_values_that_pyyaml_reads() {
    let setting = |name, default: &str| std::env::var(name).unwrap_or_else(|_| default.into());
    let venvs = PathBuf::from(setting("PG_WITNESS_VENVS", "/opt/pg-witness-tests/venvs"));
    let output = Command::new(venvs.join("patroni-4.1.6/bin/python"))
        .args(["-B", "tests/integration/python/yaml_documents.py"])
        .arg(setting("PG_WITNESS_TEST_SEED", "1"))
        .arg(setting("PG_WITNESS_TEST_CASES", "10000"))
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    let table = String::from_utf8(output.stdout).unwrap();
    let mut wrong = String::new();
    for line in table.lines() {
        let (document, expected) = line.split_once('\t').unwrap();
        let document: String = serde_json::from_str(document).unwrap();
        let found = read(&document);
        if found != expected {
            writeln!(wrong, "{document:?}: PyYAML {expected}, here {found}").unwrap();
        }
    }
    assert!(table.lines().count() > 1000);
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn irregular_documents_are_read_like_their_regular_form() {
    for (irregular, regular) in [
        // PyYAML reads these, and YAML 1.2 does not.
        ("a:\n  b: [\n    c,\n  d\n]", "a: {b: [c, d]}"),
        ("a:\n  b: 'c &&\n  d'", "a: {b: c && d}"),
        ("a: '4MB'# comment", "a: 4MB"),
        ("a: \"\\ud83d\"", "a: \u{fffd}"),
        // PyYAML rejects these, and earlier releases accepted them.
        ("a:\tb\t# comment\n\t\nc: d\te\t", "{a: b, c: \"d\\te\"}"),
        ("{\n\t\"a\": [\n\t\t1\n\t]\n}", "a: [1]"),
        ("[&x 1, &x 2, *x, &y.z 3, *y.z]", "[1, 2, 2, 3, 3]"),
        (
            "[::1:2222, what?, {a: ?b}]",
            "['::1:2222', 'what?', {a: '?b'}]",
        ),
        ("{a\n: b}", "a: b"),
    ] {
        assert!(!read(regular).starts_with("t: "), "{regular}");
        assert_eq!(read(irregular), read(regular), "{irregular}");
    }
}

#[test]
fn a_syntax_error_names_its_position_and_cause() {
    for (text, position, cause) in [
        ("a:\n\tb: 1", "2, column 2", "a tab in the indentation"),
        ("a:\n  b: 1\n\tc: 2", "3, column 2", "a tab in the"),
        ("a:\n    b: 1\n  c: 2", "3, column 3", "does not match"),
        ("a: 1\r\nb:2", "2, column 1", "a colon and a space"),
        ("a: [b,\n  c", "1, column 4", "the closing ] is missing"),
        ("a: {b: 'c' d: e}", "1, column 12", "a comma or } is"),
        ("a: 'b'c", "1, column 7", "the whole value in quotes"),
        ("a: \"C:\\data\"", "1, column 7", "invalid escape"),
        ("a: @b", "1, column 4", "needs quotes"),
        ("a: >b", "1, column 4", "| or > needs quotes"),
        ("a: 1\rb: \u{1}", "2, column 4", "a control character"),
    ] {
        let error = read(text);
        let is_placed = error.starts_with(&format!("t: line {position}: "));
        assert!(is_placed && error.contains(cause), "{text:?}: {error}");
    }
}

#[test]
fn a_document_beyond_a_limit_is_refused_with_that_limit() {
    let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
    let list = |values| format!("[{}]", "1,".repeat(values));
    assert!(read(&nested(CONFIG_DEPTH_MAX)).starts_with('['));
    assert!(read(&list(CONFIG_VALUES_MAX - 1)).starts_with('['));
    let long = "x".repeat(CONFIG_BYTES_MAX / 2);
    for (text, limit) in [
        (nested(CONFIG_DEPTH_MAX + 1), "64 levels"),
        (format!("[&a {}, [[*a]]]", nested(62)), "64 levels"),
        (list(CONFIG_VALUES_MAX), "65536 keys and values"),
        (format!("[&a {}, *a, *a]", list(20_000)), "65536 keys"),
        (format!("[&a {long}, *a, *a]"), "1048576 bytes"),
    ] {
        let error = read(&text);
        assert!(error.contains(&format!("the limit of {limit}")), "{limit}");
    }
}

proptest::proptest! {
    #[test]
    fn no_sequence_of_tokens_causes_a_panic(
        text in r#"([\[\]{},:?#&*!|>'"%\\ \t\r\n\u{85}\u{2028}\u{feff}aé1u+-]|---|: |- |\n ){0,40}"#
    ) {
        proptest::prop_assert!(!read(&text).is_empty());
    }
}
