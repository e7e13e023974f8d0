//! Decides whether this member may vote, campaign and acknowledge entries.
//!
//! Raft assumes that each member has a unique identity and never loses its log, term or vote. These
//! modules detect violations of that assumption, by this witness or by its peers. In reading order:
//!
//! * `evidence`: collects all current reasons against voting.
//! * `bootstrap`: rules for a member that starts without state.
//! * `recovery`: the proofs that make such a member a voter.
//! * `passwords`: keeps a new group from forming without its passwords.
//! * `voter_status`: passes events to `recovery` and persists its decisions.
//! * `stale_log`: detects a log from a history that the cluster has replaced.
//! * `quarantine`: enters and leaves the states `diverged` and `orphaned`.
//! * `generation`: separates a recovered group from the members of the old one.
//! * `rivalry`: decides which of two groups continues.
//! * `other_groups`: passes the peers' reports to `rivalry`, and ends split brain.
//! * `survey`: decides whether a group must be recovered.
//! * `identity`: rejects a `self_addr` that belongs to another member.
//! * `duplicate_address`: detects another host that uses our address.
//! * `slow_disk`: detects a slow, hanging or failed disk.

pub(crate) mod bootstrap;
pub(crate) mod duplicate_address;
mod evidence;
pub(super) mod generation;
pub(crate) mod identity;
pub(super) mod other_groups;
pub(crate) mod passwords;
mod quarantine;
pub(crate) mod recovery;
mod rivalry;
pub(super) mod slow_disk;
pub(super) mod stale_log;
pub(crate) mod survey;
mod voter_status;
