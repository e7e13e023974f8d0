//! Decides which copy of the relocated state is current, and in which order it is moved. Pure.

/// The state that a starting witness finds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Found {
    /// A cluster has state in RAM, so an older binary has run since the last boot.
    pub is_in_ram: bool,
    /// The data partition has relocated state.
    pub is_stored: bool,
    /// The relocated state was stored by a binary that a reboot may have replaced with an older one.
    pub is_provisional: bool,
    /// This binary, or its OS image, is on trial.
    pub is_on_trial: bool,
}

/// One step of the relocation. The process may be killed, or lose power, after any of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Deletes the stored state.
    Discard,
    /// Marks the stored state as provisional.
    MarkProvisional,
    /// Removes that mark.
    Confirm,
    /// Creates each cluster's directory under a temporary name, and copies its state from RAM.
    Stage,
    /// Records in the staged directories that state was lost (S7, voter eligibility).
    MarkLost,
    /// Atomically makes the staged directories the stored state.
    Commit,
    /// Deletes the state in RAM.
    ClearRam,
}

/// Returns the steps after which the stored state is the only copy, and is not outdated.
pub(super) fn steps(found: Found) -> Vec<Step> {
    // If an earlier trial was rolled back by a reboot, an older binary has voted in RAM since. The
    // trial of a binary finds that state, but the trial of an OS image begins with another reboot.
    let may_be_outdated = found.is_in_ram || (found.is_on_trial && found.is_provisional);
    if found.is_stored && !may_be_outdated {
        return Vec::from_iter((!found.is_on_trial).then_some(Step::Confirm));
    }
    let mark = if found.is_in_ram || found.is_on_trial {
        Step::MarkProvisional
    } else {
        Step::Confirm
    };
    let mut steps = vec![Step::Discard, mark, Step::Stage];
    if found.is_stored && !found.is_in_ram {
        steps.push(Step::MarkLost);
    }
    steps.extend([Step::Commit, Step::ClearRam]);
    steps
}
