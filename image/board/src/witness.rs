//! Runs the witness as a child process: this program again, as `pg-witness run`, with
//! the privileges of an ordinary user. A panic of the witness is not a kernel panic:
//! the process is back within a fraction of a second, where a reboot takes twenty
//! seconds. It reports its state with systemd's protocol, as it does under systemd.

use std::io::{self, BufRead as _, BufReader, Read as _};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use pg_witness::appliance::host;
use pg_witness::appliance::update::{self, Version};
use pg_witness::config::ON_A_BOARD;
use pg_witness::failover::VoteState;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};

use super::background::Background;
use super::mounts::WITNESS_ID;
use super::watchdog::{FeedPolicy, HEARTBEAT_TIME_MAX};
use crate::command;
use crate::limits::CONSOLE_LINE_BYTES_MAX;

/// Name of the socket for the witness's notifications, in Linux's abstract namespace.
/// It needs no file permissions, and there are no other users on this machine.
const NOTIFY_SOCKET: &str = "pg-witness-pid1";

/// First and longest pause before the witness is restarted.
const AGAIN_MIN: Duration = Duration::from_secs(1);
const AGAIN_MAX: Duration = Duration::from_secs(60);

/// If the witness ran this long, its end is not a failed start.
const STABLE_TIME: Duration = Duration::from_secs(120);

/// How long the witness may take to stop.
const END_TIME_MAX: Duration = Duration::from_secs(10);

/// How long the witness may take to stop when another binary is waiting to replace it.
const REPLACE_TIME_MAX: Duration = Duration::from_secs(1);

/// How long its last lines may take to be forwarded.
const LOG_TIME_MAX: Duration = Duration::from_secs(1);

/// A message from the witness about an update (`pg_witness::appliance::update`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UpdateMessage {
    /// This version may be installed now.
    Permitted(Version),
    /// The update must wait, for this reason.
    Waits(String),
}

/// Supervises the witness process.
pub struct WitnessProcess {
    /// The binary to run instead of our own.
    program: Option<PathBuf>,
    update_message: Option<UpdateMessage>,
    /// The vote state that the witness last reported.
    state: Option<VoteState>,
    /// The vote state without the sites whose servers are unreachable.
    trial_state: Option<VoteState>,
    /// The reason that it last gave for not voting, with the remedy.
    obstacle: Option<String>,
    /// The socket for the witness's notifications; `None` before its first start.
    news: Option<UnixDatagram>,
    running: Option<(Pid, Instant)>,
    /// Forwards its log; ends with the process.
    log: Option<Background<String>>,
    policy: FeedPolicy,
    pauses: Pauses,
    next: Instant,
}

impl WitnessProcess {
    /// Creates the supervisor, without a process.
    pub fn new(now: Instant) -> Self {
        Self {
            program: None,
            update_message: None,
            state: None,
            trial_state: None,
            obstacle: None,
            news: None,
            running: None,
            log: None,
            policy: FeedPolicy::Unwatched,
            pauses: Pauses::default(),
            next: now,
        }
    }

    /// True if the process is running.
    pub fn runs(&self) -> bool {
        self.running.is_some()
    }

    /// State of the witness for the hardware watchdog.
    pub fn policy(&self) -> FeedPolicy {
        self.policy
    }

    /// True if every cluster of the witness makes progress.
    pub fn progresses(&self, now: Instant) -> bool {
        matches!(self.policy, FeedPolicy::Progress(_)) && self.policy.feeds(now)
    }

    /// Returns the witness's vote state, if it runs and has reported one.
    pub fn state(&self) -> Option<VoteState> {
        self.state
    }

    /// Returns the vote state by which a trial is judged.
    pub fn trial_state(&self) -> Option<VoteState> {
        self.state.map(|it| self.trial_state.unwrap_or(it))
    }

    /// Returns why the witness does not vote, if it runs and has said so.
    pub fn obstacle(&self) -> Option<&str> {
        self.state.and(self.obstacle.as_deref())
    }

