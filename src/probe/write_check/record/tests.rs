//! Sequences of events, with the state and the stall that follow.

use super::*;
use crate::probe::ServerError;

/// A record of a primary that has committed once, and a clock.
struct Timeline {
    record: CheckRecord,
    now: Instant,
}

fn sample(wait: Wait) -> Sample {
    Sample {
        wait,
        shows_waits: true,
        flushed: 1000,
        is_catalog_locked: false,
    }
}

fn on_disk() -> Sample {
    sample(Wait::Disk("wait event IO:WALSync".into()))
}

fn idle() -> Sample {
    sample(Wait::Other(None))
}

fn error(severity: &str, sqlstate: &str) -> ServerError {
    ServerError {
        severity: severity.into(),
        sqlstate: sqlstate.into(),
        message: "failed".into(),
        detail: None,
        routine: None,
    }
}

impl Timeline {
    fn new() -> Self {
        let (record, now) = (CheckRecord::default(), Instant::now());
        assert_eq!(record.report(now), None);
        let mut it = Self { record, now };
        it.login(Ok(Ok(false)));
        it.commit(Ok(Commit::Done));
        it
    }

    fn login(&mut self, result: Result<Result<bool, StatementError>, LoginFailure>) {
        self.record.on_login_end(result, self.now);
    }

    fn commit(&mut self, result: Result<Commit, StatementError>) {
        self.record.on_commit_end(result, self.now);
    }

    fn report(&self) -> WriteReport {
        self.record.report(self.now).unwrap()
    }

    fn committing() -> Self {
        let mut it = Self::new();
        it.record.on_commit_sent(it.now);
        it
    }

    fn logging_in(stage: LoginStage) -> Self {
        let mut it = Self::new();
        it.record.on_login_stage(stage, it.now);
        it
    }

    /// Samples once a second, and returns the final state and the proven seconds of a stall.
    fn observe(&mut self, seconds: u8, sample: impl Fn(u8) -> Sample) -> (WriteState, Option<u64>) {
        for second in 0..seconds {
            self.now += Duration::from_secs(1);
            self.record.on_sample(Ok(Some(sample(second))), self.now);
        }
        self.result()
    }

    fn result(&self) -> (WriteState, Option<u64>) {
        let report = self.report();
        (report.state, report.stall.map(|it| it.proven.as_secs()))
    }
}

#[test]
fn stalled_commit_is_reported_after_the_patience_and_proven_from_its_first_sample() {
    let mut it = Timeline::committing();
    assert_eq!(it.observe(4, |_| on_disk()), (WriteState::Commits, Some(3)));
    assert_eq!(
        it.observe(7, |_| on_disk()),
        (WriteState::DiskStalled, Some(10))
    );
    it.commit(Ok(Commit::Done));
    assert_eq!(it.result(), (WriteState::Commits, None));
}

#[test]
fn wait_for_the_standby_or_a_lock_is_no_stall() {
    let lock = Wait::Other(Some("wait event Lock:relation".into()));
    for (wait, state) in [
        (Wait::Standby, WriteState::WaitsForStandby),
        (lock, WriteState::Waiting),
    ] {
        let found = Timeline::committing().observe(20, |_| sample(wait.clone()));
        assert_eq!(found, (state, None));
    }
}

#[test]
fn flush_restarts_a_disk_stall() {
    let flushing = |n| Sample {
        flushed: 1000 + 104 * u64::from(n),
        ..on_disk()
    };
    assert_eq!(Timeline::committing().observe(20, flushing).1, Some(0));
}

#[test]
fn silence_counts_from_the_last_response_and_outlasts_a_failed_connection() {
    let mut it = Timeline::committing();
    it.observe(12, |_| on_disk());
    it.record.on_sample_sent(it.now);
    it.now += Duration::from_secs(6);
    let timeout = ProbeAnswer::Silent { connected: false };
    it.record.on_login_stage(LoginStage::Connecting, it.now);
    it.login(Err(LoginFailure::Unavailable(timeout)));
    assert_eq!(it.result(), (WriteState::Waiting, Some(6)));
    assert_eq!(it.report().stall.unwrap().cause, StallCause::Silence);
    it.record
        .on_sample(Err(StatementError::Broken("lost")), it.now);
    assert_eq!(it.result().1, None);
}

#[test]
fn observer_that_cannot_see_the_wait_is_reported() {
    let mut it = Timeline::new();
    let denied = StatementError::Failed(error("ERROR", "42501"));
    it.record.on_sample(Err(denied), it.now);
    assert!(it.report().observer_error.unwrap().contains("42501"));
    it.observe(1, |_| idle());
    assert_eq!(it.report().observer_error, None);
    it.observe(1, |_| Sample {
        shows_waits: false,
        ..idle()
    });
    assert_eq!(it.report().observer_error.as_deref(), Some(WAITS_HIDDEN));
}

#[test]
fn slow_file_is_a_fault_until_it_ends() {
    let mut it = Timeline::logging_in(LoginStage::WritingFile);
    assert_eq!(it.report().file_fault_age, None);
    it.now += DISK_SLOW_TIME;
    assert_eq!(it.report().file_fault_age, Some(Duration::ZERO));
    it.login(Ok(Ok(false)));
    it.now += Duration::from_secs(3);
    assert_eq!(it.report().file_fault_age, Some(Duration::from_secs(3)));
}

