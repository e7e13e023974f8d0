//! Which clusters a start and a reload serve if files of `conf.d` are unusable.

use super::*;

/// Loads the words of `files`. `a=1` is `conf.d/a.json` with port 1, `b=2/a` names its cluster `a`, `c=!`
/// has a typo, `d=0` has an invalid port, and `+m=3` is in the main file. Port 9 is the status page's.
///
/// The cluster `a` has run with port 1, `b` with port 2 and `m` with port 3.
fn select(folder: &Folder, files: &str, running: Option<&Config>) -> Result<Config, ConfigError> {
    let _ = fs::remove_dir_all(folder.0.join("conf.d"));
    let mut in_main = Vec::new();
    for word in files.split(' ') {
        let (file, rest) = word.split_once('=').unwrap();
        let stem = file.trim_start_matches('+');
        let (port, name) = rest.split_once('/').unwrap_or((rest, stem));
        let key = if port == "!" {
            "slef_addr"
        } else {
            "self_addr"
        };
        let text =
            format!(r#"{{"name": "{name}", "{key}": "w:{port}", "partner_addrs": ["{name}:1"]}}"#);
        if stem == file {
            folder.write(&format!("conf.d/{stem}.json"), 0o600, &text);
        } else {
            in_main.push(text);
        }
    }
    let main = format!(
        r#"{{"data_dir": "/d", "http": {{"listen": "127.0.0.1:9"}}, "clusters": [{}]}}"#,
        in_main.join(",")
    );
    let source = ConfigSource::named(Some(folder.write("config.json", 0o600, &main)));
    let claim = |it: &ClusterConfig| match (it.name.as_str(), it.self_addr.port()) {
        ("a", 1) | ("b", 2) | ("m", 3) => StateClaim::ThisAddress,
        ("a" | "b" | "m", _) => StateClaim::OtherAddress,
        _ => StateClaim::Absent,
    };
    let rules = SelectionRules {
        claim: Some(claim),
        running,
        refused: &[],
    };
    let usable = load_usable(&source, &Env::default(), rules);
    let is_whole = usable.as_ref().is_ok_and(|it| it.skipped.is_empty());
    assert_eq!(load(&source, &Env::default()).is_ok(), is_whole, "{files}");
    usable
}

/// Lists the clusters with their ports, and then the skipped files with the clusters that they keep.
fn described(config: Result<Config, ConfigError>) -> String {
    let Ok(config) = config else {
        return "refused".into();
    };
    let clusters = config.clusters.iter();
    let clusters = clusters.map(|it| format!("{}={}", it.name, it.self_addr.port()));
    let skipped = config.skipped.iter().map(|it| {
        let stem = it.path.file_stem().unwrap().display();
        format!("-{stem}({})", it.kept.join(","))
    });
    clusters.chain(skipped).collect::<Vec<_>>().join(" ")
}

#[test]
fn start_skips_unusable_files_and_the_weaker_side_of_a_conflict() {
    let folder = Folder::new();
    for (files, expected) in [
        ("a=1 b=2", "a=1 b=2"),
        ("a=1 c=! d=0 e=9", "a=1 -c() -d() -e()"),
        ("b=2 A=2", "b=2 -A()"),
        ("a=5 c=5", "a=5 -c()"),
        // Both have a state, but only one for this port.
        ("a=2 b=2", "b=2 -a()"),
        // A copy in which only the port was changed.
        ("a=1 A=4/a", "a=1 -A()"),
        ("a=1 c=4 d=4", "a=1 -c() -d()"),
        ("a=1 b=2 c=1/a", "b=2 -a() -c()"),
        ("+m=3 c=3", "m=3 -c()"),
        ("+n=1 a=1", "a=1 -config()"),
        ("c=!", "refused"),
        ("c=4 d=4", "refused"),
        ("+m=0 a=1", "refused"),
        ("+m=3 +n=3 a=1", "refused"),
    ] {
        assert_eq!(described(select(&folder, files, None)), expected, "{files}");
    }
}

#[test]
fn reload_applies_the_usable_files_and_keeps_the_cluster_of_an_unusable_one() {
    let folder = Folder::new();
    let running = select(&folder, "+m=3 a=1 other=2/b", None).unwrap();
    for (files, expected) in [
        ("+m=3 a=5 other=! c=4", "m=3 a=5 c=4 b=2 -other(b)"),
        ("a=! other=0/b", "a=1 b=2 -a(a) -other(b)"),
        ("+m=3 a=2 other=2/b", "m=3 a=1 b=2 -a(a)"),
        ("+m=3 a=2 other=1/b", "m=3 a=2 b=1"),
        // The kept cluster still uses its port, so the next one must stay too.
        (
            "+m=2 a=! other=1/b",
            "m=3 a=1 b=2 -a(a) -other(b) -config(m)",
        ),
        ("a=! c=4/a", "a=1 -a(a) -c()"),
        ("a=1 c=1/a", "a=1 -a(a) -c()"),
        // The cluster is moved out of the main file.
        ("a=1 m=!", "m=3 a=1 -m(m)"),
        ("c=!", "refused"),
    ] {
        let new = select(&folder, files, Some(&running));
        assert_eq!(described(new), expected, "{files}");
    }
}

#[test]
fn kept_cluster_outlasts_further_reloads_until_its_file_is_removed() {
    let folder = Folder::new();
    let mut config = select(&folder, "a=1 other=2/b", None).unwrap();
    for _ in 0..2 {
        let new = select(&folder, "a=1 other=!", Some(&config)).unwrap();
        assert_eq!(reload(&config, &new), Ok(ReloadPlan::default()));
        config = new;
    }
    assert_eq!(described(select(&folder, "a=1", Some(&config))), "a=1");
}
