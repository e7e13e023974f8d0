//! The I/O of a probe: name resolution, address locks and Patroni's REST API.
//! `postgresql` has the exchange with PostgreSQL.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use event_listener::Event;
use smol::lock::Semaphore;

use super::conversation::Identity;
use super::rest_api::{self, PatroniReport, RestApiError};
use super::transport::{Protection, TransportFallback};
use super::{Login, ProbeAnswer, ServerCertificates, certificates};
use crate::config::{LoginHost, ProbeConfig, SslMode};
use crate::net::http::{BodyLimit, ClientRequest};
use crate::net::tls::{TlsClient, TlsError};
use crate::net::{Endpoint, Stream};
use crate::patroni::conn_url::Host;
use crate::reactor::{self, Instant, TcpStream, before};
use crate::util::limits;

mod postgresql;
pub mod session;

/// Outcome of one probe.
#[derive(Debug, Clone, PartialEq)]
pub struct ProbeOutcome {
    /// The host that responded.
    pub host: Host,
    /// Its response.
    pub answer: ProbeAnswer,
    /// Result of the login.
    pub login: Option<Login>,
    /// Time from the start of the connection to the response; none without one.
    pub latency: Option<Duration>,
    /// How the connection was protected.
    pub protection: Protection,
    /// Set if the transport that `sslmode` prefers does not work.
    pub fallback: Option<TransportFallback>,
}

impl ProbeOutcome {
    /// Returns an outcome without a login and without TLS.
    pub fn new(host: Host, answer: ProbeAnswer) -> Self {
        Self {
            host,
            answer,
            login: None,
            latency: None,
            protection: Protection::Off,
            fallback: None,
        }
    }

    /// Returns why TLS failed, also if the probe then used plain text.
    pub fn tls_failure(&self) -> Option<Rc<str>> {
        match &self.answer {
            ProbeAnswer::TlsFailed(why) => Some(why.clone()),
            _ => self.fallback.as_ref()?.tls_failure.clone(),
        }
    }
}

/// How a server is probed.
///
/// Every server in the store is probed, wherever it is: a replica need not be a member
/// of the Raft group, so no other source has its address. Whoever can write to the
/// store learns from a probe only whether a port of this network is open. The exception
/// are addresses that only this host can reach, such as its loopback or a cloud's
/// metadata service. No server of another host has such an address, so it is probed
/// only if the configuration says that the cluster is there.
#[derive(Clone)]
pub struct ProbeOptions {
    /// The credentials.
    pub identity: Rc<Identity>,
    /// Hosts where the probe may log in; elsewhere it does not use the password.
    pub login_to: Rc<[LoginHost]>,
    /// Timeout per host.
    pub timeout: Duration,
    /// Whether connections to PostgreSQL use TLS.
    pub sslmode: SslMode,
    /// The TLS settings for PostgreSQL.
    pub postgresql_tls: Rc<TlsClient>,
    /// The TLS settings for Patroni's REST API.
    pub rest_api_tls: Rc<TlsClient>,
    /// The fallback of this server's previous probe.
    pub fallback: Option<TransportFallback>,
    /// The server's certificates, which each handshake updates.
    pub certificates: Rc<RefCell<ServerCertificates>>,
}

impl From<&ProbeConfig> for ProbeOptions {
    fn from(config: &ProbeConfig) -> Self {
        Self {
            identity: Rc::new(Identity {
                user: config.user.clone(),
                database: config.database.clone(),
                password: config.password.clone(),
                md5: config.md5,
            }),
            login_to: config.login_to.as_slice().into(),
            timeout: config.timeout,
            sslmode: config.sslmode,
            postgresql_tls: config.postgresql_tls.clone().into(),
            rest_api_tls: config.rest_api_tls.clone().into(),
            certificates: Rc::default(),
            fallback: None,
        }
    }
}

impl ProbeOptions {
    fn may_log_in(&self, host: &Host, address: IpAddr) -> bool {
        self.login_to
            .iter()
            .any(|known| known.is(&host.name, address))
    }

