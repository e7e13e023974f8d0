//! Watches the disk: whether it has failed (S14), and whether it keeps up (`election::slow_disk`).

use super::{Member, RebuildReason};
use crate::election::slow_disk::DiskSpeed;
use crate::reason::Concern;

impl Member {
    /// Takes a look, and logs what has changed.
    pub(super) fn watch_disk(&mut self) {
        let (failure, waiting, longest) = {
            let disk = &self.replica.borrow().disk;
            (disk.failure(), disk.waiting(), disk.take_longest_write())
        };
        // A witness that takes no part writes nothing more. So it would not notice that its disk has
        // failed to save just that.
        if let Some(error) = failure.filter(|_| self.has_engine()) {
            self.report(RebuildReason::Stopped(error.to_string()));
        }
        let news = self.disk.look(waiting, longest, self.now);
        let times = || self.tallies.count_of_member("slow disk");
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
}
