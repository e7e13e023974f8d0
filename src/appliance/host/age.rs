//! Warns of an OS image that is over a year old. The age comes from the kernel's build date, so the
//! check also works on an old image with a new binary. Pure.

use std::time::{Duration, SystemTime};

use crate::util::logging::utc_seconds;

const YEAR: Duration = Duration::from_secs(366 * 86_400);

/// The beginning of the note that PID 1 of every release shows unless NTP has set the clock.
const UNTRUSTED_CLOCK: &str = "The clock is not trusted";

/// Returns the warning, if it applies. `kernel` is the output of `uname -v`, and `notes` are PID
/// 1's notes.
pub(super) fn note(kernel: &str, notes: &[String], now: SystemTime) -> Option<String> {
    let (_, built) = kernel.strip_suffix(')')?.rsplit_once('(')?;
    let is_date = built.split('-').map(str::len).eq([4, 2, 2]);
    let is_trusted = !notes.iter().any(|it| it.starts_with(UNTRUSTED_CLOCK));
    // Dates in ISO 8601 sort as text.
    (is_date && is_trusted && *built < *utc_seconds(now.checked_sub(YEAR)?)).then(|| {
        format!(
            "The OS image is over a year old: its kernel is from {built}, and lacks later security fixes. Send a newer one with pg-witness update push, which needs a key in appliance.update_keys, or replace the card. See pg-witness help installing-an-update."
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_is_noted_after_a_year_by_a_trusted_clock() {
        let new_year_2028 = SystemTime::UNIX_EPOCH + Duration::from_secs(1_830_297_600);
        let untrusted = [format!("{UNTRUSTED_CLOCK}: no NTP server is configured.")];
        for (kernel, notes, is_noted) in [
            ("#1 SMP Debian 6.12.122-1 (2026-12-15)", &[][..], true),
            ("#1 SMP Debian 6.12.122-1 (2026-12-15)", &untrusted, false),
            ("#1 SMP Debian 6.12.125-1 (2027-01-02)", &[], false),
            ("#1 SMP (1)", &[], false),
        ] {
            assert_eq!(
                note(kernel, notes, new_year_2028).is_some(),
                is_noted,
                "{kernel}"
            );
        }
    }
}