    fn may_ask(&self, host: &Host, address: IpAddr) -> bool {
        let on_one_host = || self.login_to.iter().any(LoginHost::is_loopback);
        !is_each_hosts_own(address)
            || (address.to_canonical().is_loopback() && on_one_host())
            || self.may_log_in(host, address)
    }
}

/// True for addresses that mean something different on every host, or no single host.
fn is_each_hosts_own(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(v4) => {
            v4.is_loopback()
                || v4.is_unspecified()
                || v4.is_link_local()
                || v4.is_multicast()
                || v4.is_broadcast()
        }
        IpAddr::V6(v6) => {
            v6.is_loopback()
                || v6.is_unspecified()
                || v6.is_unicast_link_local()
                || v6.is_multicast()
        }
    }
}

/// The result where the address must not be probed.
const NOT_PROBED: &str =
    "not probed: this is a loopback or link-local address; to probe it, list it in probe.allow";

/// Runs the probes of a process within its limits, and never probes one address twice
/// at a time, even under different names.
pub struct ProbeRunner {
    busy: RefCell<BTreeSet<SocketAddr>>,
    released: Event,
    resolutions: std::sync::Arc<Semaphore>,
    derivations: Semaphore,
    /// The servers to which this process has logged in.
    logins: Rc<RefCell<BTreeSet<Host>>>,
}

impl Default for ProbeRunner {
    fn default() -> Self {
        Self {
            busy: Default::default(),
            released: Event::new(),
            resolutions: std::sync::Arc::new(Semaphore::new(limits::RESOLUTIONS_AT_ONCE)),
            // A server chooses the number of iterations, so only one thread may be busy
            // with them.
            derivations: Semaphore::new(1),
            logins: Rc::default(),
        }
    }
}

/// Marks an address as being probed until it is dropped.
struct AddressLock<'a> {
    runner: &'a ProbeRunner,
    address: SocketAddr,
}

impl Drop for AddressLock<'_> {
    fn drop(&mut self) {
        self.runner.busy.borrow_mut().remove(&self.address);
        self.runner.released.notify(usize::MAX);
    }
}

impl ProbeRunner {
    /// Returns a runner that has its own limits, and shares the record of logins.
    pub(super) fn with_own_limits(&self) -> Self {
        Self {
            logins: self.logins.clone(),
            ..Self::default()
        }
    }

    /// Returns `true` if a probe or a check of this process has logged in to `host`.
    pub(super) fn has_logged_in(&self, host: &Host) -> bool {
        self.logins.borrow().contains(host)
    }

    fn record_login(&self, host: &Host) {
        let mut logins = self.logins.borrow_mut();
        // The next probes restore the servers that still exist.
        if logins.len() > limits::PROBE_SERVERS_MAX {
            logins.clear();
        }
        logins.insert(host.clone());
    }

    /// Probes the hosts of one server in order, as libpq does, until one accepts
    /// connections; else returns the most informative result. `hosts` must not be
    /// empty.
    pub async fn ask(&self, hosts: &[Host], options: &ProbeOptions) -> ProbeOutcome {
        let mut best: Option<ProbeOutcome> = None;
        for host in hosts {
            let asked = self.ask_host(host, options).await;
            if best
                .as_ref()
                .is_none_or(|best| informativeness(&asked.answer) > informativeness(&best.answer))
            {
                best = Some(asked);
            }
            if best.as_ref().is_some_and(|best| best.answer.is_accepting()) {
                break;
            }
        }
        best.unwrap_or_else(|| {
            let (name, port) = ("".into(), 0);
            let answer = ProbeAnswer::NoTarget("no host to probe".into());
            ProbeOutcome::new(Host { name, port }, answer)
        })
    }

    /// Whether a server takes a connection, and closes it when we send nothing: its postmaster works.
    pub async fn knock(&self, host: &Host, options: &ProbeOptions) -> bool {
        let deadline = after(options.timeout.min(limits::PG_KNOCK_TIME_MAX));
        let Ok((stream, _lock, _)) = self.connect(host, options, deadline).await else {
            return false;
        };
        stream.finish().await;
        matches!(before(deadline, stream.read(&mut [0])).await, Some(Ok(0)))
    }

