//! Restores members that cannot apply what they hold, as `election::restoring` decides.

use super::Member;
use crate::address::Address;
use crate::election::restoring::{OwnRole, RestoringStep};
use crate::ids::{EntryId, LogIndex, Term};
use crate::links::leader::Peer;
use crate::wire::message::Message;

impl Member {
    /// The members that cannot apply what they hold.
    pub(super) fn unable_to_apply(&self) -> Vec<Address> {
        let mut connected = self.connected_members();
        connected.retain(|peer| self.peers.cannot_apply(peer));
        connected
    }

    /// Does what is due for members that cannot apply what they hold.
    pub(super) fn restore_members(&mut self) {
        // The usual case.
        if !self.peers.some_cannot_apply() {
            self.restoring.end();
            return;
        }
        let (connected, leader) = (self.connected_members(), self.known_leader());
        let ours = OwnRole {
            leads: self.leads(),
            may_start_election: self.may_start_election(),
            leader: leader.as_ref(),
            connected: &connected,
        };
        let name = &self.name;
        match self.restoring.step(&self.peers, ours, self.now) {
            None => {}
            Some(RestoringStep::Restore(peers)) => {
                for peer in peers {
                    log::warn!("{name}: {peer} cannot apply the log that it holds: restoring it");
                    if let Some(leadership) = &mut self.leadership {
                        leadership.leader.restore(&Peer::Member(peer.clone()));
                    }
                }
                self.notify();
            }
            Some(RestoringStep::StartElection(peer)) => {
                log::warn!(
                    "{name}: {peer} cannot apply the log that it holds, and no leader restores it: starting an election to do so"
                );
                self.timer.force();
                self.notify();
            }
            Some(RestoringStep::Unseat { leader, by }) => {
                log::warn!(
                    "{name}: {leader} leads and cannot apply the log that it holds: letting {by} start an election"
                );
                self.show_later_term(by);
            }
        }
    }

    /// Asks for a vote that a member with a log refuses, but whose term it adopts.
    fn show_later_term(&self, peer: &Address) {
        let term = self.greatest_term().max(self.saved_term()).next();
        let last = EntryId {
            index: LogIndex::FIRST,
            term: Term::ZERO,
        };
        if let Some(connection) = self.connection(peer) {
            connection.send(&Message::RequestVote { term, last });
        }
    }
}