    /// Returns how often in a row the process has exited soon after its start.
    pub fn failures(&self) -> u32 {
        self.pauses.0
    }

    /// Takes the witness's last message about an update.
    pub fn take_update_message(&mut self) -> Option<UpdateMessage> {
        self.update_message.take()
    }

    /// Stops the witness and selects another binary, or our own with `None`. Its start is due at
    /// `now`, the beginning of this tick, so that the clusters do not lack this vote for another
    /// tick.
    pub fn replace(&mut self, program: Option<PathBuf>, now: Instant) {
        self.stop(REPLACE_TIME_MAX, &mut || ());
        self.program = program;
        self.pauses = Pauses::default();
        self.next = now;
    }

    /// True if the process must be started now.
    pub fn is_due(&self, now: Instant) -> bool {
        self.running.is_none() && now >= self.next
    }

    /// Time until the next start.
    pub fn due_in(&self, now: Instant) -> Duration {
        self.next.saturating_duration_since(now)
    }

    /// Starts the process. `lost`: state was lost on this card, so the witness must not
    /// found a cluster, whichever members are silent (S7).
    ///
    /// # Errors
    /// No socket, process or pipe is available.
    pub fn start(&mut self, config: &Path, lost: bool, now: Instant) -> io::Result<()> {
        self.next = now + self.pauses.next();
        if self.news.is_none() {
            let name = SocketAddr::from_abstract_name(NOTIFY_SOCKET)?;
            self.news = Some(UnixDatagram::bind_addr(&name)?);
        }
        let mut command = self.command();
        if lost {
            command.env("PG_WITNESS_BOOTSTRAP", "join");
        }
        let mut child = command
            .arg("run")
            .arg(config)
            .env("NOTIFY_SOCKET", format!("@{NOTIFY_SOCKET}"))
            .env("WATCHDOG_USEC", HEARTBEAT_TIME_MAX.as_micros().to_string())
            .stderr(Stdio::piped())
            .spawn()?;
        let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
        self.running = pid.map(|pid| (pid, now));
        self.policy = FeedPolicy::Starting(now);
        if let Some(lines) = child.stderr.take() {
            let forward = move || forward_log(lines, io::stderr());
            self.log = Some(Background::begin("log", forward));
        }
        Ok(())
    }

    /// Returns the witness's binary as a command without privileges.
    fn command(&self) -> Command {
        let own = Path::new("/proc/self/exe");
        let mut command = Command::new(self.program.as_deref().unwrap_or(own));
        command
            .arg0("pg-witness")
            .env(ON_A_BOARD, "1")
            .uid(WITNESS_ID)
            .gid(WITNESS_ID)
            .current_dir("/")
            .stdin(Stdio::null());
        command
    }

    /// Runs `pg-witness WORDS --config CONFIG -- OPERANDS`, and returns its last line.
    ///
    /// # Errors
    /// Returns the line that says why the command failed.
    pub fn run_command(
        &self,
        words: &[&str],
        config: &Path,
        operands: &[&str],
        meanwhile: &mut dyn FnMut(),
    ) -> Result<String, String> {
        let mut command = self.command();
        command.args(words).arg("--config").arg(config);
        command::run(command.arg("--").args(operands), meanwhile)
    }

    /// Makes the process read the received configuration.
    pub fn reload(&self) {
        if let Some((pid, _)) = self.running {
            let _ = kill_process(pid, Signal::HUP);
        }
    }

    /// Stops the process, which is then due at once.
    pub fn interrupt(&mut self, meanwhile: &mut dyn FnMut()) {
        self.stop(END_TIME_MAX, meanwhile);
        (self.pauses, self.next) = (Pauses::default(), Instant::now());
    }