    /// Asks Patroni's REST API at this URL what its server does.
    ///
    /// # Errors
    /// Why that is not known.
    pub async fn ask_patroni(
        &self,
        api_url: Option<&str>,
        options: &ProbeOptions,
    ) -> PatroniReport {
        let (host, is_tls) = rest_api::host(api_url)?;
        let deadline = after(options.timeout.min(limits::REST_API_TIME_MAX));
        let connected = self.connect(&host, options, deadline).await;
        let (stream, _lock, _) = connected.map_err(|answer| answer.to_string())?;
        let server = Endpoint {
            host: host.name.to_string(),
            port: host.port,
            tls: is_tls.then(|| TlsClient::clone(&options.rest_api_tls)),
        };
        if let Some(tls) = &server.tls {
            let handshake = before(deadline, stream.start_tls(tls, &server.host)).await;
            let handshake = handshake.ok_or("the TLS handshake did not complete in time")?;
            certificates::update(
                &mut options.certificates.borrow_mut().rest_api,
                &stream,
                &handshake,
            );
            handshake.map_err(|error| RestApiError::Tls(error.to_string().into()))?;
        }
        let (request, requested) = (ClientRequest::get(b"/patroni"), Instant::now());
        let limit = BodyLimit::Whole(limits::REST_API_BYTES_MAX);
        let response = before(deadline, request.exchange(&stream, &server, limit)).await;
        let response = response.ok_or("connected, but no answer")?;
        let response = response.map_err(|error| match TlsError::cause_of(&error) {
            Some(_) => RestApiError::Tls(text(&error)),
            None => RestApiError::Other(text(&error)),
        })?;
        if is_tls {
            // Patroni keeps a thread waiting for our close_notify.
            before(deadline, stream.finish()).await;
        }
        let protection = server.tls.as_ref().map_or(Protection::Off, Protection::of);
        rest_api::answer(&response, protection, requested)
    }

    /// Connects to the first address of a host that may be asked and accepts. Also returns when that
    /// attempt began.
    async fn connect(
        &self,
        host: &Host,
        options: &ProbeOptions,
        deadline: Instant,
    ) -> Result<(Stream, AddressLock<'_>, Instant), ProbeAnswer> {
        let resolved = before(deadline, self.resolve(host)).await;
        let resolved = resolved.unwrap_or_else(|| Err("the DNS lookup timed out".into()));
        let mut addresses = resolved.map_err(ProbeAnswer::Unresolved)?;
        if addresses.is_empty() {
            return Err(ProbeAnswer::Unresolved(
                "the host name does not resolve to an address".into(),
            ));
        }
        addresses.retain(|address| options.may_ask(host, address.ip()));
        if addresses.is_empty() {
            return Err(ProbeAnswer::NoTarget(NOT_PROBED.into()));
        }
        let mut last = ProbeAnswer::Silent { connected: false };
        for address in addresses {
            let Some(lock) = before(deadline, self.lock_address(address)).await else {
                // Another probe is using this address until our timeout.
                break;
            };
            let began = Instant::now();
            match before(deadline, TcpStream::connect(address)).await {
                Some(Ok(stream)) => return Ok((Stream::new(stream), lock, began)),
                Some(Err(error)) => last = failed(&error),
                None => return Err(ProbeAnswer::Silent { connected: false }),
            }
        }
        Err(last)
    }

    /// The addresses of a host, IPv4 first.
    async fn resolve(&self, host: &Host) -> Result<Vec<SocketAddr>, Rc<str>> {
        if let Ok(ip) = host.name.parse::<IpAddr>() {
            return Ok(vec![(ip, host.port).into()]);
        }
        let turn = self.resolutions.acquire_arc().await;
        let name = host.name.to_string();
        let port = host.port;
        // A separate task: after a timeout the resolution still occupies a thread until
        // the system's resolver gives up, and keeps its permit until then.
        let found = reactor::spawn_detached(async move {
            let found = reactor::resolve(&name, port).await;
            drop(turn);
            found
        });
        let found = found.await.unwrap_or_else(|_| Ok(Vec::new()));
        let mut found = found.map_err(|error| text(&error))?;
        found.sort_by_key(SocketAddr::is_ipv6);
        found.truncate(limits::PROBE_ADDRESSES_MAX);
        Ok(found)
    }

