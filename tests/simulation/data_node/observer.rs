//! Checks a PySyncObj node after each event, for its own actions that can lose data and for rule
//! violations by a witness.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use pg_witness::reactor::simulated;
use pysyncobj::Value;

use super::Life;
use crate::incidents::Incident;
use crate::journal;
use crate::pysyncobj::{Effect, Node as Model, Raised, Socket, State, Version, content};
use crate::registry::Held;

/// The time within which a witness must notice that a member is down.
const AWAY: Duration = Duration::from_secs(10);

/// The source of an event.
pub(super) enum Cause<'a> {
    /// A message of another member.
    Message(Sender, &'a Value),
    /// Its own clock, socket or client.
    Itself,
}

/// The sender of a message.
#[derive(Clone, Copy)]
pub(super) struct Sender {
    /// The connection that delivered the message.
    pub(super) socket: Socket,
    pub(super) host: IpAddr,
    /// Whether the sending process still has the connection open. Otherwise the message is no
    /// evidence about the current process, which may have lost its state.
    pub(super) lives: bool,
}

/// The node's state after the previous event.
#[derive(Default)]
pub(super) struct Observer {
    /// Its `.meta` was lost, and with it its vote.
    pub(super) lost_meta: bool,
    /// The highest term that the node has lost in a restart.
    pub(super) left_term: i64,
    state: Option<State>,
    term: i64,
    voted_for: Option<String>,
    commit: i64,
    /// Index and term of each entry.
    log: Vec<(i64, i64)>,
    /// Connections on which the node replied to an append from a witness's earlier term, each with
    /// the witness's term at that time.
    overtaken: BTreeMap<Socket, i64>,
}

impl Observer {
    /// Returns `true` if the node may lose its vote and vote twice in a term (H7).
    pub(super) fn forgets_terms(&self, version: Version) -> bool {
        self.lost_meta || version < Version::V0_3_16
    }

    /// Records the start of a process.
    pub(super) fn begins(&mut self, life: &Life, model: &Model) {
        self.overtaken.clear();
        if model.term() < self.term {
            self.left_term = self.left_term.max(self.term);
        }
        self.take(model);
        let before = std::mem::replace(&mut self.log, ids(model));
        self.look_at_end(life, before.last());
    }

    /// H14: only loading its dump makes a node shorten its own log.
    fn look_at_end(&self, life: &Life, before: Option<&(i64, i64)>) {
        if let Some((to, _)) = before
            && let Some((from, _)) = self.log.last()
            && from < to
        {
            let (from, to) = (*from, *to);
            let began = Incident::BeganWithDump { from, to };
            life.incidents.add(&life.name, began);
        }
    }

    /// Records that the node's files are about to be lost or replaced.
    pub(super) fn loses_log(&mut self) {
        self.log.clear();
    }

    fn take(&mut self, model: &Model) {
        self.state = Some(model.state());
        self.term = model.term();
        self.voted_for = model.voted_for().map(str::to_owned);
        self.commit = model.commit();
    }

    /// Checks the node after an event.
    pub(super) fn look(
        &mut self,
        life: &Life,
        model: &Model,
        cause: &Cause<'_>,
        effects: &[Effect],
    ) {
        let by_witness = match cause {
            Cause::Message(sender, _) => life.registry.is_witness(sender.host),
            Cause::Itself => false,
        };
        for effect in effects {
            if let Effect::Raised(Raised(what)) = effect {
                journal::write(&format!("PYSYNCOBJ {}: raised {what}", life.name));
                if by_witness {
                    let name = &life.name;
                    let text = format!("S5, S6: a message of a witness made {name} raise {what}");
                    match self.has_lost_answered_entry(cause) {
                        true => life.incidents.blame(text),
                        false => life.incidents.accuse(text),
                    }
                }
            }
        }
        self.look_at_vote(life, model);
        let (began_at, ended_at) = (self.log.first().copied(), self.log.last().copied());
        let cut = self.look_at_log(model);
        if matches!(cause, Cause::Itself) {
            self.look_at_end(life, ended_at.as_ref());
        }
        if let Cause::Message(sender, message) = cause {
            self.look_at_cut(life, sender.host, message, &cut);
            if by_witness {
                self.look_at_fence(life, *sender, message, effects);
            }
            if by_witness && sender.lives {
                look_at_witness(life, model, sender.host, message, self.commit);
            }
            if message.get("serialized").is_some() && self.log.first().copied() == began_at {
                self.look_at_chunk(life, model, by_witness);
            }
        }
        let host = model.address().host().parse().unwrap();
        if model.state() == State::Leader
            && simulated::skew(host) != 0
            && !life.incidents.has(&Incident::LeadsWithWrongClock)
        {
            life.incidents
                .add(&life.name, Incident::LeadsWithWrongClock);
        }
        if model.state() == State::Leader && model.commit() > self.commit {
            self.look_at_commit(life, model);
        }
        self.take(model);
    }

