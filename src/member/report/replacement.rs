//! Raises an alarm until a replaced host is shut out. That host knows the old Raft password, and keeps
//! its connections after a reload, so every member must have restarted with another password.
//!
//! Only the successor has a marker. It reports the remaining step in its `status`, so that all hosts
//! raise the alarm.

use pysyncobj::address::Address;
use pysyncobj::utility::PasswordReport;

use crate::config::replaced;
use crate::failover::{Level, Note, Remedy, Topic};
use crate::member::Member;
use crate::member::event::BackgroundTask;
use crate::util::codes::codes;

codes! {
    /// The step that a replacement still needs.
    pub enum RemainingStep {
        /// The successor has the old password.
        Password = "password",
        /// A member has not restarted with a new one.
        Restart = "restart",
    }
}

/// The state of this member's password.
#[derive(Debug, Default)]
pub(in crate::member) struct PasswordState {
    /// True if a reload has changed the password since this member started.
    pub(in crate::member) is_reloaded: bool,
    /// The successor's marker, until the replacement is finished.
    marker: Option<Marker>,
}

#[derive(Debug)]
struct Marker {
    /// The digest of the old password.
    digest: String,
    has_started_with_it: bool,
}

impl PasswordState {
    /// `others` has the report of each other member, or `None` if that is not connected. A successor with
    /// a new password connects only to members that have it too.
    fn remaining_step<'a>(
        &self,
        others: impl IntoIterator<Item = Option<&'a PasswordReport>>,
    ) -> Option<RemainingStep> {
        let has_restarted = |it: Option<&PasswordReport>| it.is_some_and(|it| !it.is_reloaded);
        match self.marker.as_ref()?.has_started_with_it {
            true if !self.is_reloaded => Some(RemainingStep::Password),
            false if others.into_iter().all(has_restarted) => None,
            _ => Some(RemainingStep::Restart),
        }
    }
}

impl RemainingStep {
    /// `stranger` is a member of the Raft group that `partner_addrs` lacks.
    fn note(self, successor: &str, stranger: Option<&Address>) -> Note {
        let text = format!(
            "The installation of {successor} as a replacement is not finished. If the old host returns, it can vote, or become the primary with outdated data."
        );
        let advice = match self {
            Self::Password => {
                "Continue pg-witness cluster replace. After replace-host, run password.sh on the standby, on the primary, and then on the witness. See pg-witness help changing-the-raft-password"
            }
            Self::Restart => {
                "Continue pg-witness cluster replace. After replace-host, run password.sh on each host that still has the old Raft password. If this alarm remains a minute after the last one, restart pg-witness on one host at a time: run sh password.sh --restart"
            }
        };
        let note = Note::new(Level::Alarm, text).about(Topic::UnfinishedReplacement);
        let remedy = Remedy::from(advice);
        // password.sh refuses a group of four.
        note.with_remedy(match stranger {
            Some(old) => remedy.after(&format!(
                "If {old} is the old host, first shut it down permanently, and run update.sh again on both surviving hosts"
            )),
            None => remedy,
        })
    }
}

impl Member {
    /// Sets the marker, with the digest of the password that the replaced host knows.
    pub(crate) fn mark_as_successor(&mut self, digest: String) {
        let own = self.config.password.as_ref();
        self.password.marker = Some(Marker {
            has_started_with_it: own.is_none_or(|it| replaced::digest(it.expose()) == digest),
            digest,
        });
    }

    pub(crate) fn note_password_report(&mut self, peer: &Address, report: PasswordReport) {
        if let Some(link) = self.links.get_mut(peer) {
            link.report.password = report;
        }
    }

    pub(in crate::member) fn password_report(&self) -> PasswordReport {
        PasswordReport {
            is_reloaded: self.password.is_reloaded,
            remaining_step: self.remaining_step().map(|it| it.as_str().into()),
        }
    }

    /// Removes the marker once no step remains, so that a later outage of a member raises no alarm.
    pub(super) fn finish_replacement(&mut self) {
        if self.remaining_step().is_none()
            && let Some(marker) = self.password.marker.take()
        {
            log::info!("{}: the replaced host is shut out", self.name);
            self.start(BackgroundTask::FinishReplacement(marker.digest));
        }
    }

    pub(super) fn replacement_notes(&self) -> impl Iterator<Item = Note> {
        let others = self.others();
        let is_too_large = others.len() > self.config.partner_addrs.len();
        let mut strangers = others
            .into_iter()
            .filter(|it| !self.config.partner_addrs.contains(it));
        let stranger = strangers.next().filter(|_| is_too_large);
        let own = self
            .remaining_step()
            .map(|it| it.note("this host", stranger.as_ref()));
        let reported = self.links.iter().filter_map(move |(peer, link)| {
            let step = link.report.password.remaining_step.as_deref()?;
            Some(RemainingStep::named(step)?.note(&self.named(peer.as_str()), stranger.as_ref()))
        });
        own.into_iter().chain(reported)
    }

    fn remaining_step(&self) -> Option<RemainingStep> {
        let others = self.links.iter().map(|(peer, link)| {
            let is_current = self.is_connected(peer) && self.peers.is_verified(peer);
            is_current.then_some(&link.report.password)
        });
        self.password.remaining_step(others)
    }
}

#[cfg(test)]
mod tests {
    use super::RemainingStep::{Password, Restart};
    use super::*;

    #[test]
    fn step_remains_until_every_member_has_restarted_with_another_password() {
        let reloaded = PasswordReport {
            is_reloaded: true,
            remaining_step: None,
        };
        let restarted = PasswordReport::default();
        for (has_started_with_it, is_reloaded, other, expected) in [
            (true, false, Some(&restarted), Some(Password)),
            (true, true, Some(&restarted), Some(Restart)),
            (false, false, Some(&reloaded), Some(Restart)),
            (false, false, None, Some(Restart)),
            (false, false, Some(&restarted), None),
        ] {
            let marker = Some(Marker {
                digest: String::new(),
                has_started_with_it,
            });
            let state = PasswordState {
                is_reloaded,
                marker,
            };
            assert_eq!(state.remaining_step([Some(&restarted), other]), expected);
        }
        assert_eq!(PasswordState::default().remaining_step([None]), None);
    }
}
