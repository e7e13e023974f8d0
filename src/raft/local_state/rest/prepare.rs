//! Makes a position and the record in the hard state durable, which must precede a rest.

use std::rc::{Rc, Weak};
use std::time::Duration;

use super::Stage;
use crate::disk::Rest;
use crate::raft::counted_cell::CountedCell;
use crate::raft::local_state::{LocalState, Shared};
use crate::reactor::{self, Timer};

/// The interval between two attempts to get a position, for example on a full disk.
const RETRY_INTERVAL: Duration = Duration::from_secs(600);

/// Prepares the rest in the background when the first entries arrive that need no write.
pub(in crate::raft) fn prepare(shared: &Shared) {
    let is_due = {
        let local = shared.borrow();
        let resting = &local.resting;
        matches!((&resting.stage, resting.record), (Stage::Awake, None))
            && local.is_stored_elsewhere()
    };
    if !is_due {
        return;
    }
    let task = reactor::spawn(write_record(Rc::downgrade(shared)));
    shared.borrow_mut().resting.stage = Stage::Preparing { _task: task };
}

/// The position comes first, because a record without one makes the next start recovering.
async fn write_record(local: Weak<CountedCell<LocalState>>) -> Option<()> {
    let key = loop {
        let (key, added) = local.upgrade()?.borrow().disk.add_position();
        match added.await {
            Ok(()) => break key,
            Err(error) => {
                log::warn!("the witness cannot rest, and writes every Raft entry: {error}")
            }
        }
        Timer::after(RETRY_INTERVAL).await;
    };
    let saved = {
        let shared = local.upgrade()?;
        let mut local = shared.borrow_mut();
        local.resting.record = Some(Rest::Resting(key));
        local.disk.save_hard_state(local.hard_state())
    };
    saved.await.ok()?;
    local.upgrade()?.borrow_mut().resting.stage = Stage::Ready;
    Some(())
}
