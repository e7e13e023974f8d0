//! Leaves a text report on the boot partition if the witness does not vote after a boot, for an
//! operator who has neither a screen nor a network connection to the appliance.
//!
//! `schedule` decides when, `text` decides what it says, `search` finds a misplaced configuration, and
//! `file` writes it. This file collects the evidence.

use std::time::Duration;
use std::{fs, io};

use pg_witness::appliance::remote::REPORT_FILE;

pub use self::schedule::ReportSchedule;
use self::schedule::Step;
use self::text::Evidence;
use crate::boot::Stage;
use crate::disks::ImagedDisk;
use crate::display::BoardState;
use crate::{Machine, console};

mod file;
mod schedule;
mod search;
mod text;

/// The file in a new image, without its padding.
const NO_REPORT: &str = include_str!("../../../card/report.txt");

impl Machine {
    /// Writes or clears the report when that is due.
    pub(super) fn update_report(&mut self, state: BoardState, uptime: Duration) {
        let is_refused = matches!(self.stage, Stage::Refused);
        let Some(step) = self.report.next(state, is_refused, uptime) else {
            return;
        };
        let disk =
            ImagedDisk::in_use().or_else(|_| self.disk.find(false).map_err(io::Error::other));
        if step == Step::Clear {
            // An older image has no such file.
            let _ = disk.and_then(|it| file::save(&it.boot, NO_REPORT));
            return;
        }
        let saved = disk.and_then(|disk| {
            let evidence = Evidence {
                missing_file: is_refused.then(|| search::missing_file(&disk)).flatten(),
                notes: self.notes.all(),
                lints: &self.lints,
                address: self.services.ipv4(),
                arp_table: fs::read_to_string("/proc/net/arp").unwrap_or_default(),
                state: self.witness.state(),
                obstacle: self.witness.obstacle(),
            };
            file::save(
                &disk.boot,
                &evidence.report(uptime, &console::recent_lines()),
            )
        });
        match saved {
            Ok(()) => log::info!("the reason for not voting is now in {REPORT_FILE} on the card"),
            Err(error) => log::info!("cannot write {REPORT_FILE} on the card: {error}"),
        }
    }
}