    /// Waits until no other probe uses this address.
    async fn lock_address(&self, address: SocketAddr) -> AddressLock<'_> {
        loop {
            let released = self.released.listen();
            if self.busy.borrow_mut().insert(address) {
                return AddressLock {
                    runner: self,
                    address,
                };
            }
            released.await;
        }
    }
}

fn after(time: Duration) -> Instant {
    let now = Instant::now();
    now.checked_add(time).unwrap_or(now)
}

/// Converts a failed connection to a probe result.
fn failed(error: &io::Error) -> ProbeAnswer {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => ProbeAnswer::Refused,
        io::ErrorKind::TimedOut => ProbeAnswer::Silent { connected: false },
        _ => ProbeAnswer::Unreachable(text(error)),
    }
}

/// The system's error message without the error number.
fn text(error: &io::Error) -> Rc<str> {
    let text = error.to_string();
    let number = text.split_once(" (os error");
    let rest = number.and_then(|(before, rest)| Some([before, rest.split_once(')')?.1].concat()));
    rest.unwrap_or(text).into()
}

/// How much a result tells about the server, to choose among several hosts.
fn informativeness(answer: &ProbeAnswer) -> u8 {
    match answer {
        ProbeAnswer::Accepting(_) => 6,
        ProbeAnswer::TooManyConnections(_) => 5,
        ProbeAnswer::StartingUp(_)
        | ProbeAnswer::ShuttingDown(_)
        | ProbeAnswer::NotAccepting(_) => 4,
        ProbeAnswer::NotPostgres(_) | ProbeAnswer::TlsFailed(_) => 3,
        ProbeAnswer::Refused => 2,
        ProbeAnswer::Closed | ProbeAnswer::Silent { .. } => 1,
        ProbeAnswer::Unreachable(_) | ProbeAnswer::Unresolved(_) | ProbeAnswer::NoTarget(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_local_addresses_are_probed_only_if_configured() {
        let host = |name: &str| Host {
            name: name.into(),
            port: 5432,
        };
        for (login_to, name, address, asked) in [
            // An unlisted replica, at any address.
            ("10.0.1.1/32", "pg3", "10.0.9.3", true),
            ("10.0.1.1/32", "pg3", "2001:db8::3", true),
            ("10.0.1.1/32", "127.0.0.1", "127.0.0.1", false),
            ("10.0.1.1/32", "rebound.example", "127.0.0.1", false),
            ("10.0.1.1/32", "::ffff:127.0.0.1", "::ffff:127.0.0.1", false),
            ("10.0.1.1/32", "::1", "::1", false),
            ("10.0.1.1/32", "0.0.0.0", "0.0.0.0", false),
            ("10.0.1.1/32", "169.254.169.254", "169.254.169.254", false),
            ("10.0.1.1/32", "fe80::1", "fe80::1", false),
            ("10.0.1.1/32", "224.0.0.1", "224.0.0.1", false),
            ("", "127.0.0.1", "127.0.0.1", false),
            // All members on one host, or the address is listed.
            ("127.0.0.2/32", "127.0.0.1", "127.0.0.1", true),
            ("127.0.0.2/32", "169.254.169.254", "169.254.169.254", false),
            ("169.254.0.0/16", "169.254.1.2", "169.254.1.2", true),
        ] {
            let login_to: Vec<LoginHost> = login_to
                .split_whitespace()
                .map(|network| LoginHost::Network(network.parse().unwrap()))
                .collect();
            let options = ProbeOptions::from(&ProbeConfig {
                login_to,
                ..ProbeConfig::default()
            });
            let address = address.parse().unwrap();
            assert_eq!(
                options.may_ask(&host(name), address),
                asked,
                "{name} {address}"
            );
        }
        let named = LoginHost::Name("localhost".into());
        assert!(named.is_loopback());
    }
}
