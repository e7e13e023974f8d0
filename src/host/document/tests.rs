use proptest::prelude::*;
use serde_json::json;

use super::*;

/// Applies `set KEY=VALUE`, `remove KEY`, `add KEY=ITEM` or `replace OLD=NEW`.
fn edited(text: &str, command: &str) -> Result<String, String> {
    let mut document = Document::parse("file", text).unwrap();
    let (action, argument) = command.split_once(' ').unwrap();
    let (key, new) = argument.split_once('=').unwrap_or((argument, ""));
    let typed = document.typed(new).unwrap();
    let result = match action {
        "set" => document.set(key, typed),
        "remove" => document.remove(key),
        "add" => document.change_list(key, command, |it| it.insert(0, typed)),
        _ => document.replace("", &[(key, new)]),
    };
    assert!(result.is_ok() || document.as_str() == text);
    Ok(result.map(|()| document.as_str().into())?)
}

#[test]
fn edit_changes_only_its_own_bytes() {
    #[rustfmt::skip]
    let cases = [
        ("a:\n  b: x y # c\n", "set a.b=/z", "a:\n  b: /z # c\n"),
        ("a: 'x'\n", "set a=y", "a: \"y\"\n"),
        ("a: x\n", "set a=b: c # d", "a: \"b: c # d\"\n"),
        ("a: x\n", "set a=0123", "a: \"0123\"\n"),
        ("a: x\n", "set a='on'", "a: \"on\"\n"),
        ("a: x\n", "set a=[::1]:2379", "a: \"[::1]:2379\"\n"),
        ("a: # c\nb: 1\n", "set a=2", "a: 2 # c\nb: 1\n"),
        ("a: >-\n  x\n  y\n# c\nb: 1\n", "set a=z", "a: z\n# c\nb: 1\n"),
        ("a: 1\na: 2\n", "set a=3", "a: 1\na: 3\n"),
        ("a:\r\n    # c\r\n    b: 1\r\n\r\n# d\r\ne: 1\r\n", "set a.c=true", "a:\r\n    # c\r\n    b: 1\r\n    c: true\r\n\r\n# d\r\ne: 1\r\n"),
        ("a: 1", "set b.c.d=[x, 2]", "a: 1\nb:\n  c:\n    d:\n      - x\n      - 2\n"),
        ("# c\n", "set a=1", "# c\na: 1\n"),
        ("---\na: 1\n...\n", "set b=2", "---\na: 1\nb: 2\n...\n"),
        ("a:\nb: 1\n", "set a.c=2", "a:\n  c: 2\nb: 1\n"),
        ("# c\na: |\n  x", "set b=1", "b: 1\n# c\na: |\n  x"),
        ("parameters:\n  a: 1\n", "set parameters.cron.x=2", "parameters:\n  a: 1\n  cron.x: 2\n"),
        ("z:\n  a: 1\n", r"set z.b\.c=2", "z:\n  a: 1\n  b.c: 2\n"),
        ("a: {b: x}", "set a.c=y", "a: {b: x, \"c\": \"y\"}"),
        ("a: 1\n", "set a=off", "a: false\n"),
        ("{\"a\": 1}", "set a=off", "{\"a\": \"off\"}"),
        ("a: {}\n", "set a.c=1", "a: {\"c\": 1}\n"),
        ("{\"a\": [{\n\t\"b\": \"\\ud83d\\ude00\"\n}]}", "set a.0.c.d=1e3", "{\"a\": [{\n\t\"b\": \"\\ud83d\\ude00\",\n\t\"c\": {\"d\": \"1e3\"}\n}]}"),
        ("a: &x\n  b: 1\nc:\n  <<: *x\n", "set c.b=2", "a: &x\n  b: 1\nc:\n  <<: *x\n  b: 2\n"),
        ("a: &x {b: 1}\nc: *x\n", "set c.d=2", "a: &x {b: 1}\nc:\n  b: 1\n  d: 2\n"),
        ("a: 1\n# c\nb:\n  x: 1 # d\n# e\nf: 1\n", "remove b", "a: 1\n# c\n# e\nf: 1\n"),
        ("a: 1\nb: 2\na: 3", "remove a", "b: 2\n"),
        ("a:\n  b: 1\n", "remove a.b", "a: {}\n"),
        ("a: # c\n  # d\n  b: 1\ne: 1\n", "remove a.b", "a: {} # c\n  # d\ne: 1\n"),
        ("a: 1\n", "remove b.c", "a: 1\n"),
        ("a:\n- b: 1\n  c: 2\n", "remove a.0.b", "a:\n- c: 2\n"),
        ("a:\n- x\n- y\n- z\n", "remove a.1", "a:\n- x\n- z\n"),
        ("{\"a\": 1,\n \"b\": 2\n}", "remove b", "{\"a\": 1\n}"),
        ("{\"a\":[1,2]}", "remove a.0", "{\"a\":[2]}"),
        ("a:\n  # c\n  - x\n", "add a=y z", "a:\n  - y z\n  # c\n  - x\n"),
        ("a: [x]\n", "add a=y", "a: [\"y\", x]\n"),
        ("a: [10.0.1.1/32, 10.0.1.11, 110.0.1.1] # 10.0.1.1\n", "replace 10.0.1.1=h", "a: [\"h/32\", 10.0.1.11, 110.0.1.1] # 10.0.1.1\n"),
        ("listen: a,fd::1:5432\nb: fd::1:2\n", "replace fd::1=fd::9", "listen: a,fd::9:5432\nb: fd::1:2\n"),
        ("{\"a:1\": 1, \"b\": 2}", "replace a=c", "{\"b\": 2, \"c:1\": 1}"),
    ];
    for (before, command, after) in cases {
        assert_eq!(edited(before, command).as_deref(), Ok(after), "{command}");
    }
}

