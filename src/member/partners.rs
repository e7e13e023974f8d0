//! Says how the configured partners differ from the members of the group (`election::partners`).

use super::Member;
use crate::election::partners::{self, Difference};
use crate::status::{Level, Note};

impl Member {
    /// What differs, once the members are those of the group.
    fn known_difference(&self) -> Option<Difference> {
        self.difference()
            .filter(|_| !self.own_state().has_yet_to_begin())
    }

    /// Compares at the start, when the file is read, and says what differs.
    pub(crate) fn compare_partners(&mut self) {
        let Some(difference) = self.known_difference() else {
            return;
        };
        self.other_group = difference.disjoint;
        if difference.disjoint {
            self.report_no_vote();
        } else {
            log::warn!(
                "{}: partner_addrs differs from the members of the Raft group, which count; {difference}. {}",
                self.name,
                partners::remedy()
            );
        }
    }

    /// What differs, for the page.
    pub(super) fn partners_note(&self) -> Option<Note> {
        let difference = self
            .known_difference()
            .filter(|_| !self.is_second_witness())?;
        let text = format!(
            "partner_addrs differs from the members of the Raft group, which count; {difference}."
        );
        Some(Note::new(Level::Warning, text).with_remedy(partners::remedy()))
    }
}
