//! The notifications of the witness. The servers store a copy, because a successor can take no file from the witness.

use super::{Cluster, Inputs};
use crate::cli::task::draft::{Draft, On, SERVERS};
use crate::cli::task::plan::{Plan, Role};

/// The input with the section `notify`. The other inputs are the files that it names.
pub(in crate::cli::task) const SETTINGS: &str = "notify.json";

/// The directory of those files on the witness.
pub(in crate::cli::task) const DIRECTORY: &str = "/etc/pg-witness/notify";

/// The directory of all inputs on a server.
pub(in crate::cli::task) const STORED: &str = "/etc/pg-witness/witness-notify";

const WITNESS: On<'static> = On::Each(&[Role::Witness]);

pub(in crate::cli::task) fn draft(plan: Plan, cluster: &Cluster, inputs: &Inputs) -> Draft {
    let mut draft = cluster.draft(plan, &[Role::Witness]);
    draft.check(WITNESS, "test-notifications", "Send a test notification");
    store(&mut draft, inputs, SERVERS);
    enable(&mut draft, inputs);
    draft.end_with_yes();
    draft.plan.summary = "These settings replace the witness's section notify, and pg-witness restarts there. Writes continue.".into();
    draft.plan.conclusion =
        "The witness has its notifications. Check that the test has arrived.\n".into();
    draft
}

/// Gives a new witness the stored settings. Returns `false` if there are none.
pub(super) fn add_successor(draft: &mut Draft, cluster: &Cluster) -> bool {
    let is_stored = cluster.notifications.contains_key(SETTINGS);
    if is_stored {
        enable(draft, &cluster.notifications);
        draft.change(WITNESS, "confirm-notifications", "Send a test notification");
    }
    is_stored
}

pub(super) fn store(draft: &mut Draft, inputs: &Inputs, on: On<'_>) {
    if inputs.contains_key(SETTINGS) {
        give(draft, inputs, on);
        draft.set("stored_notifications", STORED);
        draft.change(
            on,
            "store-notifications",
            "Store the witness's notifications",
        );
    }
}

fn enable(draft: &mut Draft, inputs: &Inputs) {
    give(draft, inputs, WITNESS);
    draft.change(WITNESS, "enable-notifications", "Enable the notifications");
}

fn give(draft: &mut Draft, inputs: &Inputs, on: On<'_>) {
    draft.define("notifications", include_str!("notifications.sh"));
    for (name, text) in inputs {
        draft.give(on, &format!("notify/{name}"), text.as_bytes());
    }
}
