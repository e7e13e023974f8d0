use pg_witness::appliance::remote::keys::OperatorKey;
use pg_witness::appliance::remote::request::Request;
use pg_witness::config::{self, ON_A_BOARD};
use tempfile::TempDir;

use super::*;

const CLUSTER: &str = r#""name": "orders", "self_addr": "10.0.3.9:2222""#;

fn config(top: &str, cluster: &str) -> Config {
    let partners = r#""partner_addrs": ["10.0.1.1:2222", "10.0.2.1:2222"]"#;
    let text = format!(r#"{{{top} "clusters": [{{{cluster}, {partners}}}]}}"#);
    let env = Env::default().with(ON_A_BOARD, "1");
    config::load_unwritten(Path::new("/nonexistent/pg-witness.json"), &text, &env).unwrap()
}

fn request(challenge: u128, recipient: &str, operation: Operation) -> Request {
    Request {
        challenge,
        recipients: vec![recipient.into()],
        operation,
    }
}

#[test]
fn request_needs_the_current_challenge_and_this_address() {
    let check = |challenge, recipient| {
        let request = request(challenge, recipient, Operation::Reset("orders".into()));
        rules::check_request(
            &request,
            &Challenge::new(7, Instant::now()),
            &config("", CLUSTER),
        )
    };
    assert_eq!(check(7, "10.0.3.9:2222"), Ok(()));
    assert!(check(6, "10.0.3.9:2222").unwrap_err().contains("replay"));
    let elsewhere = check(7, "10.0.4.9:2222").unwrap_err();
    assert!(
        elsewhere.contains("self_addr is 10.0.3.9:2222"),
        "{elsewhere}"
    );
}

#[test]
fn change_that_a_rollback_cannot_undo_is_refused() {
    let reset = |text| format!(r#""appliance": {{"factory_reset": "{text}"}},"#);
    for (top, cluster, refusal) in [
        (String::new(), CLUSTER.replace("3.9", "3.10"), None),
        (reset("card"), CLUSTER.into(), None),
        (reset("new"), CLUSTER.into(), Some("factory_reset")),
        (
            String::new(),
            format!(r#"{CLUSTER}, "adopt": "abcdef""#),
            Some("adopt"),
        ),
        (
            String::new(),
            CLUSTER.replace("orders", "other"),
            Some("must stay"),
        ),
        (
            r#""data_dir": "/data/other","#.into(),
            CLUSTER.into(),
            Some("must stay"),
        ),
    ] {
        let new = config(&top, &cluster);
        match (
            rules::check_change(&config("", CLUSTER), &new, Some("card")),
            refusal,
        ) {
            (Ok(()), None) => {}
            (Err(error), Some(word)) => assert!(error.contains(word), "{error}"),
            (result, _) => panic!("{top} {cluster}: {result:?}"),
        }
    }
}

#[test]
fn site_change_may_add_or_remove_only_that_site() {
    let with = |top: &str, sites: &[(&str, u16)]| {
        let partners = r#""partner_addrs": ["10.0.1.1:2222", "10.0.2.1:2222"]"#;
        let site = |(name, port): &(&str, u16)| {
            format!(r#""name": "{name}", "self_addr": "10.0.3.9:{port}", {partners}}}, {{"#)
        };
        config(top, &(String::from_iter(sites.iter().map(site)) + CLUSTER))
    };
    let current = with("", &[("shop", 2223)]);
    for (new, site, refusal) in [
        (with("", &[]), "shop", None),
        (with("", &[("shop", 2223), ("crm", 2224)]), "crm", None),
        (with("", &[("shop", 2223)]), "shop", None),
        (with("", &[("crm", 2224)]), "crm", Some("current copy")),
        (with("", &[("shop", 2225)]), "shop", Some("needs a trial")),
        (
            with(r#""appliance": {"ntp": []},"#, &[]),
            "shop",
            Some("needs a trial"),
        ),
    ] {
        match (rules::check_site_change(&current, &new, site), refusal) {
            (Ok(()), None) => {}
            (Err(error), Some(words)) => assert!(error.contains(words), "{error}"),
            (result, _) => panic!("{site} {refusal:?}: {result:?}"),
        }
    }
    assert!(rules::check_hosts(b"10.0.1.1 a\r\n\r\n", b"10.0.1.2 b\n10.0.1.1 a").is_ok());
    assert!(rules::check_hosts(b"10.0.1.1 a\n", b"10.0.1.2 a\n").is_err());
}

/// A card and its data partition.
struct Disk {
    store: Store,
    key: OperatorKey,
    _root: TempDir,
}

impl Disk {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join(CONFIGURATION), "card").unwrap();
        Self {
            store: Store {
                directory: root.path().join("remote"),
                card: root.path().into(),
            },
            key: OperatorKey::new([1; 32], [2; 32]).unwrap(),
            _root: root,
        }
    }

    fn receive(&self, text: &str) -> Fingerprint {
        let file = |name: &str| (name.into(), text.as_bytes().to_vec().into());
        let files = vec![file(CONFIGURATION), file("hosts")];
        let operation = Operation::Configure(Duration::ZERO, files.clone());
        let sealed = self
            .key
            .seal(&request(7, "a:1", operation), [3; 12])
            .unwrap();
        self.store.put_next(&sealed, &files).unwrap();
        Fingerprint::of(&sealed)
    }

    fn install(&self, text: &str) {
        self.receive(text);
        self.store.keep(&self.boot().0.unwrap()).unwrap();
    }

    /// Returns the record in effect, and the request that was rolled back.
    fn boot(&self) -> (Option<Record>, Option<Fingerprint>) {
        let key = self.key.appliance_key();
        if let Some(trial) = self.store.take_next(key) {
            return (Some(trial), None);
        }
        let kept = self.store.kept(key);
        let rolled_back = self.store.take_rolled_back(kept.as_ref());
        (kept, rolled_back)
    }

    fn booted(&self) -> (String, Option<Fingerprint>) {
        let (record, rolled_back) = self.boot();
        let text = record.map_or(b"card".to_vec(), |it| it.files[0].1.to_vec());
        (String::from_utf8(text).unwrap(), rolled_back)
    }
}

#[test]
fn unconfirmed_configuration_is_tried_once() {
    let disk = Disk::new();
    for previous in ["card", "first"] {
        let id = disk.receive("wrong");
        assert_eq!(disk.booted(), ("wrong".into(), None));
        assert_eq!(disk.booted(), (previous.into(), Some(id)));
        assert_eq!(disk.booted(), (previous.into(), None));
        disk.install("first");
    }
}

#[test]
fn power_cut_during_the_confirmation_is_no_rollback() {
    let disk = Disk::new();
    let id = disk.receive("new");
    disk.store.keep(&disk.boot().0.unwrap()).unwrap();
    fs::write(disk.store.directory.join("tried"), id.to_string()).unwrap();
    assert_eq!(disk.booted(), ("new".into(), None));
}

#[test]
fn edit_of_the_card_takes_precedence_permanently() {
    for (name, expected) in [
        (CONFIGURATION, "card"),
        ("hosts", "card"),
        (".DS_Store", "new"),
    ] {
        let disk = Disk::new();
        disk.install("new");
        fs::write(disk.store.card.join(name), "edited").unwrap();
        assert_eq!(disk.booted().0, expected, "{name}");
        let _ = fs::remove_file(disk.store.card.join(name));
        fs::write(disk.store.card.join(CONFIGURATION), "card").unwrap();
        assert_eq!(disk.booted().0, expected, "{name}");
    }
}

#[test]
fn record_of_another_key_is_not_used() {
    let mut disk = Disk::new();
    disk.install("new");
    disk.key = OperatorKey::new([9; 32], [2; 32]).unwrap();
    assert_eq!(disk.booted().0, "card");
}