    /// Waits up to `limit` for a notification.
    pub fn listen(&mut self, limit: Duration) {
        let mut bytes = [0; 2048];
        let is_ready = |news: &&UnixDatagram| news.set_read_timeout(Some(limit)).is_ok();
        let Some(news) = self.news.as_ref().filter(is_ready) else {
            std::thread::sleep(limit);
            return;
        };
        let Ok(count) = news.recv(&mut bytes) else {
            return;
        };
        let news = bytes.get(..count).unwrap_or_default();
        if self.running.is_some() && is_heartbeat(news) {
            self.policy = FeedPolicy::Progress(Instant::now());
            self.state = state(news, "STATUS");
            self.trial_state = state(news, update::TRIAL_STATE);
        }
        if let Some(text) = news.strip_prefix(host::OBSTACLE.as_bytes()) {
            self.obstacle = Some(String::from_utf8_lossy(text).into());
        }
        self.update_message = update_message(news).or(self.update_message.take());
    }

    /// Collects all ended processes. Returns how the witness ended, if it is one of
    /// them.
    pub fn reap(&mut self, now: Instant) -> Option<String> {
        let mut ended = None;
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            let Some((_, since)) = self.running.filter(|(witness, _)| *witness == pid) else {
                continue;
            };
            self.running = None;
            self.state = None;
            self.policy = FeedPolicy::Unwatched;
            if now.saturating_duration_since(since) > STABLE_TIME {
                self.pauses = Pauses::default();
            }
            self.next = self.next.min(now + AGAIN_MAX);
            let how = match (status.exit_status(), status.terminating_signal()) {
                (Some(code), _) => format!("exit status {code}"),
                (_, Some(signal)) => format!("signal {signal}"),
                _ => "unknown exit status".into(),
            };
            // The pipe closed with the process, so the thread ends.
            let said = self.log.take().and_then(|log| {
                log.wait(LOG_TIME_MAX, || ());
                log.result()
            });
            ended = Some(match said.unwrap_or_default().as_str() {
                "" => how,
                said => format!("{how}, {said}"),
            });
        }
        ended
    }

    /// Stops the process, with SIGKILL if SIGTERM takes too long.
    pub fn end(&mut self, mut meanwhile: impl FnMut()) {
        self.stop(END_TIME_MAX, &mut meanwhile);
    }

    fn stop(&mut self, limit: Duration, meanwhile: &mut dyn FnMut()) {
        for signal in [Signal::TERM, Signal::KILL] {
            let Some((pid, _)) = self.running else { return };
            let _ = kill_process(pid, signal);
            let deadline = Instant::now() + limit;
            while self.runs() && Instant::now() < deadline {
                meanwhile();
                self.listen(Duration::from_millis(50));
                self.reap(Instant::now());
            }
        }
    }
}

/// Forwards the witness's log line by line. Returns the last line, truncated, which
/// gives the reason for its end.
fn forward_log(lines: impl io::Read, mut out: impl io::Write) -> String {
    let mut lines = BufReader::new(lines);
    let mut last = String::new();
    loop {
        let mut line = Vec::new();
        let limit = u64::try_from(CONSOLE_LINE_BYTES_MAX).unwrap_or(u64::MAX);
        match lines.by_ref().take(limit).read_until(b'\n', &mut line) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Ok(0) | Err(_) => return last,
            Ok(_) => {}
        }
        let _ = out.write_all(&line);
        let text = String::from_utf8_lossy(&line);
        text.trim_end()
            .trim_start_matches("pg-witness: ")
            .clone_into(&mut last);
    }
}

/// Doubling pauses.
#[derive(Debug, Default)]
struct Pauses(u32);

impl Pauses {
    fn next(&mut self) -> Duration {
        let pause = AGAIN_MIN.saturating_mul(1 << self.0.min(8)).min(AGAIN_MAX);
        self.0 = self.0.saturating_add(1);
        pause
    }
}

fn is_heartbeat(news: &[u8]) -> bool {
    let mut lines = news.split(|byte| *byte == b'\n');
    lines.any(|line| line == b"WATCHDOG=1")
}

