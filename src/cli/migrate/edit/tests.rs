use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

use super::*;

const ADDRESS: &str = "127.0.0.1:2379";
const TEXT: &str = "scope: orders # \u{e9}\nrestapi: {listen: '0.0.0.0:8008'}\nraft:\n  \
                        self_addr: 10.0.0.1:2222\n  password: 'a: b'\n";

fn file(text: &str) -> (tempfile::TempDir, Result<PatroniFile, ConfigError>) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("patroni.yml");
    fs::write(&path, text).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
    let read = PatroniFile::read(&path);
    (folder, read)
}

fn edited(path: &Path) -> Edited<'static> {
    Edited::of(Box::leak(PatroniFile::read(path).unwrap().into())).unwrap()
}

fn add(path: &Path) -> Edited<'static> {
    edited(path).with_etcd3(&Etcd3Section::new("1234")).unwrap()
}

fn remove(path: &Path) -> Edited<'static> {
    edited(path).without_etcd3(ADDRESS).unwrap()
}

#[test]
fn adding_and_removing_etcd3_preserves_the_file() {
    for text in [TEXT, TEXT.trim_end()] {
        let (folder, read) = file(text);
        let patroni = read.unwrap();
        let path = folder.path().join("patroni.yml");
        assert_eq!(patroni.rest_api(), Some("0.0.0.0:8008"));
        assert!(!patroni.has_etcd3());
        add(&path).write().unwrap();
        let written = fs::read_to_string(&path).unwrap();
        assert!(written.starts_with(TEXT) && written.ends_with("password: \"1234\"\n"));
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o640);

        let patroni = PatroniFile::read(&path).unwrap();
        assert!(patroni.has_etcd3());
        remove(&path).write().unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), TEXT);
    }
}

#[test]
fn a_section_of_the_operator_becomes_a_comment() {
    let text = format!("etcd3:\n  hosts: {ADDRESS}\n\n  protocol: http\n# Ours\n{TEXT}");
    let changed = remove(&file(&text).0.path().join("patroni.yml"));
    assert_eq!(
        changed.parts[0].document.as_str(),
        format!("# etcd3:\n#   hosts: {ADDRESS}\n\n#   protocol: http\n# Ours\n{TEXT}")
    );
}

#[test]
fn a_directory_gets_the_section_in_one_file_and_loses_it_in_all() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let text = |name| fs::read_to_string(path(name)).unwrap();
    let read = || PatroniFile::read(folder.path()).unwrap();
    fs::write(path("1.yml"), TEXT).unwrap();
    fs::write(path("2.yml"), "restapi: {listen: 'a:1'}\n").unwrap();
    assert_eq!(read().rest_api(), Some("a:1"));

    let changed = add(folder.path());
    assert_eq!(
        Vec::from_iter(changed.changed_files()),
        [(&*path("2.yml"), None)]
    );
    changed.write().unwrap();
    assert!(read().has_etcd3());

    fs::write(path("4.yml"), "etcd3:\n  protocol: http\n").unwrap();
    remove(folder.path()).write().unwrap();
    assert!(!read().has_etcd3());
    assert_eq!(text("1.yml"), TEXT);
    assert_eq!(text("2.yml"), "restapi: {listen: 'a:1'}\n");
    assert_eq!(text("4.yml"), "# etcd3:\n#   protocol: http\n\n{}\n");
}

#[test]
fn password_goes_into_a_private_file_and_only_files_with_one_are_restricted() {
    let (directory, _) = file(TEXT);
    let path = |name| directory.path().join(name);
    let mode = |name| path(name).metadata().unwrap().mode() & 0o777;
    for (before, after) in [([0o600, 0o644], [0o600, 0o644]), ([0o644; 2], [0o600; 2])] {
        for (name, text, mode) in [
            ("patroni.yml", TEXT, before[0]),
            ("tags.yml", "tags: {}\n", before[1]),
            // An interrupted run can have left this.
            ("tags.yml.partial", "", 0o666),
        ] {
            fs::write(path(name), text).unwrap();
            fs::set_permissions(path(name), fs::Permissions::from_mode(mode)).unwrap();
        }
        let changed = add(directory.path()).restricted(&path("journal"), &Accounts::of_host());
        changed.write().unwrap();
        assert_eq!(["patroni.yml", "tags.yml"].map(mode), after);
    }
}

#[test]
fn file_in_braces_gets_and_loses_the_section() {
    let text = "{raft: {self_addr: '10.0.0.1:2222'}}\n";
    let (directory, _) = file(text);
    let path = directory.path().join("patroni.yml");
    add(&path).write().unwrap();
    assert!(PatroniFile::read(&path).unwrap().etcd3_login().is_some());
    remove(&path).write().unwrap();
    assert_eq!(fs::read_to_string(path).unwrap(), text);
}

#[test]
fn preferred_dcs_is_rejected() {
    let error = file(&format!("{TEXT}etcd:\n  host: a\n")).1.err().unwrap();
    assert!(
        error
            .to_string()
            .contains("patroni.yml: etcd: Patroni uses the DCS"),
        "{error}"
    );
}

#[test]
fn patroni_and_the_store_must_agree_on_tls() {
    for (etcd3, uses_tls) in [
        ("", false),
        ("etcd3: {url: 'http://a', protocol: https}", false),
        ("etcd3: {hosts: a, protocol: https}", true),
        ("etcd3: {proxy: 'https://u:secret@a'}", true),
    ] {
        let patroni = file(&format!("{TEXT}{etcd3}\n")).1.unwrap();
        assert!(patroni.check_tls(uses_tls).is_ok(), "{etcd3}");
        let error = patroni.check_tls(!uses_tls).unwrap_err().to_string();
        assert!(
            error.contains(" TLS") && !error.contains("secret"),
            "{error}"
        );
    }
}
