use std::fs;

use super::snapshots::assert_snapshots;
use super::{FUNCTIONS, TAKEOVER, text};
use crate::cli::new_cluster::tests::{ORDERS, ordered};
use crate::cli::new_cluster::{ClusterSecrets, files, patroni};
use crate::patroni::settings::catch_up;

/// Runs the lines of the first server's script that contain `word`, after `prelude`, and returns
/// their output.
fn run_script(words: &str, word: &str, prelude: &str) -> String {
    let cluster = ordered(words).unwrap();
    let text = text(&cluster, &cluster.servers[0]);
    let commands = Vec::from_iter(text.lines().filter(|it| it.contains(word))).join("\n");
    let mut shell = std::process::Command::new("sh");
    let output = shell
        .arg("-euc")
        .arg([FUNCTIONS, TAKEOVER, prelude, &commands].join("\n"));
    let output = output.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn firewall_admits_only_the_other_hosts_and_the_clients() {
    let bin = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink("/bin/echo", bin.path().join("firewall-cmd")).unwrap();
    let prelude = format!(
        "PATH={}:$PATH; ufw() {{ false; }}; systemctl() {{ :; }}; getent() {{ echo 10.0.0.2 STREAM; }}",
        bin.path().display()
    );
    for (hosts, family, [second, witness, clients]) in [
        (
            "b=10.0.0.1 c=c d=10.0.0.3",
            4,
            ["10.0.0.2", "10.0.0.3", "10.1.0.0/16"],
        ),
        (
            "b=fd00::1 c=fd00::2 d=fd00::3",
            6,
            ["fd00::2", "fd00::3", "fd01::/64"],
        ),
    ] {
        let rules = |source, ports: &[u16]| {
            String::from_iter(ports.iter().map(|port| {
                format!(
                    "--permanent --add-rich-rule=rule family=ipv{family} source address={source} \
                     port port={port} protocol=tcp accept\n"
                )
            })) + "--reload\n"
        };
        let all = [2222, 5432, 8008];
        let calls = run_script(
            &format!("a {hosts} --os rhel-9 --clients {clients}"),
            "admit ",
            &prelude,
        );
        assert_eq!(
            calls,
            rules(second, &all) + &rules(witness, &all) + &rules(clients, &all[1..])
        );
    }
}

#[test]
fn postmaster_is_recognized_unless_the_clock_has_been_set() {
    let here = tempfile::tempdir().unwrap();
    let prelude = format!(
        r#"cd '{}'; now=$(date +%s); sleep 60 >/dev/null 2>&1 &
        for step in -10 0 10; do
            printf '%s\n' $! /data $((now + step)) 5432 > postmaster.pid
            if has_recorded_start_time postmaster.pid; then echo $step; fi
        done; kill $!"#,
        here.path().display()
    );
    assert_eq!(run_script(ORDERS, "no line", &prelude), "0\n");
}

#[test]
fn interrupted_copy_is_repeated_and_an_installed_file_is_kept() {
    let here = tempfile::tempdir().unwrap();
    // Without room for one block, the first attempt fails after it has created its file.
    let prelude = format!(
        "cd '{}'; echo whole > file
        if (ulimit -f 0; add $(id -u) file target); then exit 1; fi
        add $(id -u) file target; echo edited >> target; add $(id -u) file target; cat target",
        here.path().display()
    );
    assert_eq!(run_script(ORDERS, "no line", &prelude), "whole\nedited\n");
}

#[test]
fn interrupted_unpacking_leaves_no_file_and_is_repeated() {
    let here = tempfile::tempdir().unwrap();
    // The copy ends as on a full disk.
    let prelude = format!(
        r#"cd '{}'; mkdir -p 'etc/a b'; echo whole > 'etc/a b/file'; tar -cPf tar "$PWD/etc/a b"; rm -r etc/*
        set +e; (set -e; cp() {{ (ulimit -f 0; command cp "$@"); }}; unpack tar); echo $?; set -e
        ls etc; unpack tar; cat etc/*/file"#,
        here.path().display()
    );
    assert_eq!(run_script(ORDERS, "no line", &prelude), "1\nwhole\n");
}

#[test]
fn patroni_requires_the_mounts_of_a_directory_and_of_its_target() {
    let here = tempfile::tempdir().unwrap();
    let link = here.path().join("link");
    std::os::unix::fs::symlink("/srv/a \"b\" 5%", &link).unwrap();
    let link = link.display();
    let prelude = format!("write() {{ printf '%s\\n' \"$3\"; }}; start_after_mounts '{link}'");
    let lines = run_script(ORDERS, "start_after_mounts", &prelude);
    for path in [
        &link.to_string(),
        r#"/srv/a \"b\" 5%%"#,
        "/var/lib/postgresql/patroni/orders",
    ] {
        assert!(
            lines.contains(&format!("RequiresMountsFor=\"{path}\"\n")),
            "{lines}"
        );
    }
}

#[test]
fn scripts_equal_their_snapshots() {
    let names = "orders pg1=pg1.example.org pg2=pg2.example.org witness=witness.example.org";
    for (name, words) in [
        ("new", format!("{ORDERS} --clients 10.0.4.0/24")),
        ("new-rhel-tls", format!("{names} --os rhel-10 --tls")),
    ] {
        let mut files = files::all(&ordered(&words).unwrap(), &ClusterSecrets::default());
        files.retain(|(name, _)| !name.starts_with("pg2"));
        assert_snapshots(name, &files);
    }
}

#[test]
fn host_name_that_cloud_init_would_remove_is_refused() {
    let here = tempfile::tempdir().unwrap();
    let prelude = format!(
        "cd '{}'; mkdir -p cloud/templates; {}
        refuse() {{ echo \"$step\"; }}
        step=unmanaged; printf '127.0.1.1 own\\n10.0.2.1 pg2\\n' > hosts; require_lasting_entry pg2
        step=managed; echo '# manage_etc_hosts' >> hosts; require_lasting_entry pg2
        step=others; require_lasting_entry own; require_lasting_entry in-dns
        step=repaired; grep pg2 hosts > cloud/templates/hosts.debian.tmpl; require_lasting_entry pg2",
        here.path().display(),
        FUNCTIONS.replace("/etc/", "./")
    );
    assert_eq!(run_script(ORDERS, "no line", &prelude), "managed\n");
}

#[test]
fn script_names_the_hosts_that_only_dns_resolves() {
    let (here, hosts) = (tempfile::tempdir().unwrap(), "a pg1=pg1 pg2=pg2.lan w=w");
    let file = here.path().join("hosts");
    let prelude = format!(r#"sed() {{ command sed "$1" '{}'; }}"#, file.display());
    for (entries, expected) in [
        ("", Some("pg2.lan w,")),
        ("10.0.2.1\tpg2 PG2.lan\r\n# 10.0.3.9 w\n", Some("w,")),
        ("10.0.2.1 pg2.lan.org # w\nfd00::3 w\n", Some("pg2.lan w,")),
        (" 10.0.2.1 pg2.lan\n10.0.3.9 w", None),
    ] {
        fs::write(&file, entries).unwrap();
        let output = run_script(hosts, "report_dns", &prelude);
        match expected {
            Some(names) => assert!(output.contains(&format!("resolve {names}")), "{output}"),
            None => assert_eq!(output, ""),
        }
    }
}

#[test]
fn catch_up_script_has_the_revision_of_new_cluster() {
    let (script, cluster) = (include_str!("catch-up.sh"), ordered(ORDERS).unwrap());
    let generated = patroni::text(&cluster, &cluster.servers[0], &ClusterSecrets::default());
    let (section, revision) = (catch_up::SECTION, catch_up::REVISION);
    assert!(generated.contains(&format!("{section}: {{generated: {revision}}}")));
    assert!(script.contains(&format!("\nrevision={revision}\n")));
    assert!(script.contains(&format!("\"{section}.")));
}
