//! `check-config --online`: whether the configuration fits what is there now: ports,
//! directories, partners with their password and path MTU, TLS peers, and the clock. It changes
//! nothing, and it works beside the running witness.

use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use pysyncobj::Key;
use pysyncobj::address::Address;
use pysyncobj::utility::StatusReply;
use rustix::fs::Access;
use smol::lock::Semaphore;

use super::check::{ANSWER_TIME, CheckResult};
use super::ports::{self, PortOwner};
use super::{path_mtu, tls};
use crate::config::{ADDING_PASSWORDS, ClusterConfig, Config, HttpConfig};
use crate::disk;
use crate::driver::derive_keys;
use crate::member::eligibility::passwords::Exposure;
use crate::member::eligibility::recovery::ReportedState;
use crate::reactor;
use crate::transport::utility_client::ask_status;
use crate::util::limits::CLOCK_MIN;
use crate::util::logging;

/// The most clusters that are tested at a time, which bounds the sockets.
const CLUSTERS_AT_ONCE: usize = 32;

/// The limits that the tests of all clusters share.
struct Permits {
    clusters: Semaphore,
    paths: Semaphore,
}

/// Runs all tests, and passes each result to `report` in the order of the configuration. The tests run
/// concurrently, because each host that is down takes seconds.
pub async fn check(config: &Config, mut report: impl FnMut(CheckResult)) {
    report(clock());
    if let Some(http) = &config.http {
        report(ports::page(http, &config.clusters).await);
    }
    let permits = Rc::new(Permits {
        clusters: Semaphore::new(CLUSTERS_AT_ONCE),
        paths: Semaphore::new(path_mtu::tests_at_once(config.clusters.len())),
    });
    let start = |cluster: &ClusterConfig| {
        let (cluster, http, permits) = (cluster.clone(), config.http.clone(), permits.clone());
        let (sender, results) = smol::channel::unbounded();
        reactor::spawn(async move {
            let say = |finding: CheckResult| {
                let text = format!("{}: {}", cluster.name, finding.text);
                let _ = sender.try_send(CheckResult { text, ..finding });
            };
            check_cluster(&cluster, http.as_ref(), &permits, say).await;
        })
        .detach();
        results
    };
    let clusters = async {
        for results in Vec::from_iter(config.clusters.iter().map(start)) {
            while let Ok(result) = results.recv().await {
                report(result);
            }
        }
    };
    let ((), connections) = smol::future::zip(clusters, tls::connections(config)).await;
    connections.into_iter().for_each(report);
}

/// Tests the directory, the ports and the partners of one cluster.
async fn check_cluster(
    cluster: &ClusterConfig,
    http: Option<&HttpConfig>,
    permits: &Rc<Permits>,
    say: impl Fn(CheckResult),
) {
    let _permit = permits.clusters.acquire().await;
    say(folder(&cluster.data_dir));
    let keys = derive_keys(cluster.password.clone()).await;
    let listener = ports::raft_listener(cluster, &keys, http).await;
    say(ports::raft(&cluster.bind(), listener).await);
    if let Some(etcd3) = &cluster.etcd3 {
        let is_running = listener != PortOwner::Other || disk::is_in_use(&cluster.data_dir);
        let (listen, tls) = (&etcd3.listen, etcd3.tls.as_ref());
        say(ports::store(listen, tls, &cluster.self_addr, is_running).await);
    }
    let partners = cluster.partner_addrs.iter().cloned();
    let asked: Vec<_> = partners
        .map(|address| reactor::spawn(partner_and_path(address, keys.clone(), permits.clone())))
        .collect();
    let mut replies = Vec::new();
    for answer in asked {
        let (findings, status) = answer.await;
        findings.into_iter().for_each(&say);
        replies.extend(status.clone());
        let status = status.filter(|_| listener != PortOwner::Other);
        if let Some(finding) = status.and_then(|it| not_dialling(&it, &cluster.self_addr)) {
            say(finding);
        }
    }
    unprotected(cluster, &replies).into_iter().for_each(say);
}

/// Tests a partner and, if it replies, the network path to it.
async fn partner_and_path(
    address: Address,
    keys: Vec<Arc<Key>>,
    permits: Rc<Permits>,
) -> (Vec<CheckResult>, Option<StatusReply>) {
    let key = keys.first().cloned();
    let (finding, status) = partner(address.clone(), keys).await;
    let mut findings = vec![finding];
    if status.is_some() {
        let _permit = permits.paths.acquire().await;
        findings.push(path_mtu::check(address, key).await);
    }
    (findings, status)
}

/// That a partner answers shows nothing of the way back. Of two members, the one with the greater
/// address dials (spec 1.2).
fn not_dialling(status: &StatusReply, me: &Address) -> Option<CheckResult> {
    let partner = status.this.as_ref().filter(|partner| *partner > me)?;
    let us = status.partners.iter().find(|it| it.address == *me)?;
    (!us.connected).then(|| {
        CheckResult::bad(format!(
            "partner {partner} must connect to this witness, but has not; allow its connections \
             to port {} in the firewall",
            me.port()
        ))
    })
}

