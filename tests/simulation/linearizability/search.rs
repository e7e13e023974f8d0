//! The search for a linearization, just in time: from one return to the next it keeps every
//! configuration in which the operations that have returned are linearized.
//!
//! A write of unknown outcome never returns, so each would permanently double the configurations.
//! But it need not take effect: of two configurations that differ only in that one has spent more of
//! these writes, the other can do all that this one can, and only that is kept.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::history::{Operation, Request};
use super::model::State;

/// Why no linearization was found.
#[derive(Debug, PartialEq, Eq)]
pub struct Impasse {
    /// The operation whose return the search did not get past, by its place in the history.
    pub at: usize,
    /// The possible states of the key after the previous return.
    pub states: BTreeSet<State>,
    /// Whether the search ran out of steps. Else there is no linearization.
    pub gave_up: bool,
}

/// A set of operations, as indices into the history.
type Places = BTreeSet<usize>;

#[derive(Clone, Default)]
struct Configuration {
    state: State,
    /// Operations that are linearized and have yet to return.
    early: Places,
    /// Writes of unknown outcome that are linearized.
    spent: Places,
}

/// The configurations reached so far: their `spent` sets, keyed by their other fields.
#[derive(Default)]
struct Memo(BTreeMap<(State, Places), Vec<Places>>);

impl Memo {
    /// Adds a configuration unless an existing one subsumes it. Returns `true` if it was added.
    fn insert(&mut self, new: &Configuration) -> bool {
        let known = self.0.entry((new.state, new.early.clone())).or_default();
        let is_new = !known.iter().any(|spent| spent.is_subset(&new.spent));
        if is_new {
            known.retain(|spent| !new.spent.is_subset(spent));
            known.push(new.spent.clone());
        }
        is_new
    }

    fn configurations(&self) -> impl Iterator<Item = Configuration> {
        self.0.iter().flat_map(|((state, early), known)| {
            known.iter().map(|spent| Configuration {
                state: *state,
                early: early.clone(),
                spent: spent.clone(),
            })
        })
    }
}

struct Search<'a> {
    history: &'a [Operation],
    /// Operations that may take effect and have not returned so far, whether called or not.
    open: Places,
    steps_left: usize,
}

/// Searches for a linearization. A step tries one operation in one configuration and keeps at most
/// one more, so `steps_max` bounds time and memory. What happens at the same instant is concurrent.
pub fn linearize(history: &[Operation], steps_max: usize) -> Result<(), Impasse> {
    let counts = |it: &Operation| it.returned.is_some() || matches!(it.request, Request::Write(..));
    let mut search = Search {
        history,
        open: (0..history.len())
            .filter(|n| counts(&history[*n]))
            .collect(),
        steps_left: steps_max,
    };
    let returns = history.iter().zip(0..);
    let returns = returns.filter_map(|(operation, n)| Some((operation.returned?.0, n)));
    let mut reached = Memo::default();
    reached.insert(&Configuration::default());
    for (now, at) in returns.collect::<BTreeSet<_>>() {
        reached = match search.past_return(&reached, at, now) {
            Some(next) if !next.0.is_empty() => next,
            next => {
                let states = reached.configurations().map(|it| it.state).collect();
                let gave_up = next.is_none();
                return Err(Impasse {
                    at,
                    states,
                    gave_up,
                });
            }
        };
    }
    Ok(())
}

impl Search<'_> {
    /// The configurations in which an operation that returns `now` is linearized, after any others
    /// that are under way. None if the steps are used up.
    fn past_return(&mut self, before: &Memo, returning: usize, now: Duration) -> Option<Memo> {
        let open = self.open.iter().copied();
        let under_way: Vec<usize> = open.filter(|n| self.history[*n].called <= now).collect();
        self.open.remove(&returning);
        let (mut seen, mut after) = (Memo::default(), Memo::default());
        // Breadth-first order finds the configurations with the fewest spent writes first.
        let mut queue: VecDeque<Configuration> = before.configurations().collect();
        while let Some(mut from) = queue.pop_front() {
            if from.early.remove(&returning) {
                after.insert(&from);
            } else if seen.insert(&from) {
                self.steps_left = self.steps_left.checked_sub(1 + under_way.len())?;
                let expired = from.state.expired(now);
                queue.extend(expired.map(|state| Configuration {
                    state,
                    ..from.clone()
                }));
                queue.extend(under_way.iter().filter_map(|n| self.step(&from, *n)));
            }
        }
        Some(after)
    }

    /// The configuration in which this operation is linearized next, if it can be.
    fn step(&self, from: &Configuration, n: usize) -> Option<Configuration> {
        if from.early.contains(&n) || from.spent.contains(&n) {
            return None;
        }
        let operation = &self.history[n];
        let state = from.state.after(operation)?;
        let mut next = Configuration {
            state,
            ..from.clone()
        };
        match operation.returned {
            Some(_) => next.early.insert(n),
            None => next.spent.insert(n),
        };
        Some(next)
    }
}
