//! Formats a wall-clock time in UTC, as specified by RFC 3339.

use std::time::{SystemTime, UNIX_EPOCH};

use jiff::civil::{DateTime, datetime};

/// `2026-06-29T12:34:56.789Z`
pub fn utc(time: SystemTime) -> String {
    format!("{:.3}Z", clamped(time))
}

/// `2026-06-29T12:34:56Z`
pub fn utc_seconds(time: SystemTime) -> String {
    format!("{:.0}Z", clamped(time))
}

/// Limits the time to the years 1970 to 9999, because a clock or a certificate can have any time.
fn clamped(time: SystemTime) -> DateTime {
    datetime(1970, 1, 1, 0, 0, 0, 0)
        .saturating_add(time.duration_since(UNIX_EPOCH).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn fraction_is_truncated() {
        let time = UNIX_EPOCH + Duration::new(1_782_736_496, 789_999_999);
        assert_eq!(utc(time), "2026-06-29T12:34:56.789Z");
        assert_eq!(utc_seconds(time), "2026-06-29T12:34:56Z");
    }

    #[test]
    fn time_out_of_range_is_clamped() {
        let far = Duration::from_secs(1 << 40);
        assert_eq!(utc(UNIX_EPOCH - far), "1970-01-01T00:00:00.000Z");
        assert_eq!(utc_seconds(UNIX_EPOCH + far), "9999-12-31T23:59:59Z");
    }
}
