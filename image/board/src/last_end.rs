//! Determines the cause of this boot. A marker file on the data partition records whether the last
//! shutdown was clean. PID 1 also writes it before the watchdog resets the host, because a
//! Raspberry Pi's watchdog does not record a reset; other watchdogs do, which covers a hung PID 1
//! too. A thread writes the marker, because the card may be slow, and PID 1 must feed the watchdog
//! again if the witness recovers.

use std::fs;
use std::panic;
use std::path::{Path, PathBuf};
use std::time::Duration;

use pg_witness::appliance::host::start::StartCause;

use super::background::Background;
use super::files;

/// The name of the marker file.
const FILE: &str = "machine";

/// The marker while the host runs. Otherwise the file contains the name of a [`StartCause`].
const RUNNING: &str = "running";

/// Time limit for writing the marker, which is shorter than a watchdog's timeout.
const WRITE_TIME_MAX: Duration = Duration::from_secs(5);

/// The bit of a watchdog's `bootstatus` for a reset by it (`WDIOF_CARDRESET`).
const RESET_BY_WATCHDOG: u32 = 0x20;

/// Determines the cause of this boot, and reports it once.
#[derive(Debug, Default)]
pub struct LastEnd {
    /// The cause according to the marker; `None` until the data partition is mounted.
    cause: Option<StartCause>,
    is_told: bool,
    expects_reset: bool,
    /// Writes whether a reset is expected.
    writer: Option<Background<()>>,
}

impl LastEnd {
    /// Reads the marker, and records that the host is running. Called once the data partition is
    /// mounted.
    pub fn read(&mut self, folder: &Path) {
        let before = files::read(&folder.join(FILE));
        note(folder, RUNNING);
        // A later call only means that the partition was mounted again.
        self.cause.get_or_insert_with(|| cause(before.as_deref()));
    }

    /// Reports the cause of this boot, once it is known. `knows_watchdog` is `true` if the watchdog
    /// can be queried, or is known to be absent.
    pub fn tell(&mut self, knows_watchdog: bool) {
        let Some(cause) = self.cause.filter(|_| !self.is_told) else {
            return;
        };
        let cause = match cause {
            StartCause::PowerLoss if !knows_watchdog => return,
            StartCause::PowerLoss if was_reset_by_watchdog() => StartCause::Watchdog,
            cause => cause,
        };
        self.is_told = true;
        log::info!("this board started {cause}");
        if let Err(error) = cause.publish() {
            log::warn!("cannot pass the cause of this boot to the status page: {error}");
        }
    }

    /// Records whether a watchdog reset is expected, without waiting for the card. Must be called
    /// periodically, because a change during a write is recorded only by a later call.
    pub fn expect_reset(&mut self, folder: &Path, expected: bool) {
        let writes = self.writer.as_ref().is_some_and(|it| !it.is_finished());
        if writes || self.expects_reset == expected {
            return;
        }
        self.expects_reset = expected;
        let word = match expected {
            true => StartCause::Watchdog.name(),
            false => RUNNING,
        };
        let folder = folder.to_path_buf();
        let writer = Background::begin("last-end", move || note(&folder, word));
        self.writer = Some(writer);
    }

    /// Waits for the pending write, so that the partition can be unmounted. The wait is limited,
    /// because the disk may have failed.
    pub fn finish(&mut self) {
        if let Some(writer) = self.writer.take() {
            writer.wait(WRITE_TIME_MAX, || ());
        }
    }

    /// Records a clean shutdown, and the cause of the next boot.
    pub fn end(&mut self, folder: &Path, next: StartCause) {
        self.finish();
        note(folder, next.name());
    }
}

/// Installs a hook that records a panic of PID 1 for the next boot. The kernel panics when PID 1
/// exits.
pub fn note_panics(folder: PathBuf) {
    let before = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        before(info);
        // An error is not logged, because the panicking thread may hold the log's lock.
        let _ = files::write(&folder, FILE, StartCause::Crash.name().as_bytes());
    }));
}

fn note(folder: &Path, word: &str) {
    if let Err(error) = files::write(folder, FILE, word.as_bytes()) {
        log::debug!("cannot record the cause of the shutdown: {error}");
    }
}

fn was_reset_by_watchdog() -> bool {
    let status = fs::read_to_string("/sys/class/watchdog/watchdog0/bootstatus");
    let status = status.unwrap_or_default().trim().parse::<u32>();
    status.is_ok_and(|status| status & RESET_BY_WATCHDOG != 0)
}

/// Returns the cause that the marker of the previous boot indicates.
fn cause(before: Option<&[u8]>) -> StartCause {
    match before.map(String::from_utf8_lossy).as_deref() {
        None => StartCause::FirstStart,
        Some(RUNNING) => StartCause::PowerLoss,
        // An unknown marker comes from another version.
        Some(word) => StartCause::named(word).unwrap_or(StartCause::Shutdown),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    fn next_start(folder: &Path) -> Option<StartCause> {
        let mut last_end = LastEnd::default();
        last_end.read(folder);
        // The partition is mounted again.
        last_end.read(folder);
        last_end.cause
    }

    #[test]
    fn shutdown_cause_is_reported_at_the_next_boot() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        assert_eq!(next_start(folder), Some(StartCause::FirstStart));
        assert_eq!(next_start(folder), Some(StartCause::PowerLoss));
        let mut last_end = LastEnd::default();
        for cause in [StartCause::Shutdown, StartCause::Update] {
            last_end.end(folder, cause);
            assert_eq!(next_start(folder), Some(cause));
        }
        for (expected, cause) in [(false, StartCause::PowerLoss), (true, StartCause::Watchdog)] {
            for expected in [!expected, expected] {
                last_end.expect_reset(folder, expected);
                last_end.finish();
            }
            assert_eq!(next_start(folder), Some(cause));
        }
        note(folder, "PowerOff");
        assert_eq!(next_start(folder), Some(StartCause::Shutdown));
    }

    #[test]
    fn slow_card_does_not_block_the_main_loop() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        let (card, written) = mpsc::channel::<()>();
        let mut last_end = LastEnd {
            writer: Some(Background::begin("test", move || {
                let _ = written.recv();
            })),
            ..LastEnd::default()
        };
        last_end.expect_reset(folder, true);
        assert_eq!(next_start(folder), Some(StartCause::FirstStart));
        drop(card);
        last_end.finish();
        last_end.expect_reset(folder, true);
        last_end.finish();
        assert_eq!(next_start(folder), Some(StartCause::Watchdog));
    }

    #[test]
    fn panic_is_reported_at_the_next_boot() {
        let folder = tempfile::tempdir().unwrap();
        note_panics(folder.path().into());
        let panicked: Result<(), _> = panic::catch_unwind(|| panic!("on purpose"));
        drop(panic::take_hook());
        assert!(panicked.is_err());
        assert_eq!(next_start(folder.path()), Some(StartCause::Crash));
    }
}
