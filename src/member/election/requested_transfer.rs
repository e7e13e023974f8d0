//! Carries out a leadership transfer that an operator or `leadership_transfer` has requested (Raft
//! dissertation, 3.10).
//!
//! The target can win only with a complete log. The leader therefore appends nothing until the
//! target has caught up and campaigned, or until one election timeout has passed. Proposals wait in
//! their queue meanwhile.

use pysyncobj::address::Address;
use pysyncobj::ids::{Term, majority_of};
use pysyncobj::message::Message;

use super::leadership_transfer::successor;
use crate::member::Member;
use crate::reactor::Instant;

/// The latest transfer that was requested in this term.
#[derive(Debug)]
pub struct RequestedTransfer {
    /// The target, until it has been sent `TimeoutNow`.
    target: Option<Address>,
    /// The time at which the transfer is abandoned, and appends resume.
    until: Instant,
}

impl Member {
    /// Starts a transfer to the `named` member, or to the data node with the longest log. Returns
    /// the target, or `None` if we are not the leader or no follower qualifies.
    pub(crate) fn begin_transfer(&mut self, named: Option<&Address>) -> Option<Address> {
        let leadership = self.leadership.as_ref()?;
        // Repeated requests must not block writes: the queue is appended between two transfers.
        let interval = self.config.timing.min_timeout;
        let previous = leadership.requested_transfer.as_ref();
        if previous.is_some_and(|it| self.now < it.until + interval) {
            return None;
        }
        let target = successor(self.followers(&leadership.leader), named)?;
        let until = self.wake_after(self.config.timing.max_timeout);
        self.leadership.as_mut()?.requested_transfer = Some(RequestedTransfer {
            target: Some(target.clone()),
            until,
        });
        self.notify();
        Some(target)
    }

    /// Returns the transfer for which appends are suspended.
    pub(in crate::member) fn transfer_in_progress(&self) -> Option<&RequestedTransfer> {
        let requested = self.leadership.as_ref()?.requested_transfer.as_ref();
        requested.filter(|it| self.now < it.until)
    }

    /// Sends `TimeoutNow` once the target has every entry that openraft has appended or will append.
    pub(in crate::member) fn continue_transfer(&mut self) {
        let Some(target) = self.transfer_in_progress().and_then(|it| it.target.clone()) else {
            return;
        };
        let Some(leadership) = &self.leadership else {
            return;
        };
        let is_appending = leadership.proposals.in_flight() > leadership.proposed.len();
        if is_appending || !self.has_whole_log(&target) {
            return;
        }
        self.send_timeout_now(&target);
        log::info!("{}: handing leadership over to {target}", self.name);
        let leadership = self.leadership.as_mut();
        if let Some(requested) = leadership.and_then(|it| it.requested_transfer.as_mut()) {
            requested.target = None;
        }
    }

    /// Tells the other members that the leader of `term` has asked us to campaign. They would
    /// otherwise refuse their votes, which we need unless ours and the leader's are a quorum.
    pub(super) fn announce_takeover(&self, term: Term) {
        if majority_of(self.local.borrow().log.members().len()) > 2 {
            for connection in self.connections() {
                connection.send(&Message::TakingOver { term });
            }
        }
    }

    /// Handles `TakingOver`: for one election timeout, the leader of `term` prevents no vote.
    pub(in crate::member) fn on_taking_over(&mut self, term: Term) {
        let until = self.now + self.config.timing.max_timeout;
        self.leaders.resigns(term, until);
    }
}
