//! Passes `status` replies, appends and completed log writes to [`Eligibility`], which decides when
//! a member that started without state may vote; see S7 (voter eligibility). Queues the resulting
//! changes of the voter status for writing to disk.

use pysyncobj::address::Address;
use pysyncobj::command;
use pysyncobj::ids::{LogIndex, Term};
use pysyncobj::message::Message;
use pysyncobj::utility::StatusReply;

use super::bootstrap;
use super::recovery::{Conclusion, Durable, Eligibility, Proof, StatusEvidence};
use crate::disk::VoterStatus;
use crate::member::state::InitialState;
use crate::member::{Member, RebuildReason};
use crate::reactor::Instant;
use crate::transport::utility_client::NoReply;

impl Member {
    /// Starts the checks that allow a member without Raft state to become a voter. `lost` means
    /// that the data directory contains archived state, so this is not a first deployment.
    pub(crate) fn begin_recovery(&mut self, lost: bool) {
        let bootstrap_policy = bootstrap::bootstrap_policy(self.config.bootstrap, lost);
        let own = self.own_state();
        let members = self.local.borrow().log.members().clone();
        let known = self.config.partner_addrs.iter().cloned().chain(members);
        self.eligibility = Eligibility::new(&self.me, known, bootstrap_policy, own);
        let alone = self.eligibility.alone();
        if alone.is_some() {
            self.conclude(alone);
        }
    }

    /// Passes the outcome of a `status` request, sent at `asked`, to the recovery state machine.
    pub(in crate::member) fn note_status(
        &mut self,
        peer: &Address,
        asked: Instant,
        reply: Result<&StatusReply, &NoReply>,
    ) {
        if !self.is_recovering() {
            return;
        }
        let proof = self
            .eligibility
            .on_status(peer, asked, self.now, StatusEvidence::of(reply));
        self.conclude(proof);
    }

    /// Passes a leader's append to the recovery state machine. `end` is the leader's last index,
    /// which is known if the append is empty and matches our log.
    pub(in crate::member) fn note_append(
        &mut self,
        leader: &Address,
        term: Term,
        end: Option<LogIndex>,
    ) {
        // We may vote only after the leader commits a further entry without us, which an idle
        // cluster would not do soon.
        if self.eligibility.on_append(leader, term, end, self.now) {
            self.propose_noop(leader);
        }
    }

    /// Proposes a no-op so that the leader sends appends immediately. Like any entry committed
    /// without us, it also allows us to vote again after a loss of state.
    pub(crate) fn propose_noop(&self, leader: &Address) {
        if let Some(connection) = self.connection(leader) {
            connection.send(&Message::ApplyCommand {
                command: command::noop(),
                request_id: None,
            });
        }
    }

    /// Checks whether this member may become a voter, now that the leader's entries are durable
    /// here.
    pub(in crate::member) fn note_durable(&mut self, leader: &Address) {
        if !self.is_recovering() {
            return;
        }
        let proof = {
            let local = self.local.borrow();
            let log = &local.log;
            let durable = Durable {
                last: log.last().index,
                vote: &local.vote,
                commit: log.commit(),
                commit_term: log.id_at(log.commit()).map(|id| id.term.term),
            };
            self.eligibility
                .on_durable(leader, durable, log.additions(&self.me))
        };
        self.conclude(proof);
    }

    fn conclude(&mut self, proof: Option<Proof>) {
        let proof = proof.filter(|proof| !self.refuses_to_form(proof));
        let conclusion = Conclusion::of(
            proof.as_ref(),
            self.eligibility.peer_evidence(),
            self.local.borrow().peer_evidence,
            self.supervisor.initial_state.is_some(),
        );
        if let Some(proof) = &proof {
            self.eligibility.become_voter();
            self.report_proof(proof);
        }
        match conclusion {
            Conclusion::Wait => {}
            Conclusion::Save => self.save_peer_evidence(),
            Conclusion::Vote => {
                // If persisting the voter status fails, we restart as a non-voter, which is safe.
                self.local.borrow_mut().peer_evidence = Default::default();
                self.set_voter_status(VoterStatus::Voter);
                self.restart_timer();
                self.notify();
            }
            Conclusion::VoteAfter(term) => {
                self.supervisor.initial_state = Some(InitialState::Voter(term));
                self.report(RebuildReason::NewInitialState);
            }
        }
    }

    fn report_proof(&self, proof: &Proof) {
        let (name, term) = (&self.name, proof.term(self.saved_term()));
        if proof.is_doubtful() {
            log::warn!(
                "{name}: this witness is a voter now: {proof}; term {term}. If the cluster is not new and this witness replaces a lost one, set bootstrap to join"
            );
        } else {
            log::info!("{name}: this witness is a voter now: {proof}; term {term}");
        }
    }

    /// Persists whether a peer has reported a non-empty log and whether the leader listed us as a
    /// member. Both decide when we may vote, even after a restart.
    pub(crate) fn save_peer_evidence(&self) {
        self.local.borrow_mut().peer_evidence = self.eligibility.peer_evidence();
        self.save_hard_state();
    }

    /// Sets the voter status and queues its write after all pending vote writes.
    pub(in crate::member) fn set_voter_status(&self, voter_status: VoterStatus) {
        self.local.borrow_mut().voter_status = voter_status;
        self.save_hard_state();
    }

    /// Queues a write of the current vote and voter status after all pending vote writes. A failed
    /// write triggers S14 (engine rebuild), which keeps an unsaved log conflict (`diverged`) in
    /// memory.
    pub(in crate::member) fn save_hard_state(&self) {
        let local = self.local.borrow();
        drop(local.disk.save_hard_state(local.hard_state()));
    }
}
