//! Concludes from the responses of a server whether it has a mark. Pure.
//!
//! A standby's WAL position suffices, so an ordinary failover needs no login. The position of the mark's
//! author does not, because its crash recovery skips to the next WAL segment. The author must therefore also
//! know the transaction as committed. Without a login, its possession stays unconfirmed.

use std::rc::Rc;

use super::Mark;
use super::sql::Reading;
use crate::probe::ProbeAnswer;
use crate::probe::ask::session::LoginFailure;
use crate::probe::rest_api::PatroniAnswer;

/// Whether a server has a mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Possession {
    /// The server has the mark.
    Has,
    /// The server's WAL position is beyond the mark, but the response that would prove possession is missing.
    Unconfirmed(Shortfall),
    /// The server does not have the mark, or has not replayed it yet.
    Lacks(Shortfall),
    /// PostgreSQL is stopped, or does not accept connections yet.
    NotRunning,
    /// The server has not responded, or its replay is held before the end of its WAL.
    Unknown,
}

/// The state of a server that has not shown the mark.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Shortfall {
    /// The position up to which the server has replayed, if further replay could reach the mark.
    pub replayed: Option<u64>,
    /// The ID after that of the server's latest transaction, if a login was possible.
    pub next_xid: Option<u64>,
    /// The server's timeline, if its Patroni has responded.
    pub timeline: Option<u64>,
    /// Whether the server runs as the primary of a later timeline than the mark's.
    pub is_promoted: bool,
}

/// The responses of one server.
#[derive(Debug)]
pub(super) struct Evidence {
    mark: Mark,
    is_author: bool,
    patroni: Option<Rc<PatroniAnswer>>,
    /// The result of the login, if one was tried and has ended in time.
    pub(super) login: Option<Result<Reading, LoginFailure>>,
}

impl Evidence {
    /// Begins with the response of the REST API, unless that is from another server than `name`.
    pub(super) fn new(
        mark: Mark,
        is_author: bool,
        name: &str,
        patroni: Option<Rc<PatroniAnswer>>,
    ) -> Self {
        Self {
            mark,
            is_author,
            patroni: patroni.filter(|it| it.name.as_deref().is_none_or(|it| it == name)),
            login: None,
        }
    }

    /// Returns `true` unless the REST API alone shows that the server has the mark.
    pub(super) fn needs_login(&self) -> bool {
        self.is_author || self.conclusion() != Possession::Has
    }

    pub(super) fn conclusion(&self) -> Possession {
        let patroni = self.patroni.as_deref();
        let reading = self.login.as_ref().and_then(|it| it.as_ref().ok());
        let reported = patroni.and_then(|it| it.written.max(it.received).max(it.replayed));
        let Some(position) = reported.max(reading.map(|it| it.position)) else {
            return self.without_position();
        };
        // A snapshot of a former primary can be beyond the mark's position, on its own timeline.
        let timeline = patroni.and_then(|it| it.timeline);
        let has_wal =
            position >= self.mark.lsn && timeline.is_none_or(|it| it >= self.mark.timeline);
        let is_committed = reading.map(|it| it.is_committed);
        let replayed = reading.map_or(patroni.and_then(|it| it.replayed), |it| it.replayed);
        let shortfall = Shortfall {
            replayed: replayed.filter(|it| !has_wal || *it < self.mark.lsn),
            next_xid: reading.map(|it| it.next_xid),
            timeline,
            is_promoted: patroni.is_some_and(|it| it.is_primary)
                && timeline > Some(self.mark.timeline),
        };
        // After a restart, a standby shows only the WAL that it has replayed.
        let is_replay_held = patroni.is_some_and(|it| it.is_replay_paused)
            || reading.is_some_and(|it| it.is_replay_held);
        if has_wal && (is_committed == Some(true) || !self.is_author && timeline.is_some()) {
            Possession::Has
        } else if has_wal && !(self.is_author && is_committed == Some(false)) {
            Possession::Unconfirmed(shortfall)
        } else if is_replay_held {
            Possession::Unknown
        } else {
            Possession::Lacks(shortfall)
        }
    }

