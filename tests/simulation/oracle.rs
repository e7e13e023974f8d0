//! The invariants of every simulation run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pg_witness::driver::Driver;
use pg_witness::reactor::simulated;
use pg_witness::util::limits;

use crate::client::{History, LEASE, LEASE_TTL};
use crate::incidents::{Incident, Incidents};
use crate::node::{Node, View};
use crate::registry::{Held, Registry};

/// How long a key may outlive its TTL. Nothing expires without a leader, and at worst a new leader
/// restarts the TTL (S8).
const LEASE_BOUND: Duration = Duration::from_secs(40);

/// More connections than this indicate a leak. A frozen process can have up to 128 abandoned
/// connections in its backlog.
const CONNECTIONS_MAX: usize = 600;

/// The connection limit per settled cluster, for peers, clients and pending queries.
const SETTLED_CONNECTIONS_MAX: usize = 60;

/// A violated invariant.
#[derive(Debug)]
pub struct Violation {
    pub what: String,
    /// Whether this is missing or differing data, which a PySyncObj incident can cause. After such
    /// an incident the run ends without failing, because no guarantee applies any more.
    pub may_be_loss: bool,
    /// The PySyncObj incidents of the second cluster, if the violation occurred there.
    pub excuse: Option<String>,
}

impl Violation {
    /// Creates a violation that no PySyncObj incident excuses.
    pub const fn always(what: String) -> Self {
        Self {
            what,
            may_be_loss: false,
            excuse: None,
        }
    }
}

/// Returns a violation unless the condition holds.
pub fn ensure(holds: bool, what: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds {
        Ok(())
    } else {
        Err(Violation::always(what()))
    }
}

/// Like [`ensure`], for a violation that a PySyncObj incident can excuse.
pub fn ensure_data(holds: bool, what: impl FnOnce() -> String) -> Result<(), Violation> {
    ensure(holds, what).map_err(|violation| Violation {
        may_be_loss: true,
        ..violation
    })
}

/// The observations against which the invariants are checked.
#[derive(Default)]
pub struct Oracle {
    /// The candidate that each member voted for, by term and member.
    votes: BTreeMap<(u64, String), String>,
    /// The leader of each term.
    leaders: BTreeMap<u64, String>,
    /// The index and term of each witness's last observed commit since it opened its state.
    committed: BTreeMap<String, (i64, i64)>,
    /// The index and term of the last observed commit of each term's leader, since the cluster last
    /// settled.
    pub completed: BTreeMap<u64, (i64, i64)>,
    /// The last term whose commits a script has deliberately taken from the majority.
    pub abandoned_term: u64,
    /// Terms that may have two leaders, because a PySyncObj node voted twice in them or reverted to
    /// them.
    twice: BTreeSet<u64>,
    /// Votes cast by witnesses that were later restored from a backup. PySyncObj nodes may reuse
    /// these terms (H7).
    before_copy: BTreeSet<(u64, String)>,
}

impl Oracle {
    /// Checks the members' new log lines.
    pub fn read(
        &mut self,
        lines: &[String],
        nodes: &[Box<dyn Node>],
        incidents: &Incidents,
    ) -> Result<(), Violation> {
        for line in lines {
            for node in nodes {
                if node.opens_state(line) {
                    self.committed.remove(node.name());
                }
                if let Some(now) = node.past_left_in(line) {
                    self.votes
                        .retain(|(term, name), _| *term <= now || name != node.name());
                    // This vote may elect different leaders in the higher terms.
                    self.leaders.retain(|term, _| *term <= now);
                }
                if let Some(now) = node.votes_again_from(line) {
                    self.votes_again(node.as_ref(), now, nodes)?;
                }
                if let Some((term, candidate)) = node.vote_of(line) {
                    self.voted(node.as_ref(), term, candidate, incidents)?;
                }
                if let Some(term) = node.leads_of(line) {
                    self.leads(node.as_ref(), term, incidents)?;
                }
            }
        }
        Ok(())
    }

    /// S7: after a loss of state, a witness may vote again in terms above `now`. Its earlier votes
    /// there cannot elect anyone: the others have since committed an entry of `now` without it, so
    /// none was in a higher term. The exception is a term reset by PySyncObj nodes (H7).
    fn votes_again(
        &mut self,
        voter: &dyn Node,
        now: u64,
        nodes: &[Box<dyn Node>],
    ) -> Result<(), Violation> {
        let name = voter.name();
        let later = |(term, of): &(u64, String)| *term > now && of == name;
        for ((term, _), candidate) in self.votes.extract_if(.., |vote, _| later(vote)) {
            let elected = nodes.iter().find(|node| {
                let leader = self.leaders.get(&term);
                node.address().to_string() == candidate && leader.is_some_and(|l| l == node.name())
            });
            let Some(leader) = elected else { continue };
            let forgetful = nodes.iter().any(|node| node.disk().is_none());
            ensure(forgetful, || {
                let leader = leader.name();
                format!(
                    "S7: {name} votes again from term {now} on; {leader} leads term {term} by its vote"
                )
            })?;
            self.leaders.remove(&term);
        }
        Ok(())
    }

