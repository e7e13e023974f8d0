//! Tracks the bytes that had been written to the card a day ago, for the witness to report
//! ([`pg_witness::appliance::host::wear`]). The samples stay in RAM, because storing them would
//! wear the card.

use std::collections::VecDeque;

use pg_witness::appliance::host::uptime;
use pg_witness::appliance::host::wear::{
    DAY_HOURS, full_hours, publish_day_began, written_to_card,
};

/// The bytes written to the card up to each full hour of the last day.
#[derive(Debug, Default)]
pub struct HourlyWear {
    /// Bytes, the oldest first.
    hours: VecDeque<u64>,
    /// The number of the next hour since the start.
    next: u64,
}

impl HourlyWear {
    /// Samples the card's counter once an hour. Must be called more often than that.
    pub fn look(&mut self) {
        let hour = full_hours(uptime());
        if hour < self.next {
            return;
        }
        let Some(written) = written_to_card() else {
            return;
        };
        self.next = hour.saturating_add(1);
        if let Err(error) = publish_day_began(self.note(written)) {
            log::debug!("cannot pass the card's daily write volume to the status page: {error}");
        }
    }

    /// Adds an hourly sample. Returns the sample from the start of the last day.
    fn note(&mut self, written: u64) -> u64 {
        self.hours.push_back(written);
        // A day spans one more sample than it has hours.
        while full_hours_of(&self.hours) > DAY_HOURS {
            self.hours.pop_front();
        }
        self.hours.front().copied().unwrap_or(written)
    }
}

/// Returns the hours between the first and the last sample.
fn full_hours_of(hours: &VecDeque<u64>) -> u64 {
    u64::try_from(hours.len().saturating_sub(1)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_is_remembered_and_no_more() {
        let mut wear = HourlyWear::default();
        let began: Vec<u64> = (0..50).map(|hour| wear.note(hour * 10)).collect();
        // After 24 hours, the samples span a whole day.
        assert_eq!(began[..=24], [0; 25]);
        assert_eq!((began[25], began[49]), (10, 250));
        assert_eq!(wear.hours.len(), 25);
    }
}
