//! The hardware watchdog. It is fed while the witness makes progress, or while no
//! witness is running. So the machine is also reset if only the witness's engine hangs.
//!
//! No `ioctl`, which would need `unsafe`: the timeout is a parameter of the driver's
//! module.

use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::time::{Duration, Instant};

/// The device.
const DEVICE: &str = "/dev/watchdog";

/// The shortest watchdog timeout that `image/kit/system.py` sets. It is assumed for a watchdog that
/// does not report its timeout.
const TIMEOUT_MIN: Duration = Duration::from_secs(10);

/// Maximum interval between two signs of progress from the witness, which gets it as
/// `WATCHDOG_USEC`.
pub const HEARTBEAT_TIME_MAX: Duration = Duration::from_secs(4);

/// How long the witness may take to read the logs of all clusters, and to derive the key of the first.
pub const START_TIME_MAX: Duration = Duration::from_secs(180);

/// State of the witness, which decides whether to feed the watchdog.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FeedPolicy {
    /// No witness is running: its configuration is invalid, or it has ended and will be
    /// restarted. A reset would not help.
    Unwatched,
    /// Starting since this instant.
    Starting(Instant),
    /// Every engine made progress at this instant.
    Progress(Instant),
}

impl FeedPolicy {
    /// True if the watchdog must be fed now.
    pub fn feeds(self, now: Instant) -> bool {
        let within = |since: Instant, limit| now.saturating_duration_since(since) < limit;
        match self {
            Self::Unwatched => true,
            Self::Starting(since) => within(since, START_TIME_MAX),
            Self::Progress(since) => within(since, HEARTBEAT_TIME_MAX),
        }
    }
}

/// The hardware watchdog, once it is active.
#[derive(Default)]
pub struct Watchdog(Option<Countdown>);

/// The countdown of an active watchdog, which resets the host when it expires.
struct Countdown {
    device: File,
    /// The watchdog's timeout.
    timeout: Duration,
    /// When the watchdog was last fed.
    fed: Instant,
}

impl Watchdog {
    /// Starts the watchdog if there is one, whose driver may load late. True once it is active.
    pub fn find(&mut self) -> bool {
        self.0 = self.0.take().or_else(Self::open);
        self.is_active()
    }

    /// True if it counts down.
    pub fn is_active(&self) -> bool {
        self.0.is_some()
    }

    /// True if half of the countdown has passed. The rest is enough to note on the card that the
    /// machine will be reset.
    pub fn acts_soon(&self, now: Instant) -> bool {
        let passed = |it: &Countdown| now.saturating_duration_since(it.fed) >= it.timeout / 2;
        self.0.as_ref().is_some_and(passed)
    }

    /// Opens the watchdog. Returns `None` if there is none, or if the kernel's command line
    /// disables it (`PG_WITNESS_WATCHDOG=off`, for emulators that cannot handle it).
    fn open() -> Option<Countdown> {
        if std::env::var_os("PG_WITNESS_WATCHDOG").is_some_and(|word| word == "off") {
            return None;
        }
        let device = OpenOptions::new().write(true).open(DEVICE).ok()?;
        let about = |what: &str| {
            let text = std::fs::read_to_string(format!("/sys/class/watchdog/watchdog0/{what}"));
            text.unwrap_or_default().trim().to_owned()
        };
        let (identity, timeout) = (about("identity"), about("timeout"));
        log::info!("watchdog: {identity}, reboots a hung appliance after {timeout} s");
        Some(Countdown {
            device,
            timeout: Duration::from_secs(timeout.parse().unwrap_or(0)).max(TIMEOUT_MIN),
            fed: Instant::now(),
        })
    }

    /// Restarts the countdown.
    pub fn feed(&mut self) {
        // If writing fails, the watchdog resets the machine, as intended.
        if let Some(countdown) = &mut self.0
            && countdown.device.write_all(b"\0").is_ok()
        {
            countdown.fed = Instant::now();
        }
    }

    /// Disarms the watchdog for a regular shutdown (the "magic close"). A driver
    /// without this feature keeps counting, and catches a power-off that hangs.
    pub fn disarm(&mut self) {
        if let Some(mut countdown) = self.0.take() {
            let _ = countdown.device.write_all(b"V");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watchdog_is_fed_while_the_witness_progresses_or_is_not_running() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let week = 7 * 86_400;
        for (policy, seconds, feeds) in [
            (FeedPolicy::Unwatched, week, true),
            (FeedPolicy::Starting(start), 170, true),
            (FeedPolicy::Starting(start), 180, false),
            (FeedPolicy::Progress(start), 3, true),
            (FeedPolicy::Progress(start), 4, false),
            (FeedPolicy::Progress(start), week, false),
        ] {
            assert_eq!(policy.feeds(after(seconds)), feeds, "{policy:?} {seconds}");
        }
    }

    #[test]
    fn reset_is_expected_after_half_of_the_timeout() {
        let fed = Instant::now();
        let watchdog = Watchdog(Some(Countdown {
            device: tempfile::tempfile().unwrap(),
            timeout: TIMEOUT_MIN,
            fed,
        }));
        for (seconds, acts_soon) in [(0, false), (4, false), (5, true), (10, true)] {
            let now = fed + Duration::from_secs(seconds);
            assert_eq!(watchdog.acts_soon(now), acts_soon, "{seconds}");
            assert!(!Watchdog::default().acts_soon(now));
        }
    }
}