    /// Records that a witness among PySyncObj nodes was restored from a backup.
    pub fn goes_back(&mut self, name: &str) {
        let votes = self.votes.extract_if(.., |(_, of), _| of == name);
        self.before_copy.extend(votes.map(|(vote, _)| vote));
    }

    /// S1: no member votes twice in a term, even across crashes. For a PySyncObj node that loses
    /// its term, a second vote is recorded as an incident.
    fn voted(
        &mut self,
        voter: &dyn Node,
        term: u64,
        candidate: String,
        incidents: &Incidents,
    ) -> Result<(), Violation> {
        let name = voter.name();
        let vote = (term, name.to_owned());
        if self.before_copy.remove(&vote) {
            self.twice.insert(term);
        }
        // H7: after a membership change, a term can be reused without a second vote. A node that
        // only followed the leader of a higher term has also reverted.
        if voter.may_vote_twice() && term <= voter.left_term() {
            self.twice.insert(term);
        }
        let first = self.votes.entry(vote).or_insert_with(|| candidate.clone());
        if *first != candidate && voter.may_vote_twice() {
            self.twice.insert(term);
            incidents.add(name, Incident::VotedTwice { term });
            return Ok(());
        }
        ensure(*first == candidate, || {
            format!("S1: {name} voted twice in term {term}: for {first}, then for {candidate}")
        })
    }

    /// Raft 5.2: a term has at most one leader, unless a member voted twice in it. A leader has
    /// voted for itself.
    fn leads(
        &mut self,
        node: &dyn Node,
        term: u64,
        incidents: &Incidents,
    ) -> Result<(), Violation> {
        let own = node.address().to_string();
        self.voted(node, term, own, incidents)?;
        let first = self
            .leaders
            .entry(term)
            .or_insert_with(|| node.name().to_owned());
        ensure(*first == node.name() || self.twice.contains(&term), || {
            format!("two lead in term {term}: {first} and {}", node.name())
        })
    }

    /// Checks a running member.
    pub fn watch_member(
        &mut self,
        node: &dyn Node,
        view: &View,
        registry: &Registry,
        incidents: &Incidents,
    ) -> Result<(), Violation> {
        if let Some(witness) = registry.witness(node.host()) {
            let promises = &registry.promises;
            promises.sees(node.host(), &witness, node.disk());
            within_caps(node.name(), &witness)?;
            self.watch_committed(node, view, registry)?;
        }
        self.watch_leader(node, view, registry, incidents)
    }

    /// Raft 5.4: a leader has all entries committed in earlier terms. After a PySyncObj incident
    /// the check is skipped and the run continues, because most incidents lose nothing.
    fn watch_leader(
        &mut self,
        node: &dyn Node,
        view: &View,
        registry: &Registry,
        incidents: &Incidents,
    ) -> Result<(), Violation> {
        let Some(leads) = view.leads else {
            return Ok(());
        };
        let earlier = self.completed.range(..leads);
        for (before, (index, term)) in earlier.filter(|_| incidents.told().is_none()) {
            let held = registry.held(node.host(), *index);
            ensure(held == Held::Term(*term) || held == Held::Unknown, || {
                format!(
                    "{} leads term {leads}, and has {held:?} where entry {index} of term {term} \
                     was committed in term {before}",
                    node.name()
                )
            })?;
        }
        let index = i64::try_from(view.commit).unwrap_or(i64::MAX);
        if let Held::Term(term) = registry.held(node.host(), index)
            && leads > self.abandoned_term
        {
            self.completed.insert(leads, (index, term));
        }
        Ok(())
    }

    /// Resets the observations once the cluster has settled: all members have the committed log,
    /// and no earlier term has a leader. If PySyncObj nodes reuse such a term (H7), a vote in it is
    /// not a second vote and excuses nothing.
    pub fn end(&mut self, members: &[Box<dyn Node>]) {
        self.completed.clear();
        let leads = members.iter().filter_map(|member| member.view()?.leads);
        let led = leads.max();
        let forgets = |name: &str| {
            let mut members = members.iter();
            members.any(|member| member.name() == name && member.may_vote_twice())
        };
        self.votes
            .retain(|(term, name), _| Some(*term) >= led || !forgets(name));
    }

