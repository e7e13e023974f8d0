//! Decides which files a restore of the latest backup needs from the archive. Pure.

use std::iter;

use super::info::Backup;
use super::wal::{Segment, history_file};

/// The WAL that leads to a segment, across the timelines of its history.
pub(super) struct Lineage {
    /// The earlier timelines, oldest first, each with the position at which it has ended.
    ancestors: Vec<(u32, u64)>,
    newest: Segment,
    segment_bytes: u64,
}

impl Lineage {
    /// `history` is the text of the history file of the timeline of `newest`.
    pub(super) fn new(history: &str, newest: Segment, segment_bytes: u64) -> Self {
        let ancestor = |line: &str| {
            let mut fields = line.split_whitespace();
            let (timeline, (high, low)) = (fields.next()?, fields.next()?.split_once('/')?);
            let hex = |digits| u32::from_str_radix(digits, 16).ok().map(u64::from);
            Some((timeline.parse().ok()?, hex(high)? << 32 | hex(low)?))
        };
        Self {
            ancestors: history.lines().filter_map(ancestor).collect(),
            newest,
            segment_bytes,
        }
    }

    /// Returns the names of the files after the start of the latest backup of this lineage, in the order in
    /// which a restore reads them. `backups` is sorted, oldest first.
    pub(super) fn needed_files(&self, backups: &[Backup]) -> Vec<String> {
        let Some(backup) = backups.iter().rfind(|it| self.may_continue(it.stop)) else {
            return Vec::new();
        };
        let timelines = self.ancestors.iter().map(|(timeline, _)| *timeline);
        let timelines = timelines.chain([self.newest.timeline]);
        let later = timelines.filter(|it| *it > backup.start.timeline);
        let bytes = self.segment_bytes;
        let starts = iter::successors(Some(backup.start.start(bytes)), |it| it.checked_add(bytes));
        let starts = starts.take_while(|it| *it <= self.newest.start(bytes));
        let segments = starts.map_while(|it| Segment::at(self.timeline_at(it), it, bytes));
        later
            .map(history_file)
            .chain(segments.map(|it| it.to_string()))
            .collect()
    }

    /// Returns `false` if `segment` is on a branch that this lineage has abandoned.
    fn may_continue(&self, segment: Segment) -> bool {
        segment.timeline >= self.newest.timeline
            || segment.timeline == self.timeline_at(segment.start(self.segment_bytes))
    }

    /// Recovery reads the segment in which a timeline ends from the next timeline.
    fn timeline_at(&self, start: u64) -> u32 {
        let end = start.saturating_add(self.segment_bytes);
        let ancestor = self.ancestors.iter().find(|(_, until)| end <= *until);
        ancestor.map_or(self.newest.timeline, |(timeline, _)| *timeline)
    }
}

/// Returns the directory of pgBackRest's archive that has a file. History files are at its top.
pub(super) fn directory_of(file: &str) -> &str {
    let directory = Segment::parse(file).and(file.get(..16));
    directory.unwrap_or_default()
}

/// Returns the WAL file in an entry of such a directory, unless pgBackRest is still writing it.
pub(super) fn file_of(entry: &str) -> Option<&str> {
    let file = entry.split('-').next();
    file.filter(|_| !entry.ends_with(".tmp"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: u64 = 16 << 20;
    const HISTORY: &str = "1\t0/50000A0\tno recovery target specified\n\n2\t0/7000000\treason\n";

    /// Takes each backup as its timeline and the numbers of its first and last segment.
    fn needed(backups: &[(u32, u64, u64)]) -> String {
        let segment = |timeline, number| Segment::at(timeline, number * BYTES, BYTES).unwrap();
        let backups = Vec::from_iter(backups.iter().map(|&(timeline, start, stop)| Backup {
            start: segment(timeline, start),
            stop: segment(timeline, stop),
        }));
        let files = Lineage::new(HISTORY, segment(3, 8), BYTES).needed_files(&backups);
        files.join(" ").replace('0', "")
    }

    #[test]
    fn restore_needs_the_files_after_the_latest_backup_of_its_lineage() {
        let all = "2.history 3.history 13 14 25 26 37 38";
        assert_eq!(needed(&[(1, 3, 4)]), all);
        assert_eq!(needed(&[(1, 3, 4), (2, 6, 6)]), "3.history 26 37 38");
        assert_eq!(needed(&[(1, 3, 4), (3, 8, 9)]), "38");
        assert_eq!(needed(&[(1, 3, 4), (1, 6, 6)]), all, "abandoned branch");
        assert_eq!(needed(&[(1, 3, 4), (4, 9, 9)]), "", "later backup");
        assert_eq!(needed(&[]), "");
    }

    #[test]
    fn only_a_finished_entry_is_a_file_of_the_archive() {
        let name = "000000010000000200000003";
        assert_eq!(directory_of(name), "0000000100000002");
        assert_eq!(directory_of("00000002.history"), "");
        assert_eq!(file_of(&format!("{name}-ab12.gz")), Some(name));
        assert_ne!(file_of(&format!("{name}.partial-ab12.gz")), Some(name));
        assert_eq!(file_of(&format!("{name}-ab12.gz.pgbackrest.tmp")), None);
        assert_eq!(file_of("00000002.history"), Some("00000002.history"));
    }
}
