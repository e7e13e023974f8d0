//! How a file becomes text: its size, its encoding, and the bytes of a password.

use std::fs;
use std::path::PathBuf;

use super::Folder;
use crate::config::schema::keys;
use crate::config::source::file;
use crate::config::syntax::json;
use crate::config::{ConfigSource, Env, Place, load, read_password};
use crate::util::limits;

#[test]
fn oversized_file_is_rejected() {
    // S10
    let folder = Folder::new();
    let text = "#".repeat(limits::CONFIG_BYTES_MAX + 1);
    let path = folder.write("patroni.yml", 0o600, &text);
    let source = ConfigSource {
        file: Some(path.clone()),
        ..ConfigSource::default()
    };
    let place = Place::top(path.display().to_string());
    assert_eq!(
        load(&source, &Env::default()),
        Err(place.too_large(limits::CONFIG_BYTES_MAX))
    );
}

/// 192.0.2.0/24 is reserved for documentation (RFC 5737), so it is not a local address.
#[test]
fn the_file_of_a_data_node_is_refused_until_its_address_is_changed() {
    let folder = Folder::new();
    for (self_host, server_host, is_refused) in [
        ("192.0.2.1", "192.0.2.1", true),
        ("[2001:db8::1]", "[2001:db8::1]", true),
        ("192.0.2.9", "192.0.2.1", false),
        ("127.0.0.1", "127.0.0.1", false),
    ] {
        let text = format!(
            "raft: {{self_addr: '{self_host}:2222', partner_addrs: ['192.0.2.2:2222'], data_dir: /d}}\n\
             postgresql: {{connect_address: '{server_host}:5432'}}"
        );
        let file = folder.write("patroni.yml", 0o600, &text);
        let loaded = load(&ConfigSource::named(Some(file)), &Env::default());
        let told = loaded
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default();
        assert_eq!(
            told.contains("a server's file"),
            is_refused,
            "{self_host}: {told}"
        );
        assert_eq!(told.is_empty(), !is_refused, "{told}");
    }
}

