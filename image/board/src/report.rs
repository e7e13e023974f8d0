//! Leaves a text report on the boot partition if the witness has not voted a minute after the boot,
//! for an operator who has neither a screen nor a network connection to the appliance.
//!
//! The image contains the file at its full size. This module overwrites the file's sectors on the
//! device, and never changes the FAT or a directory, so a power cut can damage only the report.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use pg_witness::appliance::remote::REPORT_FILE;
use pg_witness::appliance::update::Version;
use pg_witness::failover::VoteState;

use super::disks::ImagedDisk;
use super::display::BoardState;
use super::limits::REPORT_BYTES;
use super::notes::Notes;
use super::{console, mounts};

/// The file in a new image, without its padding.
const NOTHING_TO_REPORT: &str = include_str!("../../card/report.txt");

const WAIT: Duration = Duration::from_secs(60);

const SECTOR_BYTES: usize = 512;

/// The file is the first on the partition, so it starts within this distance.
const SEARCH_BYTES: u64 = 8 << 20;

/// The content that this boot has written to the file. Each step is taken at most once, which limits the wear.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Report {
    /// Nothing so far.
    #[default]
    Undecided,
    /// The reason why the witness does not vote.
    Written,
    /// The text of a new image.
    Cleared,
}

impl Report {
    fn next(self, state: BoardState, uptime: Duration) -> Self {
        match state {
            BoardState::Witness(VoteState::Voting | VoteState::Following) => Self::Cleared,
            _ if self == Self::Undecided && uptime >= WAIT => Self::Written,
            _ => self,
        }
    }

    /// Writes or clears the report when that is due.
    pub fn update(&mut self, state: BoardState, uptime: Duration, notes: &Notes) {
        let next = self.next(state, uptime);
        if std::mem::replace(self, next) == next {
            return;
        }
        if next == Self::Cleared {
            // An older image has no such file.
            let _ = save(NOTHING_TO_REPORT);
            return;
        }
        match save(&text(state, &notes.sentences(), &console::recent_lines())) {
            Ok(()) => log::info!("the reason for not voting is now in {REPORT_FILE} on the card"),
            Err(error) => log::info!("cannot write {REPORT_FILE} on the card: {error}"),
        }
    }
}

/// Returns the report with as many of the latest log lines as fit. The log contains no secrets.
fn text(state: BoardState, notes: &[String], log: &[String]) -> String {
    let mut text = format!(
        "Report of the pg-witness appliance {}\n\n\
         One minute after its last boot, the appliance was {state}.\n\n",
        Version::own()
    );
    text.extend(notes.iter().map(|it| format!("* {it}\n")));
    text +=
        "\nThe end of the log follows. Its times are wrong unless an NTP server has responded.\n\n";
    let mut room = REPORT_BYTES.saturating_sub(text.len());
    let fits = |line: &&String| {
        room.checked_sub(line.len())
            .inspect(|it| room = *it)
            .is_some()
    };
    let latest = Vec::from_iter(log.iter().rev().take_while(fits));
    text.extend(latest.into_iter().rev().map(String::as_str));
    text
}

fn save(text: &str) -> io::Result<()> {
    let mut new = Vec::from(text);
    new.resize(REPORT_BYTES, b' ');
    let file = Path::new(mounts::BOOT).join(REPORT_FILE);
    if fs::metadata(&file)?.len() != REPORT_BYTES as u64 {
        return Err(io::Error::other("the file has been edited"));
    }
    let opened = fs::File::open(&file)?;
    // The cache does not notice a write to the device.
    rustix::fs::fadvise(&opened, 0, None, rustix::fs::Advice::DontNeed)?;
    let current = fs::read(&file)?;
    if current == new {
        return Ok(());
    }
    overwrite(&ImagedDisk::in_use()?.boot, &current, &new)
}

/// Replaces the consecutive sectors of `device` that contain exactly `current`.
fn overwrite(device: &Path, current: &[u8], new: &[u8]) -> io::Result<()> {
    let device = OpenOptions::new().read(true).write(true).open(device)?;
    let mut found = vec![0; current.len()];
    let mut sector = [0; SECTOR_BYTES];
    for offset in (0..SEARCH_BYTES).step_by(SECTOR_BYTES) {
        device.read_exact_at(&mut sector, offset)?;
        if current.starts_with(&sector) {
            device.read_exact_at(&mut found, offset)?;
            if found == current {
                device.write_all_at(new, offset)?;
                return device.sync_data();
            }
        }
    }
    Err(io::Error::other("the file has been moved"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_is_written_once_after_a_minute_and_cleared_by_a_vote() {
        use Report::{Cleared, Undecided, Written};
        let voting = BoardState::Witness(VoteState::Voting);
        for (before, state, uptime_s, after) in [
            (Undecided, BoardState::NoNetwork, 59, Undecided),
            (Undecided, BoardState::NoNetwork, 60, Written),
            (Undecided, voting, 5, Cleared),
            (Written, BoardState::Failed, 900, Written),
            (Written, voting, 900, Cleared),
            (Cleared, BoardState::NoNetwork, 900, Cleared),
        ] {
            assert_eq!(before.next(state, Duration::from_secs(uptime_s)), after);
        }
    }

    #[test]
    fn long_log_loses_its_oldest_lines() {
        let log = Vec::from_iter((0..99).map(|it| format!("{it:>999}\n")));
        let text = text(BoardState::NoNetwork, &["No link.".into()], &log);
        assert!(text.len() <= REPORT_BYTES && text.contains("* No link.\n"));
        assert!(text.ends_with(" 98\n") && !text.contains(" 0\n"));
    }

    #[test]
    fn only_sectors_with_the_whole_file_are_overwritten() {
        let [a, b, other, new] = [b'a', b'b', b'x', b'n'].map(|it| vec![it; SECTOR_BYTES]);
        let sectors = |list: &[&Vec<u8>]| Vec::from_iter(list.iter().copied().flatten().copied());
        let device = tempfile::NamedTempFile::new().unwrap();
        let (current, replacement) = (sectors(&[&a, &b]), sectors(&[&new, &new]));
        // Another file lies between two parts of this one.
        let fragmented = sectors(&[&a, &other, &b]);
        fs::write(&device, &fragmented).unwrap();
        assert!(overwrite(device.path(), &current, &replacement).is_err());
        assert_eq!(fs::read(&device).unwrap(), fragmented);
        fs::write(&device, sectors(&[&a, &other, &a, &b, &other])).unwrap();
        overwrite(device.path(), &current, &replacement).unwrap();
        assert_eq!(
            fs::read(&device).unwrap(),
            sectors(&[&a, &other, &new, &new, &other])
        );
    }
}
