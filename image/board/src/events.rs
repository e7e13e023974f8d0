//! Publishes the last events of PID 1's log, for the witness to show them among its own.

use std::path::Path;

use pg_witness::appliance::host;
use pg_witness::util::limits::BOARD_EVENTS_MAX;
use pg_witness::util::logging;

/// Tracks which events of the log were published.
#[derive(Debug, Default)]
pub struct PublishedEvents {
    /// Number of the last event.
    last: u64,
}

impl PublishedEvents {
    /// Publishes the log again, if it has a new event.
    pub fn renew(&mut self) {
        let events = logging::kept(BOARD_EVENTS_MAX);
        let last = events.last().map_or(0, |event| event.number);
        if self.last == last {
            return;
        }
        match host::publish_events(Path::new(host::EVENTS), &events) {
            Ok(()) => self.last = last,
            Err(error) => {
                log::debug!("cannot pass the appliance's events to the status page: {error}")
            }
        }
    }
}
