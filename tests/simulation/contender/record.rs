//! Records the contenders' requests and responses by key.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use pg_witness::reactor::simulated;

use crate::journal;
use crate::linearizability;
use crate::linearizability::history::{Operation, Request, Response};
use crate::oracle::Violation;

/// The histories of the keys that are in use. Each check is followed by new keys, so that a history
/// stays short however long the world lasts.
#[derive(Default)]
pub struct Record {
    /// Whether the world has contenders.
    pub is_on: Cell<bool>,
    /// Suspends the contenders' requests.
    pub is_silent: Cell<bool>,
    histories: RefCell<BTreeMap<String, Vec<Operation>>>,
    values: Cell<u64>,
    checks: Cell<u64>,
    /// How many operations with a known outcome have passed a check.
    pub checked: Cell<u64>,
}

/// An operation that has not returned: its key, and its place in that history.
pub struct Call(String, usize);

impl Record {
    /// Returns the prefix of the current keys.
    pub fn directory(&self) -> String {
        format!("/service/contenders/{}", self.checks.get())
    }

    /// Returns a unique value.
    pub fn next_value(&self) -> u64 {
        self.values.update(|values| values + 1);
        self.values.get()
    }

    /// Records a request. Its outcome is unknown until it returns, even if its client is killed.
    pub fn calls(&self, client: &str, key: &str, request: Request) -> Call {
        let mut histories = self.histories.borrow_mut();
        let history = histories.entry(key.to_owned()).or_default();
        history.push(Operation {
            client: client.to_owned(),
            called: simulated::passed(),
            request,
            returned: None,
        });
        Call(key.to_owned(), history.len() - 1)
    }

    pub fn returns(&self, Call(key, place): Call, response: Response) {
        // If the history is gone, it was checked with this outcome still unknown.
        if let Some(history) = self.histories.borrow_mut().get_mut(&key) {
            history[place].returned = Some((simulated::passed(), response));
        }
    }

    /// S19: the history of each key is linearizable.
    pub fn check(&self) -> Result<(), Violation> {
        self.checks.update(|checks| checks + 1);
        for (key, history) in self.histories.take() {
            linearizability::check(&history)
                .map_err(|what| Violation::always(format!("S19: the history of {key} {what}")))?;
            let known = history.iter().filter(|it| it.returned.is_some()).count();
            let unknown = history.len() - known;
            journal::write(&format!(
                "WORLD {key} is linearizable: {known} operations, and {unknown} of unknown outcome"
            ));
            self.checked.update(|checked| checked + known as u64);
        }
        Ok(())
    }
}
