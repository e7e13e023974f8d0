//! Watches the disk: whether it has failed (S14), and whether it keeps up (`election::slow_disk`).

use super::{Member, RebuildReason};
use crate::election::slow_disk::DiskSpeed;
use crate::reactor::Instant;
use crate::reason::Concern;
use crate::status::words::{ms, seconds};

impl Member {
    /// Takes a look, and logs what has changed.
    pub(super) fn watch_disk(&self, now: Instant) {
        let (failure, waiting, longest) = {
            let disk = &self.replica.borrow().disk;
            (disk.failure(), disk.waiting(), disk.take_longest_write())
        };
        // A witness that takes no part writes nothing more. So it would not notice that its disk has
        // failed to save just that.
        if let Some(error) = failure.filter(|_| self.engine().is_some()) {
            self.report(RebuildReason::Stopped(error.to_string()));
        }
        let news = self.elector.disk.borrow_mut().look(waiting, longest, now);
        let times = || self.counts.tallies.count_of_member("slow disk");
        let Some((speed, times)) = news.and_then(|speed| Some((speed, times()?))) else {
            return;
        };
        let (name, folder) = (&self.name, self.config.data_dir.display());
        match speed {
            DiskSpeed::Usual => log::info!("{name}: the disk keeps up again: {folder}{times}"),
            DiskSpeed::Slow => {
                let about = self.slow_write().unwrap_or_default();
                let slow = Concern::SlowDisk;
                let remedy = self.with_remedy_context(None, |it| slow.remedy(&about, it));
                log::warn!("{name}: the disk is slow: {about}. {remedy}{times}");
            }
            DiskSpeed::Hangs => self.report_no_vote(),
        }
    }

    pub(super) fn disk_speed(&self) -> DiskSpeed {
        self.elector.disk.borrow().speed()
    }

    /// The last slow write in words, as long as that is shown.
    pub(super) fn slow_write(&self) -> Option<String> {
        let took = seconds(ms(self.elector.disk.borrow().slow_write()?));
        let folder = self.config.data_dir.display();
        Some(format!("a write to {folder} has taken {took}"))
    }

    /// Whether the disk takes nothing now: it hangs, or our state cannot be opened.
    pub(super) fn is_disk_out(&self) -> bool {
        self.disk_speed() == DiskSpeed::Hangs || self.machinery.disk_error.borrow().is_some()
    }
}