#[test]
fn unexpected_error_is_no_success_and_a_wraparound_is_a_refusal() {
    for (sqlstate, state) in [
        ("54000", WriteState::RefusesWrites),
        ("53200", WriteState::Failed),
        ("XX001", WriteState::Failed),
        ("57014", WriteState::Untested),
    ] {
        let mut it = Timeline::committing();
        it.commit(Err(StatementError::Failed(error("ERROR", sqlstate))));
        assert_eq!(it.result(), (state, None));
    }
}

#[test]
fn full_disk_outranks_a_stall() {
    let mut it = Timeline::committing();
    let full = StatementError::Failed(error("ERROR", "53100"));
    it.login(Ok(Err(full)));
    assert_eq!(it.observe(20, |_| on_disk()), (WriteState::DiskFull, None));
}

#[test]
fn silent_postmaster_is_a_stall_unless_sessions_commit_or_a_catalog_is_locked() {
    let silent = || Timeline::logging_in(LoginStage::Connected);
    assert_eq!(
        silent().observe(11, |_| idle()),
        (WriteState::Unresponsive, Some(10))
    );
    let busy = |n| Sample {
        flushed: 1000 + 104 * u64::from(n),
        ..idle()
    };
    assert_eq!(
        silent().observe(11, busy),
        (WriteState::Unresponsive, Some(0))
    );
    let locked = |_| Sample {
        is_catalog_locked: true,
        ..idle()
    };
    assert_eq!(silent().observe(11, locked), (WriteState::Waiting, None));
    let slow = Timeline::logging_in(LoginStage::Authenticating).observe(11, |_| idle());
    assert_eq!(slow, (WriteState::Waiting, None));
}

#[test]
fn hung_data_directory_with_working_wal_is_reported_but_is_no_stall() {
    let found = Timeline::logging_in(LoginStage::WritingFile).observe(11, |_| idle());
    assert_eq!(found, (WriteState::DiskStalled, None));
}

#[test]
fn failed_logins_are_no_stall() {
    let full = ProbeAnswer::TooManyConnections(error("FATAL", "53300"));
    for (failure, state) in [
        (
            LoginFailure::Unavailable(full),
            WriteState::ConnectionsExhausted,
        ),
        (
            LoginFailure::Unavailable(ProbeAnswer::Refused),
            WriteState::Untested,
        ),
        (
            LoginFailure::Rejected("wrong password".into()),
            WriteState::Untested,
        ),
    ] {
        let mut it = Timeline::new();
        it.login(Err(failure));
        assert_eq!(it.observe(20, |_| idle()), (state, None));
    }
}

#[test]
fn disk_error_outlasts_the_crash_that_it_causes() {
    let mut it = Timeline::committing();
    it.commit(Err(StatementError::Fatal(error("PANIC", "42501"))));
    it.login(Err(LoginFailure::Unavailable(ProbeAnswer::Refused)));
    it.commit(Err(StatementError::Broken("the connection was lost")));
    assert_eq!(it.result(), (WriteState::DiskError, None));
    it.login(Ok(Ok(false)));
    it.commit(Ok(Commit::Standby(None)));
    assert_eq!(it.result(), (WriteState::Standby, None));
}

#[test]
fn revoked_function_is_no_disk_error() {
    let mut it = Timeline::committing();
    it.commit(Err(StatementError::Failed(error("ERROR", "42501"))));
    assert_eq!(it.result(), (WriteState::Untested, None));
}

#[test]
fn connection_timeout_means_a_frozen_postmaster_only_while_the_writer_works() {
    for (has_committed, state) in [
        (true, WriteState::Unresponsive),
        (false, WriteState::Untested),
    ] {
        let mut it = Timeline::logging_in(LoginStage::Connecting);
        if has_committed {
            it.commit(Ok(Commit::Done));
        }
        let timeout = ProbeAnswer::Silent { connected: false };
        it.login(Err(LoginFailure::Unavailable(timeout)));
        assert_eq!(it.result(), (state, None));
    }
}

#[test]
fn crash_is_reported_if_the_server_does_not_return_within_the_patience() {
    let mut it = Timeline::committing();
    let crash = StatementError::Fatal(error("WARNING", "57P02"));
    it.commit(Err(crash));
    let refused = LoginFailure::Unavailable(ProbeAnswer::Refused);
    it.login(Err(refused));
    assert_eq!(it.result(), (WriteState::Untested, None));
    it.now += WRITE_CHECK_PATIENCE;
    assert_eq!(it.result(), (WriteState::Crashed, None));
    it.login(Ok(Ok(false)));
    it.commit(Ok(Commit::Done));
    assert_eq!(it.result(), (WriteState::Commits, None));
}

#[test]
fn recent_mark_replaces_a_commit_only_after_a_successful_one() {
    let (mut it, interval) = (Timeline::new(), Duration::from_secs(2));
    assert!(!it.record.is_commit_proven(interval, it.now));
    it.record.on_mark(it.now);
    assert!(it.record.is_commit_proven(interval, it.now));
    assert!(!it.record.is_commit_proven(interval, it.now + interval));
    it.commit(Err(StatementError::Failed(error("ERROR", "53100"))));
    assert!(!it.record.is_commit_proven(interval, it.now));
}
