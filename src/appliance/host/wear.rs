//! Reports the writes to an appliance's SD card, in total and in the last 24 hours, and estimates
//! the lifetime of a cheap card. PID 1 publishes the total at the start of that period
//! (`image/board/src/wear.rs`). Periods are measured by uptime, because the wall clock may be
//! wrong.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{is_board, uptime};

/// The directory with the kernel's write statistics for each ext4 file system.
const FILE_SYSTEMS: &str = "/sys/fs/ext4";

/// The file with the total bytes written as of 24 hours ago, or as of the boot if that is later. It
/// exists only on an appliance.
const DAY_BEGAN: &str = "/run/appliance/written";

/// The maximum length of the number in [`DAY_BEGAN`].
const NUMBER_BYTES_MAX: usize = 20;

/// The number of hours in a day.
pub const DAY_HOURS: u64 = 24;

/// The number of write cycles that each block of a cheap SD card endures.
const CARD_CYCLES: u64 = 1_000;

/// The write amplification of small, synced writes on an SD card.
const CARD_AMPLIFICATION: u64 = 20;

/// Returns the bytes written since the card was flashed, or `None` without a data partition.
pub fn written_to_card() -> Option<u64> {
    partition(Path::new(FILE_SYSTEMS)).map(|partition| written(&partition))
}

/// Publishes the total from which the witness counts the last day's writes.
///
/// # Errors
/// The file cannot be written.
pub fn publish_day_began(written: u64) -> io::Result<()> {
    super::replace(Path::new(DAY_BEGAN), written.to_string())
}

/// Returns a duration in whole hours.
pub fn full_hours(time: Duration) -> u64 {
    time.as_secs() / 3_600
}

/// Returns a line about the card's wear, from the data partition's statistics. It is empty if this
/// host is not an appliance.
pub(super) fn line() -> String {
    let Some(partition) = partition(Path::new(FILE_SYSTEMS)).filter(|_| is_board()) else {
        return String::new();
    };
    let device = Path::new("/sys/class/block").join(partition.file_name().unwrap_or_default());
    // In sysfs, a partition's directory is inside that of its disk.
    let card = std::fs::canonicalize(device).map(|folder| folder.join("../size"));
    let wear = CardWear {
        written: written(&partition),
        written_since_start: kib(&partition, "session_write_kbytes"),
        when_day_began: super::read(Path::new(DAY_BEGAN), NUMBER_BYTES_MAX)
            .parse()
            .ok(),
        uptime: uptime(),
        card_bytes: number(&card.unwrap_or_default()).saturating_mul(512),
    };
    format!("written to the card: {wear}\n")
}

/// Returns the directory with the data partition's statistics, skipping ext4's `features`
/// directory.
fn partition(file_systems: &Path) -> Option<PathBuf> {
    let folders = std::fs::read_dir(file_systems).into_iter().flatten();
    let mut folders = folders.flatten().map(|folder| folder.path());
    folders.find(|folder| folder.join("lifetime_write_kbytes").exists())
}

/// Returns the bytes written since the card was flashed.
fn written(partition: &Path) -> u64 {
    kib(partition, "lifetime_write_kbytes")
}

fn kib(partition: &Path, name: &str) -> u64 {
    number(&partition.join(name)).saturating_mul(1024)
}

fn number(file: &Path) -> u64 {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    text.trim().parse().unwrap_or_default()
}

/// The write statistics from which a card's lifetime is estimated.
struct CardWear {
    /// Bytes since the card was flashed.
    written: u64,
    /// Bytes since boot.
    written_since_start: u64,
    /// The value of `written` 24 hours ago, or at boot if that is later.
    when_day_began: Option<u64>,
    uptime: Duration,
    card_bytes: u64,
}

impl fmt::Display for CardWear {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mb = |bytes: u64| bytes / 1_000_000;
        write!(f, "{} MB", mb(self.written))?;
        let hours = full_hours(self.uptime);
        // The first hour gives no estimate, because booting writes more than normal operation.
        let a_day = self
            .written_since_start
            .saturating_mul(DAY_HOURS)
            .checked_div(hours);
        let Some(a_day) = a_day.filter(|a_day| *a_day > 0) else {
            return Ok(());
        };
        if let Some(began) = self.when_day_began {
            // The counter restarts if the partition is recreated.
            let lately = self.written.checked_sub(began).unwrap_or(self.written);
            let hours = hours.min(DAY_HOURS);
            write!(f, ", {} MB of it in the last {hours} h", mb(lately))?;
        }
        let endured = self.card_bytes.saturating_mul(CARD_CYCLES) / CARD_AMPLIFICATION;
        let years = endured / a_day / 365;
        let a_day = mb(a_day);
        write!(
            f,
            "; at {a_day} MB a day, a cheap card lasts about {years} years"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_life_of_a_card_is_estimated_from_a_day() {
        let wear = |hours: u64, written_since_start, when_day_began| CardWear {
            written: 812_345_678,
            written_since_start,
            when_day_began,
            uptime: Duration::from_secs(hours * 3_600),
            card_bytes: 16_000_000_000,
        };
        let began = Some(700_000_000);
        for (wear, expected) in [
            (wear(0, 9_000_000, began), "812 MB"),
            (wear(48, 0, began), "812 MB"),
            (
                wear(48, 300_000_000, began),
                "812 MB, 112 MB of it in the last 24 h; at 150 MB a day, a cheap card lasts about 14 years",
            ),
            (
                wear(12, 75_000_000, Some(900_000_000)),
                "812 MB, 812 MB of it in the last 12 h; at 150 MB a day, a cheap card lasts about 14 years",
            ),
            (
                wear(48, 300_000_000, None),
                "812 MB; at 150 MB a day, a cheap card lasts about 14 years",
            ),
        ] {
            assert_eq!(wear.to_string(), expected);
        }
    }
}
