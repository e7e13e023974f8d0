//! Patroni's `KVStoreTTL` as a pure state machine (spec 6). Input: committed calls,
//! with the instant at which they arrived. Output: verdicts and expiries. No I/O, no
//! clock, no tasks.
//!
//! * [`call`]: decodes the call of a command as PySyncObj does.
//! * `poison`: the commands that must not enter the log.
//! * `rules`: the effect of each call, or why Python would raise.
//! * [`store`]: the applied state and the age of its keys.
//! * `record`: the typed fields of a stored key, for all other modules.
//! * [`recent`]: the latest changes, for clients that follow the store.
//! * `setup`: whether Patroni uses the store through `raft:` or `etcd3:`.
//! * [`speculative`]: the state as of the log's end, against which a leader validates
//!   proposals.
//!
//! Only committed entries reach [`Store`]. A committed entry is never refused, because
//! this replica would then diverge from the others.

mod age;
mod call;
mod poison;
mod recent;
mod record;
mod rules;
mod setup;
mod speculative;
mod store;
mod table;

pub use call::{Call, call_of};
pub use poison::Poison;
pub use recent::{RecentChange, RecentChanges};
pub use record::{Field, NewRecord, Record};
pub use setup::Setup;
pub use speculative::{ProposalError, SpeculativeStore, unchanged_since};
pub use store::{Applied, Change, ExpiringWrite, KeyLifetime, Store};
