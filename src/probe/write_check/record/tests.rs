//! Sequences of events, with the state and the stall that follow.

use super::*;

/// A record of a primary that has committed once, and a clock.
struct Timeline {
    record: CheckRecord,
    now: Instant,
}

fn sample(wait: Wait) -> Sample {
    Sample {
        wait,
        flushed: 1000,
        snapshot: 7,
        xmax: 50,
        has_newest_committed: true,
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
        let mut record = CheckRecord::default();
        assert_eq!(record.report(Instant::now()), None);
        record.on_login_end(Ok(Ok(())));
        record.on_commit_end(Ok(true));
        let now = Instant::now();
        Self { record, now }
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
            self.record
                .on_sample(Some(sample(second)), self.now, self.now);
        }
        self.result()
    }

    fn result(&self) -> (WriteState, Option<u64>) {
        let report = self.record.report(self.now).unwrap();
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
    it.record.on_commit_end(Ok(true));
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
fn flushes_and_other_commits_restart_a_disk_stall_but_rollbacks_do_not() {
    let flushing = |n| Sample {
        flushed: 1000 + u64::from(n),
        ..on_disk()
    };
    let ending = |has_newest_committed| {
        move |n| Sample {
            xmax: 50 + u64::from(n),
            has_newest_committed,
            ..on_disk()
        }
    };
    assert_eq!(Timeline::committing().observe(20, flushing).1, Some(0));
    assert_eq!(Timeline::committing().observe(20, ending(true)).1, Some(0));
    assert_eq!(
        Timeline::committing().observe(20, ending(false)).1,
        Some(19)
    );
}

#[test]
fn stall_needs_a_responding_observer() {
    let mut it = Timeline::committing();
    it.observe(12, |_| on_disk());
    it.now += WRITE_SAMPLE_AGE_MAX * 2;
    assert_eq!(it.result(), (WriteState::Waiting, None));
}

#[test]
fn full_disk_outranks_a_stall() {
    let mut it = Timeline::committing();
    let full = StatementError::Failed(error("ERROR", "53100"));
    it.record.on_login_end(Ok(Err(full)));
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
        snapshot: i64::from(n),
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
        it.record.on_login_end(Err(failure));
        assert_eq!(it.observe(20, |_| idle()), (state, None));
    }
}

#[test]
fn disk_error_outlasts_the_crash_that_it_causes() {
    let mut it = Timeline::committing();
    it.record
        .on_commit_end(Err(StatementError::Fatal(error("PANIC", "42501"))));
    it.record
        .on_login_end(Err(LoginFailure::Unavailable(ProbeAnswer::Refused)));
    it.record
        .on_commit_end(Err(StatementError::Broken("the connection was lost")));
    assert_eq!(it.result(), (WriteState::DiskError, None));
    it.record.on_login_end(Ok(Ok(())));
    it.record.on_commit_end(Ok(false));
    assert_eq!(it.result(), (WriteState::Standby, None));
}

#[test]
fn revoked_function_is_no_disk_error() {
    let mut it = Timeline::committing();
    it.record
        .on_commit_end(Err(StatementError::Failed(error("ERROR", "42501"))));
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
            it.record.on_commit_end(Ok(true));
        }
        let timeout = ProbeAnswer::Silent { connected: false };
        it.record
            .on_login_end(Err(LoginFailure::Unavailable(timeout)));
        assert_eq!(it.result(), (state, None));
    }
}

#[test]
fn crash_is_reported_if_the_server_does_not_return_within_the_patience() {
    let mut it = Timeline::committing();
    let crash = StatementError::Fatal(error("WARNING", "57P02"));
    it.record.on_commit_end(Err(crash));
    let refused = LoginFailure::Unavailable(ProbeAnswer::Refused);
    it.record.on_login_end(Err(refused));
    assert_eq!(it.result(), (WriteState::Untested, None));
    it.now += WRITE_CHECK_PATIENCE;
    assert_eq!(it.result(), (WriteState::Crashed, None));
    it.record.on_login_end(Ok(Ok(())));
    it.record.on_commit_end(Ok(true));
    assert_eq!(it.result(), (WriteState::Commits, None));
}