/// Fails if the partners' `replies` show a new group that will not form for lack of a password.
fn unprotected(cluster: &ClusterConfig, replies: &[StatusReply]) -> Option<CheckResult> {
    let is_empty = |it: &StatusReply| ReportedState::by(it).has_empty_log;
    if replies.is_empty() || !replies.iter().all(is_empty) {
        return None;
    }
    let exposure = Exposure::seen_by(cluster, replies)?;
    Some(CheckResult::bad(format!(
        "a new Raft group does not form, because {exposure}; see {ADDING_PASSWORDS}"
    )))
}

fn clock() -> CheckResult {
    let now = reactor::wall_clock().duration_since(UNIX_EPOCH);
    let shown = logging::now();
    match now.is_ok_and(|now| now >= CLOCK_MIN) {
        true => CheckResult::good(format!("clock: {shown}")),
        false => CheckResult::bad(format!(
            "clock: {shown} is in the past; set this host's clock, or start an NTP client"
        )),
    }
}

/// Whether this user may write the folder, or create it.
fn folder(folder: &Path) -> CheckResult {
    let absolute = std::path::absolute(folder);
    let folder = absolute.as_deref().unwrap_or(folder);
    let existing = folder.ancestors().find(|folder| folder.exists());
    let existing = existing.unwrap_or(folder);
    let allowed = rustix::fs::access(existing, Access::WRITE_OK | Access::EXEC_OK);
    let (shown, parent) = (folder.display(), existing.display());
    match (allowed, existing == folder) {
        _ if !existing.is_dir() => {
            CheckResult::bad(format!("data_dir {shown}: {parent} is not a directory"))
        }
        (Ok(()), true) => CheckResult::good(format!("data_dir {shown}: writable")),
        (Ok(()), false) => CheckResult::good(format!("data_dir {shown}: will be created")),
        (Err(error), _) => CheckResult::bad(format!(
            "data_dir {shown}: this user cannot write {parent}: {}",
            io::Error::from(error)
        )),
    }
}

/// Asks a partner who it is. It answers only if the password is right.
pub async fn partner(partner: Address, keys: Vec<Arc<Key>>) -> (CheckResult, Option<StatusReply>) {
    match ask_status(&partner, &keys, ANSWER_TIME).await {
        Ok(status) => {
            let state = status.state.as_str();
            let (version, term) = (crate::config::shown(&status.version), status.raft_term);
            let password = if keys.is_empty() {
                ""
            } else {
                ", password accepted"
            };
            let text =
                format!("partner {partner}: {state}, term {term}, version {version}{password}");
            (CheckResult::good(text), Some(status))
        }
        Err(error) => {
            let text = format!("partner {partner} {error}");
            (CheckResult::bad(text), None)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{ConfigSource, Env, load};

    #[test]
    fn a_partner_that_is_to_dial_must_be_connected() {
        use crate::member::testing::{address, member};
        for (partner, is_found) in [("X: w", true), ("X: W", false), ("A: w", false)] {
            assert_eq!(
                not_dialling(&member(partner), &address("W")).is_some(),
                is_found
            );
        }
    }

    #[test]
    fn finds_what_does_not_fit() {
        let folder = tempfile::tempdir().unwrap();
        let data_dir = folder.path().join("state/main");
        let free = || {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            listener.local_addr().unwrap().port()
        };
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let taken_port = taken.local_addr().unwrap().port();
        let file = folder.path().join("pg-witness.json");
        let findings = |port: u16| {
            let text = format!(
                "{{\"http\": {{\"listen\": \"127.0.0.1:{}\"}}, \"clusters\": [{{\"name\": \
                 \"main\", \"self_addr\": \"127.0.0.1:{port}\", \"bind_addr\": \
                 \"127.0.0.1:{port}\", \"partner_addrs\": [\"127.0.0.1:{}\"], \"data_dir\": \
                 \"{}\"}}]}}",
                free(),
                free(),
                data_dir.display()
            );
            std::fs::write(&file, text).unwrap();
            let source = ConfigSource::named(Some(file.clone()));
            let config = load(&source, &Env::default()).unwrap();
            let mut lines = Vec::new();
            reactor::block_on(check(&config, |finding| lines.push(finding.line())));
            lines
        };
        let lines = findings(free());
        let [clock, http, folder, port, partner] = lines.as_slice() else {
            panic!("{lines:?}");
        };
        assert!(clock.starts_with("ok      clock: 20"), "{clock}");
        assert!(http.starts_with("ok      http 127.0.0.1:"), "{http}");
        assert!(
            folder.ends_with("state/main: will be created\n"),
            "{folder}"
        );
        assert!(port.ends_with(": free\n"), "{port}");
        assert!(
            partner.starts_with("failed  main: partner 127.0.0.1:"),
            "{partner}"
        );
        assert!(partner.contains("cannot be reached"), "{partner}");

        // Whoever has the port hangs up: no witness of ours.
        std::thread::spawn(move || taken.incoming().for_each(drop));
        let lines = findings(taken_port);
        assert!(
            lines[3].contains("another program is using this port"),
            "{lines:?}"
        );
    }
}
