//! Checks that the history of a key is linearizable (S19): each operation can be assigned an
//! instant between its call and its return, such that a single etcd would give the same responses.
//!
//! `history` has the clients' records, `model` specifies that etcd, and `search` finds the order.

pub mod history;
mod model;
mod search;
#[cfg(test)]
mod tests;

use history::{Operation, Request};
use search::Impasse;

/// Steps of the search for one history.
const STEPS_MAX: usize = 2_000_000;

/// The number of earlier operations shown before the offending one.
const EARLIER_SHOWN: usize = 8;

/// Checks a history that is sorted by call time, and describes any violation. A history that
/// exceeds the search limit fails.
pub fn check(history: &[Operation]) -> Result<(), String> {
    search::linearize(history, STEPS_MAX).map_err(|impasse| explain(history, &impasse))
}

/// Lists the offending operation, marked, among the related ones.
fn explain(history: &[Operation], impasse: &Impasse) -> String {
    let verdict = match impasse.gave_up {
        true => "is undecided: the search gave up at the marked operation",
        false => "is not linearizable: no order explains the marked operation",
    };
    let stuck = &history[impasse.at];
    let (end, _) = stuck.returned.unwrap();
    let mut earlier = 0;
    let mut lines = Vec::new();
    for (n, operation) in history.iter().enumerate().rev() {
        let is_shown = match operation.returned {
            _ if operation.called > end => false,
            None => matches!(operation.request, Request::Write(..)),
            Some((returned, _)) if returned >= stuck.called => true,
            Some(_) => {
                earlier += 1;
                earlier <= EARLIER_SHOWN
            }
        };
        let mark = if n == impasse.at { '>' } else { ' ' };
        lines.extend(is_shown.then(|| format!("  {mark} {operation}")));
    }
    lines.reverse();
    let states: Vec<String> = impasse.states.iter().map(ToString::to_string).collect();
    let (lines, states) = (lines.join("\n"), states.join("; or "));
    format!("{verdict}\n{lines}\n    before it returned, the key was {states}")
}
