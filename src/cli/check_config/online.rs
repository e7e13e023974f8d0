//! `check-config --online`: whether the configuration fits what is there now: ports,
//! folders, partners with their password, and the clock. It asks and changes nothing, and
//! it works beside the running witness.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::Access;

use crate::address::Address;
use crate::config::{Bind, ClusterConfig, Config, HttpConfig};
use crate::disk;
use crate::driver::derive_keys;
use crate::http::client::{self, PagePlace};
use crate::http::server::try_listen;
use crate::links::utility_client::{ask_or_why, ask_status};
use crate::logging;
use crate::reactor;
use crate::text::authority;
use crate::wire::Key;
use crate::wire::utility::{PG_WITNESS, StatusReply, UtilityRequest};

/// Longest that a node may take to answer.
pub const ANSWER_TIME: Duration = Duration::from_secs(5);

/// 2025-01-01: a clock that shows less was never set, as on a board without a battery.
const CLOCK_MIN: Duration = Duration::from_secs(1_735_689_600);

/// What was found about one thing: a sentence, and whether it is as it should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckResult {
    /// Whether it is as it should be.
    pub is_good: bool,
    /// What was looked at and what was found, with the remedy.
    pub text: String,
}

impl CheckResult {
    /// It is as it should be.
    pub fn good(text: String) -> Self {
        let is_good = true;
        Self { is_good, text }
    }

    /// It is not; the text ends in the remedy.
    pub fn bad(text: String) -> Self {
        let is_good = false;
        Self { is_good, text }
    }

    /// As a line of the report.
    pub fn line(&self) -> String {
        let word = if self.is_good { "ok    " } else { "failed" };
        format!("{word}  {}\n", self.text)
    }
}

/// Looks at everything and hands each finding to `report` as it comes.
pub async fn check(config: &Config, mut report: impl FnMut(CheckResult)) {
    report(clock());
    if let Some(http) = &config.http {
        report(page(http).await);
    }
    for cluster in &config.clusters {
        let name = &cluster.name;
        let mut say = |finding: CheckResult| {
            report(CheckResult {
                text: format!("{name}: {}", finding.text),
                ..finding
            });
        };
        say(folder(&cluster.data_dir));
        let keys = derive_keys(cluster.password.clone()).await;
        let is_running = is_running(cluster, &keys).await;
        say(port("port", &cluster.bind(), is_running).await);
        if let Some(etcd3) = &cluster.etcd3 {
            say(port("etcd3", &etcd3.listen, is_running).await);
        }
        let partners = cluster.partner_addrs.iter().cloned();
        // All at once: one that is down takes its time.
        let asked: Vec<_> = partners
            .map(|partner_addr| reactor::spawn(partner(partner_addr, keys.clone())))
            .collect();
        for answer in asked {
            let (finding, status) = answer.await;
            say(finding);
            let status = status.filter(|_| is_running);
            if let Some(finding) = status.and_then(|it| not_dialling(&it, &cluster.self_addr)) {
                say(finding);
            }
        }
    }
}

/// That a partner answers shows nothing of the way back. Of two members, the one with the greater
/// address dials (spec 1.2).
fn not_dialling(status: &StatusReply, me: &Address) -> Option<CheckResult> {
    let partner = status.this.as_ref().filter(|partner| *partner > me)?;
    let us = status.partners.iter().find(|it| it.address == *me)?;
    (!us.connected).then(|| {
        CheckResult::bad(format!(
            "partner {partner} is to dial this witness, and has no connection: open port {} to it",
            me.port()
        ))
    })
}

fn clock() -> CheckResult {
    let now = reactor::wall_clock().duration_since(UNIX_EPOCH);
    let shown = logging::now();
    match now.is_ok_and(|now| now >= CLOCK_MIN) {
        true => CheckResult::good(format!("clock: {shown}")),
        false => CheckResult::bad(format!(
            "clock: {shown} is in the past; set it, or start an NTP client"
        )),
    }
}

/// What to say of a port on which nobody can listen, unless a witness already does.
fn unusable(bind: &Bind, error: &io::Error) -> CheckResult {
    let remedy = match error.kind() {
        ErrorKind::AddrInUse => "another program has it; stop that, or give another port".into(),
        ErrorKind::AddrNotAvailable => "not an address of this machine; correct it".into(),
        ErrorKind::PermissionDenied => "permission denied; give a port from 1024 on".into(),
        _ => error.to_string(),
    };
    CheckResult::bad(format!("port {bind}: {remedy}"))
}

/// Whether the witness of this cluster is running already. One with `allow_from` may not answer
/// us, but it holds its folder.
async fn is_running(cluster: &ClusterConfig, keys: &[Arc<Key>]) -> bool {
    if disk::is_in_use(&cluster.data_dir) {
        return true;
    }
    let bind = cluster.bind();
    let here: Result<Address, _> = format!("{}:{}", local(&bind.host), bind.port).parse();
    let Ok(here) = here else {
        return false;
    };
    let reply = ask_or_why(&here, keys, UtilityRequest::Status, ANSWER_TIME).await;
    let status = reply
        .ok()
        .and_then(|reply| StatusReply::decode(&reply).ok());
    status.is_some_and(|status| {
        status.version.starts_with(PG_WITNESS) && status.this.as_ref() == Some(&cluster.self_addr)
    })
}

/// Whether a port is free, or used by the witness that is running.
pub async fn port(what: &str, bind: &Bind, is_running: bool) -> CheckResult {
    match try_listen(bind).await {
        Ok(_) => CheckResult::good(format!("{what} {bind}: free")),
        Err(error) if error.kind() == ErrorKind::AddrInUse && is_running => CheckResult::good(
            format!("{what} {bind}: in use by this witness, which is running"),
        ),
        Err(error) => unusable(bind, &error),
    }
}

/// Where a program on this machine reaches what listens at `host`.
fn local(host: &str) -> &str {
    match host {
        "0.0.0.0" => "127.0.0.1",
        "::" => "::1",
        host => host,
    }
}

/// Where a program on this machine asks the witness with this configuration.
pub fn place(http: &HttpConfig) -> PagePlace {
    PagePlace {
        authority: authority(local(&http.listen.host), http.listen.port),
        token: http.token.clone(),
        intended_for: Vec::new(),
    }
}

async fn page(http: &HttpConfig) -> CheckResult {
    let bind = &http.listen;
    let Err(error) = try_listen(bind).await else {
        return CheckResult::good(format!("http {bind}: free"));
    };
    let place = place(http);
    // Any answer of a witness will do.
    let answer = smol::unblock(move || client::ask(&place, "GET", "/livez").is_ok());
    if error.kind() == ErrorKind::AddrInUse && answer.await {
        return CheckResult::good(format!(
            "http {bind}: in use by a witness, which is running"
        ));
    }
    let CheckResult { text, .. } = unusable(bind, &error);
    CheckResult::bad(format!("http: {text}"))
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
            CheckResult::bad(format!("data_dir {shown}: {parent} is not a folder"))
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
                ", password right"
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
        use crate::election::testing::{address, member};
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
        assert!(lines[3].contains("another program has it"), "{lines:?}");
    }
}
