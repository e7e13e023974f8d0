//! Sets the wall clock from a time server, because boards have no battery for it. The log and
//! the page use it, TLS checks the validity of certificates by it, and WireGuard dates its
//! handshakes by it; no vote depends on it. PID 1 reports it as untrusted until a server has answered.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use pg_witness::config::Ntp;
use pg_witness::reactor::resolve_blocking;
use pg_witness::util::limits::SERVERS_MAX;
use rustix::time::{ClockId, Timespec, clock_settime};

use super::network::KnownNetwork;
use super::notes::{self, Notes, Topic};
use super::sntp;

/// NTP's port.
const PORT: u16 = 123;

/// Timeout for a response.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

/// Pause after a round without a response; doubles each time.
const AGAIN_MIN: Duration = Duration::from_secs(2);
const AGAIN_MAX: Duration = Duration::from_secs(64);

/// The shortest interval between two requests to one server (RFC 4330). An attempt without a
/// network sends no request, and does not count.
const POLL_MIN: Duration = Duration::from_secs(15);

/// Pause after a response; public servers ask for no less.
const KEEP: Duration = Duration::from_secs(1800);

/// Smaller differences are ignored, because a step could put log lines out of order.
const STEP_MIN: Duration = Duration::from_millis(100);

/// How long the clock is trusted after the last response.
const TRUST: Duration = Duration::from_secs(86_400);

/// Keeps the clock set; never returns unless no server is configured.
pub fn run(config: &Ntp, notes: &Notes, known: &Arc<KnownNetwork>) {
    if *config == Ntp::Servers(Vec::new()) {
        notes.say(Topic::Clock, notes::TIME_OFF);
        return;
    }
    notes.say(Topic::Clock, notes::NO_TIME);
    let mut again = AGAIN_MIN;
    let mut answered = Instant::now();
    let mut polls = RecentPolls::default();
    loop {
        if let Some(server) = servers(config, known)
            .iter()
            .find(|server| set(server, &mut polls))
        {
            notes.clear(
                Topic::Clock,
                &format!("the clock is set, by the NTP server {server}"),
            );
            answered = Instant::now();
            again = AGAIN_MIN;
            std::thread::sleep(KEEP);
            continue;
        }
        if answered.elapsed() > TRUST {
            notes.say(Topic::Clock, notes::NO_TIME);
        }
        std::thread::sleep(again);
        again = (again * 2).min(AGAIN_MAX);
    }
}

/// The servers that were queried within the last [`POLL_MIN`].
#[derive(Debug, Default)]
struct RecentPolls(Vec<(SocketAddr, Instant)>);

impl RecentPolls {
    /// Records a request to `server`. Returns `false` if it is too soon for another one.
    fn begin(&mut self, server: SocketAddr, now: Instant) -> bool {
        self.0
            .retain(|(_, at)| now.saturating_duration_since(*at) < POLL_MIN);
        let is_due = self.0.iter().all(|(asked, _)| *asked != server);
        self.0.extend(is_due.then_some((server, now)));
        is_due
    }
}

/// The servers in order: those of the configuration, else DHCP's and then the public
/// pool.
fn servers(config: &Ntp, known: &KnownNetwork) -> Vec<String> {
    match config {
        Ntp::Servers(servers) => servers.clone(),
        Ntp::Automatic(pool) => {
            let named = known.ntp.lock().unwrap_or_else(PoisonError::into_inner);
            let named = named.iter().map(ToString::to_string);
            named.chain([(*pool).to_owned()]).collect()
        }
    }
}

/// Sets the clock from a server. True on success.
fn set(server: &str, polls: &mut RecentPolls) -> bool {
    let mut attempt = || -> io::Result<()> {
        let addresses = resolve_blocking(server, PORT)?;
        let mut last = io::Error::from(io::ErrorKind::NotFound);
        for address in addresses.into_iter().take(SERVERS_MAX) {
            match ask(address, polls) {
                Ok((time, at)) => return adjust(time, at),
                Err(error) => last = error,
            }
        }
        Err(last)
    };
    match attempt() {
        Ok(()) => true,
        Err(error) => {
            log::debug!("time server {server}: {error}");
            false
        }
    }
}

/// Returns the server's time and the instant to which it applies.
fn ask(server: SocketAddr, polls: &mut RecentPolls) -> io::Result<(Duration, Instant)> {
    let any: IpAddr = match server {
        SocketAddr::V4(_) => [0; 4].into(),
        SocketAddr::V6(_) => [0_u16; 8].into(),
    };
    let socket = UdpSocket::bind((any, 0))?;
    // The kernel drops packets from other addresses.
    socket.connect(server)?;
    socket.set_read_timeout(Some(ANSWER_TIME_MAX))?;
    let nonce = rand::random::<u64>();
    let sent = Instant::now();
    if !polls.begin(server, sent) {
        return Err(io::Error::other("skipped, because it was queried recently"));
    }
    socket.send(&sntp::question(nonce))?;
    let mut bytes = [0; 128];
    let count = socket.recv(&mut bytes)?;
    let now = Instant::now();
    let answer = bytes.get(..count).unwrap_or_default();
    let time = sntp::time(answer, nonce, now.saturating_duration_since(sent));
    time.map(|time| (time, now))
        .map_err(|why| io::Error::other(format!("{why:?}")))
}

/// Advances the clock to `time`, which is known to have passed, if the clock is behind it.
pub fn advance_to(time: Duration) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    if now.is_ok_and(|now| now < time)
        && let Err(error) = adjust(time, Instant::now())
    {
        log::warn!("the clock cannot be set: {error}");
    }
}

fn adjust(time: Duration, at: Instant) -> io::Result<()> {
    let time = time + at.elapsed();
    let ours = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    if ours.abs_diff(time) < STEP_MIN {
        return Ok(());
    }
    let timespec = Timespec {
        tv_sec: i64::try_from(time.as_secs()).map_err(io::Error::other)?,
        tv_nsec: time.subsec_nanos().into(),
    };
    clock_settime(ClockId::Realtime, timespec)?;
    log::info!(
        "the clock was set from {} s to {} s (Unix time)",
        ours.as_secs(),
        time.as_secs()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_server_is_asked_twice_within_fifteen_seconds() {
        let (start, mut polls) = (Instant::now(), RecentPolls::default());
        for (seconds, host, is_asked) in [
            (0, 1, true),
            (2, 2, true),
            (14, 1, false),
            (15, 1, true),
            (16, 2, false),
        ] {
            let (server, now) = (
                ([10, 0, 0, host], PORT).into(),
                start + Duration::from_secs(seconds),
            );
            assert_eq!(polls.begin(server, now), is_asked, "{seconds} s");
        }
    }
}
