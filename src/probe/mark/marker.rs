//! The session that commits marks on one primary.

use std::rc::Rc;

use super::Mark;
use super::sql::{self, Commit};
use crate::patroni::conn_url::Host;
use crate::probe::ask::session::{LoginFailure, Session};
use crate::probe::ask::{ProbeOptions, ProbeRunner};

/// Commits marks on one server. Dropping it closes its session.
pub struct Marker {
    pub(in crate::probe) host: Host,
    /// The session, with the count of transactions that its last mark covers.
    session: Option<(Session, u64)>,
    /// Whether the server has rejected the last login, which PostgreSQL logs.
    is_rejected: bool,
}

impl Marker {
    /// Returns a marker for the server at `host`, without connecting.
    pub fn new(host: Host) -> Self {
        Self {
            host,
            session: None,
            is_rejected: false,
        }
    }

    /// Returns `true` if the last attempt has failed in a way that PostgreSQL logs.
    pub fn is_rejected(&self) -> bool {
        self.is_rejected
    }

    /// Commits a mark, and waits for as long as the commit does. Returns `None` on a standby, and if no
    /// transaction has ended since the last mark, so that an idle server writes no WAL.
    pub(in crate::probe) async fn commit(
        &mut self,
        runner: &ProbeRunner,
        mut options: ProbeOptions,
    ) -> Result<Option<Mark>, Rc<str>> {
        self.is_rejected = false;
        let (session, completed) = match self.session.take() {
            Some(open) => open,
            None => match runner.open_session(&self.host, &mut options, &|_| ()).await {
                Ok((session, _)) => (session, 0),
                Err(LoginFailure::Unavailable(answer)) => return Err(answer.to_string().into()),
                Err(LoginFailure::Interrupted(why)) => return Err(why),
                Err(LoginFailure::Rejected(why)) => {
                    self.is_rejected = true;
                    return Err(why);
                }
            },
        };
        let committed = session.commit(&sql::commit(completed)).await;
        let row = committed.map_err(|error| {
            self.is_rejected = !error.is_temporary();
            error.to_string()
        })?;
        let commit = Commit::parse(&row.ok_or("the wait for the standby was cancelled")?);
        self.session = Some((session, commit.map_or(completed, |it| it.completed)));
        Ok(commit.map(|it| it.mark))
    }
}