#[test]
fn refusal_names_the_line_and_the_edit() {
    #[rustfmt::skip]
    let cases = [
        ("z: 0\na: &x\n  b: 1\nc: *x\n", "set a.b=2", "line 3: an anchor shares this value with another key, so nothing is changed; set a.b to 2 by hand"),
        ("a: &x {b: 1}\nc:\n  d: 1\n  <<: *x\n", "remove c.b", "line 3: an anchor shares"),
        ("a: &x 1\nb: *x\n", "set a=2", "line 1: this layout cannot be edited safely"),
        ("{a: !!str }", "set b=2", "this layout cannot be edited safely"),
        ("a: 1\n", "set a.b=2", "the key before b is not a section"),
        ("a: [1]\n", "set a.1=2", "the list has no item 1"),
        ("a: 1\n", "add b=2", "that key has no list"),
        ("a: 1\n", &format!("set {}b=2", "b.".repeat(50_000)), "more than 64 parts"),
        ("z: 0\na: [x, # c\n  y]\n", "remove a.0", "line 2: this layout cannot be edited safely"),
        ("a: [1]\n", "set a.*=2", "name a single key"),
    ];
    for (text, command, expected) in cases {
        let error = edited(text, command).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn empty_file_is_not_edited() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let error = Document::edit(file.path(), |it| Ok(it.set("a", 1)?)).unwrap_err();
    assert!(error.contains("the file is empty"), "{error}");
}

#[test]
fn refusal_shows_no_secret() {
    let mut document = Document::parse("file", "a: &x 1\nb: *x\n").unwrap();
    let error = document.set_secret("a", "hidden").unwrap_err();
    assert!(!error.to_string().contains("hidden"), "{error}");
}

#[test]
fn aliases_can_follow_their_anchor() {
    let text = "a: &x\n  b: 1\nc: *x\nd: {<<: *x, e: 1}\n";
    let mut document = Document::parse("file", text).unwrap();
    document.follow_aliases();
    document.set("a.b", 2).unwrap();
    document.set("a.f", 3).unwrap();
    assert_eq!(document.as_str(), text.replace("b: 1", "b: 2\n  f: 3"));
}

#[test]
fn patch_has_only_the_changed_keys() {
    let parse = |text| Document::parse("file", text).unwrap();
    let old = parse("{a: {b: 1, c: 2, d: [1]}, e: 1}");
    let patch = parse("{a: {b: 1, d: [1, 2]}, e: 1}").patch_from(&old);
    assert_eq!(patch.unwrap(), r#"{"a": {"c": null, "d": [1, 2]}}"#);
    assert_eq!(old.patch_from(&old), None);
}

/// Layouts without anchors, each with the sections `a` and `a.b`.
const LAYOUTS: [&str; 4] = [
    "# one\na:\n  # two\n  b:\n    c: 1\n  d: [1]\ne: |\n  x\n",
    "a: {b: {c: 'x'}, d: 1} # one\r\n# two\r\n",
    "{\n\t\"a\": {\n\t\t\"b\": {}\n\t}\n}",
    "a:\n    b: {}\n    e:\n    - 1",
];

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn any_text_is_set_as_text_and_removed_again(
        layout in prop::sample::select(&LAYOUTS[..]),
        key in "(a\\.(b\\.)?)?[c-f]",
        text in "\\PC{0,6}|[-:#'\"\\\\ \n\r\t,&*!|>%0-9eon\u{85}\u{7f}\u{2028}\u{feff}\u{ffff}]{0,6}",
    ) {
        let mut document = Document::parse("file", layout).unwrap();
        document.set(&key, text.as_str()).unwrap();
        let as_yaml = yaml::parse(document.as_str(), &Place::top("file")).unwrap();
        let pointer = format!("/{}", key.replace('.', "/"));
        prop_assert_eq!(value::of(&as_yaml).pointer(&pointer).cloned(), Some(json!(text)));
        document.remove(&key).unwrap();
        for comment in ["# one", "# two"] {
            prop_assert_eq!(document.as_str().contains(comment), layout.contains(comment));
        }
    }
}
