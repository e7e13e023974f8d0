//! The audit of the free space on a server's disks. Pure.
//!
//! PostgreSQL has no function for that, and pg-witness's account cannot enter the data directory, where links
//! and mount points lead to the other disks. A function of `privileges.sql` therefore runs `df` with fixed
//! arguments. On a standby, `COPY` cannot read a program's output, so the exit status carries the percentage.

use crate::probe::conversation::statement::Row;

/// Returns a row for each kind of [`DiskUse`].
pub(super) const USE: &str = "SELECT directory, percent FROM pgwitness.disk_use()";

/// The use of a file system, as `df` reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskUse {
    /// PostgreSQL's files on it, in words.
    pub content: &'static str,
    /// The part of the space that is no longer available to PostgreSQL.
    pub percent: u8,
}

/// Interprets the result of [`USE`]. If one disk has everything, it is named after the data directory.
pub(super) fn fullest(rows: &[Row]) -> Option<DiskUse> {
    let disk = |row: &Row| {
        let [Some(directory), Some(percent)] = row.as_slice() else {
            return None;
        };
        let content = match &**directory {
            "." => "the data directory",
            "pg_wal/." => "pg_wal",
            _ => "a tablespace",
        };
        let percent = percent.parse().ok().filter(|it| *it <= 100)?;
        Some(DiskUse { content, percent })
    };
    rows.iter()
        .rev()
        .filter_map(disk)
        .max_by_key(|it| it.percent)
}
