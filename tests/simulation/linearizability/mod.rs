//! Whether the history of a key is linearizable: whether each operation can be given an instant between
//! its call and its return, so that in this order one etcd would have answered the same (S19). Pure.
//!
//! `history` is what clients record, `model` that etcd, and `search` looks for the order.

pub mod history;
mod model;
mod search;
#[cfg(test)]
mod tests;

use history::{Operation, Request};
use search::Impasse;

/// Steps of the search for one history.
const STEPS_MAX: usize = 2_000_000;

/// Operations that are shown of those that returned before the one that does not fit was called.
const EARLIER_SHOWN: usize = 8;

/// Checks a history, which is in the order of the calls. What is wrong with it, in lines. One that is
/// too hard to decide does not pass.
pub fn check(history: &[Operation]) -> Result<(), String> {
    search::linearize(history, STEPS_MAX).map_err(|impasse| explain(history, &impasse))
}

/// The operation that does not fit, marked, among those that may bear on it.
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
