use std::os::unix::fs::symlink;

use super::*;

/// A data directory of PostgreSQL 17 whose tablespace 16385 links to `a volume`.
struct Server(tempfile::TempDir);

impl Server {
    fn with(directories: &[&str]) -> Self {
        let here = tempfile::tempdir().unwrap();
        let path = |name: &str| here.path().join(name);
        for directory in ["data/pg_tblspc/16400"].iter().chain(directories) {
            fs::create_dir_all(path(directory)).unwrap();
        }
        fs::write(path("data/PG_VERSION"), "17\n").unwrap();
        symlink(path("a volume"), path("data/pg_tblspc/16385")).unwrap();
        fs::write(path("not-required"), "tablespace 1638\n").unwrap();
        Self(here)
    }

    fn starts(&self, arguments: &str) -> bool {
        let script = SCRIPT.replace("=/etc/patroni/", "=");
        let output = Command::new("sh")
            .args(["-c", &script.replace("\nexec ", "\n: "), WRAPPER])
            .args(arguments.split(' '))
            .current_dir(self.0.path())
            .output()
            .unwrap();
        let is_refused = output
            .stderr
            .starts_with(b"FATAL:  this host lacks the files of tablespace 16385 in /");
        assert_eq!(output.status.success(), !is_refused, "{output:?}");
        !is_refused
    }
}

#[test]
fn start_needs_the_subdirectory_of_this_version_in_each_tablespace() {
    for (directories, starts) in [
        (&[][..], false),
        (&["a volume"], false),
        (&["a volume/lost+found"], false),
        (&["a volume/PG_16_202307071"], false),
        (&["a volume/PG_17_202406281"], true),
    ] {
        let server = Server::with(directories);
        for arguments in ["-D data --listen_addresses=*", "--single -D data template1"] {
            assert_eq!(server.starts(arguments), starts, "{directories:?}");
        }
        assert!(server.starts("-D data -C port") && server.starts("--version"));
    }
}

#[test]
fn listed_tablespace_is_not_required() {
    let server = Server::with(&[]);
    fs::write(server.0.path().join("not-required"), "tablespace 16385").unwrap();
    assert!(server.starts("-D data"));
}

#[test]
fn only_a_running_server_is_exempted_from_what_it_lacks() {
    let server = Server::with(&[]);
    let (data, file) = (server.0.path().join("data"), server.0.path().join("file"));
    let text = format!(
        "restapi: {{listen: 'a:8008'}}\npostgresql: {{data_dir: {}}}",
        data.display()
    );
    fs::write(&file, text).unwrap();
    let missing = || missing_items(&file, &PatroniAccess::read(&file).unwrap()).unwrap();
    assert_eq!(missing(), "");
    fs::write(data.join("postmaster.pid"), "").unwrap();
    assert_eq!(missing(), "tablespace 16385\n");
}