/// The configuration may be a pipe, such as `<(...)`. Reading must not block on a pipe without a
/// writer, because the thread that votes also reads the file at a reload.
#[test]
fn a_pipe_is_read_and_one_without_a_writer_is_empty() {
    use rustix::fs::{CWD, FileType, Mode, mknodat};
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("pipe");
    mknodat(CWD, &path, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();
    let reading = || {
        let (path, (told, heard)) = (path.clone(), std::sync::mpsc::channel());
        std::thread::spawn(move || told.send(file::read(&path).unwrap().text));
        heard
    };
    let limit = std::time::Duration::from_secs(10);
    assert_eq!(*reading().recv_timeout(limit).unwrap(), "");
    // Open both ends, so that the open does not block waiting for a reader.
    let mut both = std::fs::File::options();
    let mut writer = both.read(true).write(true).open(&path).unwrap();
    std::io::Write::write_all(&mut writer, b"raft:\n").unwrap();
    let heard = reading();
    while rustix::io::ioctl_fionread(&writer).unwrap() > 0 {
        std::thread::yield_now();
    }
    drop(writer);
    assert_eq!(*heard.recv_timeout(limit).unwrap(), "raft:\n");
}

#[test]
fn byte_order_mark_selects_the_encoding() {
    let folder = Folder::new();
    let saved = |name: &str, text: &str, encoding: &str| {
        let text = format!("\u{feff}{text}\r\n");
        let bytes: Vec<u8> = match encoding {
            "UTF-8" => text.into(),
            "UTF-16LE" => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            "UTF-16BE" => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            _ => b"Z\xfcrich".into(),
        };
        let path = folder.write(name, 0o600, "");
        fs::write(&path, bytes).unwrap();
        path
    };
    let json = r#"{"data_dir": "/d", "clusters": [{"name": "a", "self_addr": "a:1", "partner_addrs": ["b:1"]}]}"#;
    let read = |path| load(&ConfigSource::named(Some(path)), &Env::default());
    let password = |encoding| read_password(&saved("p", "Zürich", encoding), "t", &Env::default());
    for encoding in ["UTF-8", "UTF-16LE", "UTF-16BE"] {
        assert_eq!(password(encoding).unwrap().expose(), "Zürich".as_bytes());
        for name in ["pg-witness.json", "config"] {
            assert!(read(saved(name, json, encoding)).is_ok(), "{name}");
        }
    }
    assert!(password("Windows-1252").is_err());
    let refused = read(saved("config", json, "Windows-1252"))
        .unwrap_err()
        .to_string();
    assert!(refused.contains("save it as UTF-8"), "{refused}");
}

#[test]
fn pairs_of_surrogates_are_one_character() {
    let read = |password: &str| {
        let json = format!(
            "{{\"data_dir\": \"/d\", \"clusters\": [{{\"name\": \"a\", \"self_addr\": \"a:1\", \
             \"partner_addrs\": [\"b:1\"], \"password\": \"{password}\"}}]}}"
        );
        let top = json::read(&json, &Place::top("t"), keys::FILE);
        top.map(|mut top| top.take("clusters").text("password").unwrap().value.clone())
    };
    for (written, meant) in [
        ("\\ud83d\\udd11", "\u{1f511}"),
        ("x\\ud83d\\udd11y\\u00e9", "x\u{1f511}yé"),
        // An escaped backslash before it: six plain characters.
        ("\\\\ud83d\\\\udd11", "\\ud83d\\udd11"),
        ("\\\\\\ud83d\\udd11", "\\\u{1f511}"),
    ] {
        let password = read(written).unwrap();
        assert_eq!(password.as_bytes(), meant.as_bytes(), "{written}");
    }
    for lone in ["\\ud83d", "\\udd11\\ud83d", "\\ud83dx", "\\ud83d\\u0041"] {
        assert!(read(lone).is_err(), "{lone}");
    }
}

#[test]
fn the_password_is_the_bytes_that_python_would_use() {
    let folder = Folder::new();
    let file = folder.write("main.password", 0o600, "hunter2 \r\n");
    let json = format!(
        "{{\"data_dir\": \"/d\", \"clusters\": [{{\"name\": \"a\", \"self_addr\": \"a:1\", \
         \"partner_addrs\": [\"b:1\"], \"password_file\": \"{}\"}}, {{\"name\": \"b\", \
         \"self_addr\": \"a:2\", \"partner_addrs\": [\"b:1\"], \
         \"password\": \"hunter2 \\u00e9\\t\\\"\"}}]}}",
        file.display()
    );
    let path = folder.write("pg-witness.json", 0o600, &json);
    let source = |path: &PathBuf| ConfigSource {
        file: Some(path.clone()),
        ..ConfigSource::default()
    };
    let config = load(&source(&path), &Env::default()).unwrap();
    let password = |at: usize| config.clusters[at].password.as_ref().unwrap().expose();
    assert_eq!(password(0), b"hunter2 ");
    assert_eq!(password(1), "hunter2 é\t\"".as_bytes());

    let yaml = "raft: {self_addr: 'a:1', data_dir: /d, password: '0123'}";
    let path = folder.write("patroni.yml", 0o600, yaml);
    let config = load(&source(&path), &Env::default()).unwrap();
    let password = config.clusters[0].password.as_ref().unwrap();
    assert_eq!(password.expose(), b"0123");
}

#[test]
fn blank_lines_may_follow_a_password() {
    let folder = Folder::new();
    for (text, expected) in [
        ("hunter2\n\n", Some("hunter2")),
        ("hunter2 \r\n\r\n \t\n", Some("hunter2 ")),
        ("hunter2\n\nmore\n", None),
        ("\nhunter2\n", None),
        ("\n\n", None),
    ] {
        let file = folder.write("password", 0o600, text);
        let password = read_password(&file, "t", &Env::default()).ok();
        let password = password.as_ref().map(|it| it.expose());
        assert_eq!(password, expected.map(str::as_bytes), "{text:?}");
    }
}

#[test]
fn one_file_fits_the_maximum_number_of_clusters() {
    let cluster = |index: usize| {
        let port = 10_000 + index;
        serde_json::json!({
            "name": format!("production-orders-{index}"),
            "self_addr": format!("witness.databases.example.org:{port}"),
            "partner_addrs": [
                format!("orders-{index}-a.databases.example.org:2222"),
                format!("orders-{index}-b.databases.example.org:2222"),
            ],
            "password": format!("{index:032}"),
        })
    };
    let clusters: Vec<_> = (0..limits::CLUSTERS_MAX).map(cluster).collect();
    let text = format!(
        "{:#}",
        serde_json::json!({"data_dir": "/d", "clusters": clusters})
    );
    let folder = Folder::new();
    let source = ConfigSource::named(Some(folder.write("config", 0o600, &text)));
    let config = load(&source, &Env::default()).unwrap();
    assert_eq!(config.clusters.len(), limits::CLUSTERS_MAX);
}

#[test]
fn an_error_names_the_limit_that_was_exceeded() {
    let long = "a".repeat(5000);
    let values = |key| format!("{key}: [{}]", "1,".repeat(40_000));
    let folder = Folder::new();
    let json = |name, rest: String| {
        let cluster = r#"{"name": "a", "self_addr": "a:1", "bootstrap": "new"}"#;
        let text = format!(r#"{{"data_dir": "/d", "clusters": [{cluster}], {rest}}}"#);
        folder.write(name, 0o600, &text)
    };
    let hosts = format!(r#""http": {{"hosts": [{}""]}}"#, "\"\",".repeat(5000));
    let url = format!(r#""appliance": {{"update_from": "http://u/{long}"}}"#);
    let hostname = format!(r#""appliance": {{"hostname": "{long}"}}"#);
    folder.write("patroni/1.yml", 0o600, &values("a"));
    let last = folder.write("patroni/2.yml", 0o600, &values("b"));
    for (path, limit) in [
        (json("1", hosts), "4096 elements"),
        (json("2", format!(r#""zone": "\n{long}""#)), "4096 bytes"),
        (json("3", url), "2048 bytes"),
        (json("4", hostname), "63 bytes"),
        (json("5", long.repeat(300)), "1048576 bytes"),
        (last.parent().unwrap().into(), "65536 keys and values"),
    ] {
        let error = load(&ConfigSource::named(Some(path)), &Env::default()).unwrap_err();
        let error = error.to_string();
        assert!(error.contains(&format!("the limit of {limit}")), "{error}");
    }
}
