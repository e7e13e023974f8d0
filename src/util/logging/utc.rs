//! Formats a wall-clock time in UTC, as specified by RFC 3339.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The last second of the year 9999, since 1970.
const LATEST: Duration = Duration::from_secs(253_402_300_799);

/// `2026-06-29T12:34:56.789Z`
pub fn utc(time: SystemTime) -> String {
    humantime::format_rfc3339_millis(in_range(time)).to_string()
}

/// `2026-06-29T12:34:56Z`
pub fn utc_seconds(time: SystemTime) -> String {
    humantime::format_rfc3339_seconds(in_range(time)).to_string()
}

/// humantime panics outside this range, and a clock or a certificate can have any time.
fn in_range(time: SystemTime) -> SystemTime {
    time.clamp(UNIX_EPOCH, UNIX_EPOCH + LATEST)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_out_of_range_is_clamped() {
        let far = Duration::from_secs(1 << 40);
        assert_eq!(utc(UNIX_EPOCH - far), "1970-01-01T00:00:00.000Z");
        assert_eq!(utc_seconds(UNIX_EPOCH + far), "9999-12-31T23:59:59Z");
    }
}
