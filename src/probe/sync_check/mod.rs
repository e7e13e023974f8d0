//! The sync check: whether commits on a primary really wait for a standby.
//!
//! A commit waits only while a flag in shared memory is set. Only the checkpointer changes that flag, and
//! it reads no new configuration during an immediate or late checkpoint, or while it syncs files. Meanwhile
//! `pg_stat_replication` already shows the new `synchronous_standby_names`, and Patroni believes it.
//!
//! The check observes the wait itself, which needs no privilege:
//!
//! 1. One session commits, and a second sees it in the wait event `SyncRep`. The flag is therefore set.
//! 2. A further commit returns. It began after every commit that has skipped the wait, so a synchronous
//!    standby has flushed all of those.
//!
//! A reload voids the proof. `task` has the I/O, `sql` the statements, and `proof` draws the conclusions.

use std::rc::Rc;

use super::ask::session::LoginFailure;
use super::conversation::statement::StatementError;
use super::verdict;
use crate::reactor::Instant;

mod proof;
mod sql;
mod task;

pub use task::SyncCheck;

/// The observed behaviour of commits under the primary's current configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum CommitBehaviour {
    /// Nothing is proven yet.
    #[default]
    Unknown,
    /// Commits wait for a standby that has all earlier ones. The configuration was unchanged at this time.
    Waits(Instant),
    /// `synchronous_standby_names` is empty, and commits complete.
    Completes,
    /// `synchronous_standby_names` is empty, and commits still wait.
    StillWaits,
    /// The check has no session now, for this reason, which will probably pass.
    Delayed(Rc<str>),
    /// The check cannot run, for this reason. It is bounded and printable.
    Unobservable(Rc<str>),
}

impl CommitBehaviour {
    /// Describes a failed login. A silent server to which this process has never logged in may be behind
    /// a firewall.
    fn of_login(failure: LoginFailure, has_logged_in: bool) -> Self {
        let answer = match failure {
            LoginFailure::Rejected(why) => return Self::Unobservable(why),
            LoginFailure::Interrupted(why) => return Self::Delayed(why),
            LoginFailure::Unavailable(answer) => answer,
        };
        // A postmaster that cannot fork sends no SQLSTATE.
        let error = answer.error().filter(|it| !it.sqlstate.is_empty());
        Self::failed(error.map_or(has_logged_in, verdict::is_temporary), &answer)
    }

    fn of_statement(error: StatementError) -> Self {
        Self::failed(error.is_temporary(), &error)
    }

    fn failed(is_temporary: bool, why: &impl ToString) -> Self {
        if is_temporary {
            Self::Delayed(why.to_string().into())
        } else {
            Self::Unobservable(why.to_string().into())
        }
    }
}