    /// S2: a witness keeps its committed entries while its state is open, even if a leader
    /// conflicts with them.
    fn watch_committed(
        &mut self,
        node: &dyn Node,
        view: &View,
        registry: &Registry,
    ) -> Result<(), Violation> {
        let (name, host) = (node.name(), node.host());
        if let Some((index, term)) = self.committed.get(name).copied() {
            let held = registry.held(host, index);
            ensure(held == Held::Term(term) || held == Held::Unknown, || {
                format!("S2: {name} had committed entry {index} of term {term}, and has {held:?}")
            })?;
        }
        let index = i64::try_from(view.commit).unwrap_or(i64::MAX);
        if let Held::Term(term) = registry.held(host, index) {
            self.committed.insert(name.to_owned(), (index, term));
        }
        Ok(())
    }

    /// Checks the invariants that hold at all times.
    pub fn watch(
        &self,
        views: &[View],
        history: &History,
        incidents: &Incidents,
    ) -> Result<(), Violation> {
        for view in views {
            if incidents.has(&Incident::LeadsWithWrongClock) {
                // The lease is not checked until it is refreshed under another leader.
                history.refreshed.set(None);
            }
            early_expiry(view, history)?;
            // Entries are kept until all members have applied them, and a checkpoint takes time.
            let most = 4 * limits::LOG_ENTRIES_MAX;
            ensure(view.log_len <= most, || {
                format!("a log holds {} entries in memory", view.log_len)
            })?;
        }
        few_connections(CONNECTIONS_MAX)
    }
}

/// S10: nothing that a witness holds grows beyond its cap.
fn within_caps(name: &str, witness: &Driver) -> Result<(), Violation> {
    for (what, held, most) in witness.held_for_tests() {
        ensure(held <= most, || {
            format!("S10: {name} holds {held} {what}, more than {most}")
        })?;
    }
    Ok(())
}

/// Checks that a settled cluster has leaked no connections.
pub fn settled_connections(clusters: usize) -> Result<(), Violation> {
    few_connections(clusters * SETTLED_CONNECTIONS_MAX)
}

fn few_connections(most: usize) -> Result<(), Violation> {
    let connections = simulated::network::connections();
    ensure(connections.len() <= most, || {
        let mut counts = BTreeMap::<_, u32>::new();
        for connection in &connections {
            *counts.entry(connection).or_default() += 1;
        }
        format!("{} connections: {counts:?}", connections.len())
    })
}

/// S8: a refreshed key does not expire before its TTL.
fn early_expiry(view: &View, history: &History) -> Result<(), Violation> {
    let Some((sent, index)) = history.refreshed.get() else {
        return Ok(());
    };
    match view.applied >= index {
        true => holds_lease(view, sent),
        false => Ok(()),
    }
}

/// Checks that the key refreshed at `sent` exists, unless its TTL has passed.
fn holds_lease(view: &View, sent: Duration) -> Result<(), Violation> {
    let lives = simulated::passed() < sent + LEASE_TTL;
    ensure_data(!lives || view.store.contains_key(LEASE), || {
        format!("the key that was refreshed at {sent:?} has expired before its time")
    })
}

/// Returns `true` if all members have the same state.
pub fn are_level(views: &[View]) -> bool {
    views
        .iter()
        .all(|view| view.store == views[0].store && view.applied == views[0].applied)
}

/// Checks a settled, idle cluster: all members agree, and have every acknowledged write.
pub fn settled(views: &[View], history: &History) -> Result<(), Violation> {
    let Some(first) = views.first() else {
        return Ok(());
    };
    for view in views {
        ensure_data(view.store == first.store, || {
            let place = |view: &View| (view.applied, view.commit, view.end);
            let places: Vec<_> = views.iter().map(place).collect();
            format!("stores differ, applied, committed and held: {places:?}")
        })?;
    }
    // Ignore the index of the refresh, because the log may have been truncated below it.
    if let Some((sent, _)) = history.refreshed.get() {
        holds_lease(first, sent)?;
    }
    for (key, writes) in history.keys.borrow().iter() {
        let held = first
            .store
            .get(key)
            .and_then(|value| value.parse::<u64>().ok());
        let held = held.unwrap_or_default();
        ensure_data(writes.allows(held), || {
            format!("{key} holds {held}, its writes: {writes:?}")
        })?;
    }
    history.settles(|key| {
        let held = first.store.get(key);
        held.and_then(|value| value.parse().ok())
            .unwrap_or_default()
    });
    Ok(())
}

/// S8: returns the time after its last refresh by which a key must have expired.
pub const fn lease_wait() -> Duration {
    LEASE_TTL.saturating_add(LEASE_BOUND)
}
