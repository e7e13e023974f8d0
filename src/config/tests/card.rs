//! The appliance's file, as `check-config` reads it on another host and as PID 1 reads an invalid one.

use std::fs;

use super::Folder;
use crate::cli::check_config;
use crate::config::{Addressing, Config, ConfigSource, Env, ON_A_BOARD, appliance_alone};

const CLUSTER: &str = r#""self_addr": "10.0.3.9:2222", "partner_addrs": ["10.0.1.1:2222"]"#;

fn on_appliance() -> Env {
    Env::default().with(ON_A_BOARD, "1")
}

fn check(card: &Folder, settings: &str) -> Result<Config, String> {
    let text = format!(r#"{{"clusters": [{{"name": "a", {CLUSTER}}}], {settings}}}"#);
    let source = ConfigSource::named(Some(card.write("pg-witness.json", 0o755, &text)));
    check_config::load(&source, &on_appliance()).map_err(|error| error.to_string())
}

#[test]
fn only_paths_on_the_boot_partition_are_accepted() {
    let card = Folder::new();
    // A card's files are often mounted readable for all.
    let token = card.write("Token", 0o755, "hunter2");
    let check = |path: &str| check(&card, &format!(r#""http": {{"token_file": "{path}"}}"#));
    for path in [
        "/boot/Token",
        "/boot/token",
        "boot/./Token",
        "/etc/pg-witness/Token",
        "/etc/pg-witness/../boot/Token",
    ] {
        let http = check(path).unwrap().http.unwrap();
        assert_eq!(http.token_file.as_ref(), Some(&token), "{path}");
    }
    for (path, wanted) in [
        ("Token", "write /boot/NAME"),
        (token.to_str().unwrap(), "write /boot/NAME"),
        ("/boot/../Token", "write /boot/NAME"),
        ("/boot/missing", "no such file"),
    ] {
        let error = check(path).unwrap_err();
        assert!(error.contains(wanted), "{path}: {error}");
    }
}

#[test]
fn every_kind_of_path_is_checked() {
    let card = Folder::new();
    for settings in [
        r#""probe": {"sslrootcert": "ca.crt"}"#,
        r#""probe": {"sslcert": "/boot/a", "sslkey": "a"}"#,
        r#""notify": {"http": [{"url": "https://a/", "ca_file": "ca.crt"}]}"#,
        r#""appliance": {"update_ca_file": "ca.crt"}"#,
    ] {
        let error = check(&card, settings).unwrap_err();
        assert!(error.contains("write /boot/NAME"), "{settings}: {error}");
    }
    let error = check(&card, r#""data_dir": "/boot/state""#).unwrap_err();
    assert!(error.contains("read-only"), "{error}");
    for root in ["system", "/etc/ssl/certs/ca-certificates.crt"] {
        check(&card, &format!(r#""probe": {{"sslrootcert": "{root}"}}"#)).unwrap();
    }
    let other = r#"{"self_addr": "10.0.3.9:2", "partner_addrs": [], "password_file": "b"}"#;
    card.write("conf.d/b.json", 0o755, other);
    let error = check(&card, r#""log": {}"#).unwrap_err();
    assert!(error.contains("write /boot/NAME"), "{error}");
}

#[test]
fn invalid_file_gets_a_fitting_error_and_keeps_its_static_address() {
    let valid = format!(
        r#"{{"clusters": [{{"name": "a", {CLUSTER}}}],
        "appliance": {{"wireguard": {{"address": "10.99.0.9/24", "peers": []}},
        "address": "10.0.3.9/24", "gateway": "10.0.3.1"}}}}"#
    );
    let edit = |from, to| valid.replace(from, to).into_bytes();
    let rtf = valid.replace('{', "\\{").replace('}', "\\}");
    let rtf = rtf.replace("\"address\"", "\\'93address\\'94");
    let rtf = format!("{{\\rtf1\\ansi{{\\fonttbl}}\n{rtf}}}");
    let utf16 = format!("\u{feff}{valid},");
    let utf16 = utf16.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let gateway = Some([10, 0, 3, 1].into());
    for (bytes, wanted, gateway) in [
        (
            edit("\"10.0.3.9/24\"", "“10.0.3.9/24”"),
            "straight",
            gateway,
        ),
        (edit("\"a\"", "\"a”"), "line 1, column", gateway),
        (rtf.into_bytes(), "plain text", gateway),
        (utf16, "trailing", gateway),
        (edit("}],", "}]"), "expected `,`", gateway),
        (edit("\"a\", ", "\"a”\" "), "expected `,`", gateway),
        (edit("\"peers\"", "\"peer\""), "peer", gateway),
        (
            edit("},\n", "},\n// \"address\": \"off\"\n"),
            "comments",
            gateway,
        ),
        (edit("10.0.3.1", "10.0.4.1"), "gateway", None),
    ] {
        let card = Folder::new();
        let file = card.write("pg-witness.json", 0o600, "");
        fs::write(&file, bytes).unwrap();
        let source = ConfigSource::named(Some(file.clone()));
        let error = check_config::load(&source, &on_appliance()).unwrap_err();
        assert!(error.to_string().contains(wanted), "{wanted}: {error}");
        let expected = Addressing::Static {
            address: [10, 0, 3, 9].into(),
            prefix: 24,
            gateway,
        };
        let found = appliance_alone(&file, &on_appliance());
        assert_eq!(found.ipv4, expected, "{wanted}");
    }
}