    /// Returns `true` for the reply to a command whose entry is missing. Such a reply only appears
    /// late (H3): an entry with that index was applied and later truncated (H7).
    fn has_lost_answered_entry(&self, cause: &Cause<'_>) -> bool {
        let Cause::Message(_, message) = cause else {
            return false;
        };
        let number = |name| message.get(name).and_then(Value::as_int);
        let entry = number("log_idx").zip(number("log_term"));
        entry.is_some_and(|entry| !self.log.contains(&entry))
    }

    /// S4: a new leader must not use a connection on which an append of its earlier term is in
    /// flight, because the replies would be indistinguishable (H9). A vote on that connection
    /// always follows such a reply.
    fn look_at_fence(
        &mut self,
        life: &Life,
        Sender { socket, host, .. }: Sender,
        message: &Value,
        effects: &[Effect],
    ) {
        let is_append = message.get("type").and_then(Value::as_str) == Some("append_entries");
        let term = message.get("term").and_then(Value::as_int);
        let (Some(term), Some(leads)) = (term.filter(|_| is_append), life.registry.leads(host))
        else {
            return;
        };
        let answers = effects.iter().any(|effect| {
            matches!(effect, Effect::Send { socket: to, message }
                if *to == socket && content(message).get("next_node_idx").is_some())
        });
        if term < leads && answers {
            self.overtaken.insert(socket, leads);
        } else if self.overtaken.get(&socket).is_some_and(|of| term >= *of) {
            life.incidents.accuse(format!(
                "S4: the witness {host} leads term {term} on a connection on which {} has since \
                 answered an append of an earlier one",
                life.name
            ));
        }
    }

    fn look_at_vote(&self, life: &Life, model: &Model) {
        let changed = model.term() != self.term || model.voted_for() != self.voted_for.as_deref();
        if let Some(candidate) = model.voted_for().filter(|_| changed) {
            let (name, term) = (&life.name, model.term());
            journal::write(&format!(
                "PYSYNCOBJ {name}: votes for {candidate} in term {term}"
            ));
        }
        if model.state() == State::Leader && self.state != Some(State::Leader) {
            let (name, term) = (&life.name, model.term());
            journal::write(&format!("PYSYNCOBJ {name}: leads, term {term}"));
            let terms = model.log().iter().map(|entry| entry.term);
            let last = terms.max().unwrap_or(0);
            if last > term {
                let earlier = Incident::LeadsEarlierTerm { term, last };
                life.incidents.add(name, earlier);
            }
        }
    }

    /// Updates the copy of the log, and returns the truncated entries.
    fn look_at_log(&mut self, model: &Model) -> Vec<(i64, i64)> {
        let log = model.log();
        let id = |place: usize| log.get(place).map(|entry| (entry.index, entry.term));
        let grown = self.log.first().copied() == id(0)
            && self.log.len().checked_sub(1).and_then(id) == self.log.last().copied();
        if grown {
            let more = log.iter().skip(self.log.len());
            self.log.extend(more.map(|entry| (entry.index, entry.term)));
            return Vec::new();
        }
        let old = std::mem::replace(&mut self.log, ids(model));
        let first = self.log.first().map_or(0, |(index, _)| *index);
        let gone = |(index, term): &(i64, i64)| {
            let place = usize::try_from(index - first).ok();
            let now = place.and_then(|place| self.log.get(place));
            *index >= first && now != Some(&(*index, *term))
        };
        old.into_iter().filter(gone).collect()
    }