    /// A Patroni that has just started reports "starting" until it can connect, also to a full server.
    fn without_position(&self) -> Possession {
        use ProbeAnswer::{NotAccepting, ShuttingDown, StartingUp, TooManyConnections};
        let is_stopped = match self.login.as_ref().and_then(|it| it.as_ref().err()) {
            Some(LoginFailure::Unavailable(StartingUp(_) | ShuttingDown(_) | NotAccepting(_))) => {
                true
            }
            Some(LoginFailure::Unavailable(TooManyConnections(_))) => false,
            _ => self.patroni.as_ref().is_some_and(|it| it.is_stopped),
        };
        if is_stopped {
            Possession::NotRunning
        } else {
            Possession::Unknown
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probe::ServerError;

    const MARK: Mark = Mark {
        xid: 700,
        lsn: 5000,
        timeline: 2,
    };

    fn standby(received: Option<u64>, replayed: u64, timeline: u64) -> PatroniAnswer {
        PatroniAnswer {
            is_running: true,
            received,
            replayed: Some(replayed),
            timeline: Some(timeline),
            ..PatroniAnswer::default()
        }
    }

    fn reading(position: u64, is_committed: bool) -> Reading {
        Reading {
            position,
            replayed: Some(position),
            is_replay_held: false,
            is_committed,
            next_xid: 690,
        }
    }

    fn unavailable(
        answer: fn(ServerError) -> ProbeAnswer,
    ) -> Option<Result<Reading, LoginFailure>> {
        Some(Err(LoginFailure::Unavailable(answer(ServerError {
            severity: "FATAL".into(),
            sqlstate: "".into(),
            message: "".into(),
            detail: None,
            routine: None,
        }))))
    }

    fn conclusion(
        is_author: bool,
        patroni: Option<PatroniAnswer>,
        login: Option<Result<Reading, LoginFailure>>,
    ) -> Possession {
        let evidence = Evidence::new(MARK, is_author, "pg1", patroni.map(Rc::new));
        Evidence { login, ..evidence }.conclusion()
    }

    fn lacks(possession: Possession) -> bool {
        matches!(possession, Possession::Lacks(_))
    }

    fn is_unconfirmed(possession: Possession) -> bool {
        matches!(possession, Possession::Unconfirmed(_))
    }

    #[test]
    fn standby_that_has_received_the_mark_needs_no_login() {
        let needs_login = |is_author, received| {
            let patroni = Some(standby(Some(received), 100, 2).into());
            Evidence::new(MARK, is_author, "pg2", patroni).needs_login()
        };
        assert!(!needs_login(false, 5000));
        assert!(needs_login(false, 4999) && needs_login(true, 5000));
    }

    #[test]
    fn position_on_an_older_timeline_does_not_count() {
        assert!(lacks(conclusion(false, Some(standby(None, 9000, 1)), None)));
        assert_eq!(
            conclusion(false, Some(standby(None, 9000, 3)), None),
            Possession::Has
        );
    }

    #[test]
    fn position_of_the_author_is_no_proof() {
        let of = |login| conclusion(true, Some(standby(None, 9000, 2)), login);
        let is_final = |it| matches!(it, Possession::Lacks(Shortfall { replayed: None, .. }));
        assert!(is_final(of(Some(Ok(reading(9000, false))))));
        assert_eq!(of(Some(Ok(reading(9000, true)))), Possession::Has);
        let rejected = Some(Err(LoginFailure::Rejected("".into())));
        let is_full = unavailable(ProbeAnswer::TooManyConnections);
        for login in [rejected, is_full, None] {
            assert!(is_unconfirmed(of(login)));
        }
    }

    #[test]
    fn login_replaces_a_rest_api_that_is_unreachable_or_of_another_server() {
        let other = PatroniAnswer {
            name: Some("pg2".into()),
            ..standby(None, 100, 1)
        };
        for patroni in [None, Some(other)] {
            let of = |login| conclusion(false, patroni.clone(), login);
            assert_eq!(of(Some(Ok(reading(5000, true)))), Possession::Has);
            assert!(is_unconfirmed(of(Some(Ok(reading(5000, false))))));
            assert!(lacks(of(Some(Ok(reading(4999, false))))));
            assert_eq!(of(None), Possession::Unknown);
        }
    }

    #[test]
    fn held_replay_hides_the_end_of_the_wal() {
        let paused = PatroniAnswer {
            is_replay_paused: true,
            ..standby(None, 100, 2)
        };
        let delayed = Reading {
            is_replay_held: true,
            ..reading(100, false)
        };
        assert_eq!(conclusion(false, Some(paused), None), Possession::Unknown);
        assert_eq!(
            conclusion(false, None, Some(Ok(delayed))),
            Possession::Unknown
        );
    }

    #[test]
    fn server_is_not_running_only_if_it_says_so() {
        use Possession::{NotRunning, Unknown};
        let stopped = PatroniAnswer {
            is_stopped: true,
            ..PatroniAnswer::default()
        };
        for (patroni, login, expected) in [
            (
                Some(stopped.clone()),
                unavailable(|_| ProbeAnswer::Refused),
                NotRunning,
            ),
            (None, unavailable(ProbeAnswer::StartingUp), NotRunning),
            (
                Some(stopped),
                unavailable(ProbeAnswer::TooManyConnections),
                Unknown,
            ),
            (None, unavailable(|_| ProbeAnswer::Refused), Unknown),
            (Some(PatroniAnswer::default()), None, Unknown),
        ] {
            assert_eq!(conclusion(true, patroni, login), expected);
        }
    }

    #[test]
    fn only_a_primary_of_a_later_timeline_was_promoted() {
        for (timeline, expected) in [(2, false), (3, true)] {
            let primary = PatroniAnswer {
                is_primary: true,
                written: Some(100),
                timeline: Some(timeline),
                ..PatroniAnswer::default()
            };
            let shortfall = Shortfall {
                timeline: Some(timeline),
                is_promoted: expected,
                ..Shortfall::default()
            };
            assert_eq!(
                conclusion(false, Some(primary), None),
                Possession::Lacks(shortfall)
            );
        }
    }
}