/// Returns the vote state in a `variable`, which the witness sends with each heartbeat.
fn state(news: &[u8], variable: &str) -> Option<VoteState> {
    let mut lines = std::str::from_utf8(news).ok()?.lines();
    lines.find_map(|line| VoteState::parse(line.strip_prefix(variable)?.strip_prefix('=')?))
}

fn update_message(news: &[u8]) -> Option<UpdateMessage> {
    let (name, value) = std::str::from_utf8(news).ok()?.split_once('=')?;
    match name {
        update::PERMITTED => Some(UpdateMessage::Permitted(value.parse().ok()?)),
        update::WAITS => Some(UpdateMessage::Waits(value.into())),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_is_retried_if_the_notification_socket_is_taken() {
        let name = SocketAddr::from_abstract_name(NOTIFY_SOCKET).unwrap();
        // Other tests on this host may hold the socket name briefly.
        let _taken = std::iter::repeat_with(|| UnixDatagram::bind_addr(&name)).find_map(Result::ok);
        let now = Instant::now();
        let mut witness = WitnessProcess::new(now);
        let refused = witness.start(Path::new("none"), false, now).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::AddrInUse);
        witness.listen(Duration::ZERO);
        assert!(!witness.runs() && !witness.is_due(now));
        assert!(witness.is_due(now + AGAIN_MIN));
    }

    #[test]
    fn update_messages_are_parsed() {
        let permitted = UpdateMessage::Permitted("0.3.0".parse().unwrap());
        assert_eq!(update_message(b"X_UPDATE_PERMITTED=0.3.0"), Some(permitted));
        let waits = UpdateMessage::Waits("main: a=b".into());
        assert_eq!(update_message(b"X_UPDATE_WAITS=main: a=b"), Some(waits));
        for other in ["WATCHDOG=1", "X_UPDATE_PERMITTED=new", "READY"] {
            assert_eq!(update_message(other.as_bytes()), None);
        }
    }

    #[test]
    fn only_a_watchdog_notification_is_a_heartbeat() {
        assert!(is_heartbeat(b"WATCHDOG=1"));
        assert!(is_heartbeat(b"STATUS=well\nWATCHDOG=1\n"));
        assert!(!is_heartbeat(b"READY=1"));
        assert!(!is_heartbeat(b"STATUS=WATCHDOG=1"));
        assert!(!is_heartbeat(b"WATCHDOG=trigger"));
    }

    #[test]
    fn heartbeat_carries_the_vote_state() {
        let news = b"WATCHDOG=1\nSTATUS=searching for a leader\nX_TRIAL_STATE=voting";
        assert_eq!(state(news, "STATUS"), Some(VoteState::Searching));
        assert_eq!(state(news, update::TRIAL_STATE), Some(VoteState::Voting));
        assert_eq!(state(b"WATCHDOG=1", "STATUS"), None);
        assert_eq!(state(b"STATUS=asleep", "STATUS"), None);
    }

    #[test]
    fn the_log_is_forwarded_and_its_last_line_returned() {
        let log = "2026-01-01T00:00:00.000Z INFO well\npg-witness: main: cannot open it\n";
        let mut out = Vec::new();
        assert_eq!(
            forward_log(log.as_bytes(), &mut out),
            "main: cannot open it"
        );
        assert_eq!(out, log.as_bytes());
        let long = "x".repeat(CONSOLE_LINE_BYTES_MAX + 1);
        assert_eq!(forward_log(long.as_bytes(), io::sink()), "x");
        assert_eq!(forward_log(io::empty(), io::sink()), "");
    }

    #[test]
    fn pauses_before_a_restart_double_up_to_a_minute() {
        let mut pauses = Pauses::default();
        let seconds: Vec<u64> = (0..9).map(|_| pauses.next().as_secs()).collect();
        assert_eq!(seconds, [1, 2, 4, 8, 16, 32, 60, 60, 60]);
    }
}