    /// S3, H8: a leader must not make a follower truncate entries that the leader stores.
    fn look_at_cut(&self, life: &Life, leader: IpAddr, message: &Value, cut: &[(i64, i64)]) {
        let name = &life.name;
        let leads = life.registry.leads(leader);
        let speaks = leads.is_some() && leads == message.get("term").and_then(Value::as_int);
        let kept = cut.iter().find(|(index, term)| {
            speaks && life.registry.held(leader, *index) == Held::Term(*term)
        });
        let by_witness = life.registry.is_witness(leader);
        if let Some((index, term)) = kept {
            if by_witness {
                life.incidents.accuse(format!(
                    "S3: an append of the witness {leader} cut entry {index} of term {term} from \
                     {name}, which the witness holds: {message:?}"
                ));
            } else {
                let (index, term) = (*index, *term);
                let cut = Incident::CutWhatItsLeaderHolds { index, term };
                life.incidents.add(name, cut);
            }
        }
        let committed = cut.iter().find(|(index, _)| *index <= self.commit);
        if let Some((index, term)) = committed.filter(|_| kept.is_none()) {
            if by_witness {
                life.incidents.blame(format!(
                    "S13: the witness {leader} made {name} cut entry {index} of term {term}, which \
                     it had committed"
                ));
            } else {
                let (index, term) = (*index, *term);
                let cut = Incident::CutWhatWasCommitted { index, term };
                life.incidents.add(name, cut);
            }
        }
    }

    /// H30: a part of a snapshot that is not installed yet moves the commit index.
    fn look_at_chunk(&self, life: &Life, model: &Model, by_witness: bool) {
        let (from, to) = (self.commit, model.commit());
        if to <= from {
            return;
        }
        if by_witness {
            let name = &life.name;
            life.incidents.accuse(format!(
                "H30: a snapshot of a witness moved the commit index of {name} from {from} to {to}"
            ));
        } else {
            let committed = Incident::CommittedByChunk { from, to };
            life.incidents.add(&life.name, committed);
        }
    }

    /// H9, H10: checks the entries that a leader commits.
    fn look_at_commit(&self, life: &Life, model: &Model) {
        let index = model.commit();
        let Held::Term(term) = held(model, index) else {
            return;
        };
        if term != model.term() {
            let committed = Incident::CommittedOtherTerm { index, term };
            life.incidents.add(&life.name, committed);
        }
        if life.registry.lacks_majority(&group(model), index, term) {
            let committed = Incident::CommittedWithoutMajority { index, term };
            life.incidents.add(&life.name, committed);
        }
    }
}

fn ids(model: &Model) -> Vec<(i64, i64)> {
    let log = model.log().iter();
    log.map(|entry| (entry.index, entry.term)).collect()
}

fn held(model: &Model, index: i64) -> Held {
    let log = model.log();
    let found = log.iter().rev().find(|entry| entry.index == index);
    found.map_or(Held::Unknown, |entry| Held::Term(entry.term))
}

/// Checks a witness's acknowledgement (S7), commit index (S4) or request to be added (S17).
/// `committed` is the node's commit index before the message.
fn look_at_witness(life: &Life, model: &Model, host: IpAddr, message: &Value, committed: i64) {
    let Some(witness) = life.registry.witness(host) else {
        return;
    };
    let accuse = |what: String| life.incidents.accuse(what);
    let number = |name| message.get(name).and_then(Value::as_int);
    let success = message.get("success").is_some_and(Value::truthy);
    if let Some(index) = number("next_node_idx").filter(|_| success).map(|i| i - 1)
        && let Held::Term(term) = held(model, index)
        && let Some(wrong) = (life.registry.promises).acknowledges(host, (index, term), &witness)
    {
        accuse(wrong);
    }
    if let Some(commit) = number("commit_index").filter(|commit| *commit > committed)
        && number("term") == life.registry.leads(host)
        && let Held::Term(term) = life.registry.held(host, commit)
        && life.registry.lacks_majority(&group(model), commit, term)
        // A node with an empty log may have been added after the commit.
        && (committed > 1 || life.registry.lacks_majority(&others(model), commit, term))
        && life.incidents.told().is_none()
    {
        let (name, index) = (&life.name, commit);
        accuse(format!(
            "S4: the witness {host} told {name} that entry {index} of term {term} is committed, \
             which no majority holds"
        ));
    }
    let adds = message
        .as_seq()
        .and_then(|words| words.first())
        .and_then(Value::as_str);
    if adds == Some("add")
        && let Some(away) = life.registry.away(model.members(), AWAY)
    {
        accuse(format!(
            "S17: the witness {host} asks to be added while {away} is away"
        ));
    }
}

/// The hosts of the members, as this one lists them.
fn group(model: &Model) -> Vec<IpAddr> {
    let mut members = others(model);
    members.push(model.address().host().parse().unwrap());
    members
}

fn others(model: &Model) -> Vec<IpAddr> {
    let members = model.members();
    members
        .map(|member| member.host().parse().unwrap())
        .collect()
}
