//! Decides when one kind of problem is reported, repeated and resolved. Pure.
//!
//! A problem that comes and goes (flaps) is one problem. Its periods form a series until it has been
//! absent for [`MEMORY_FACTOR`] times `after`, and their durations add up.

use std::time::{Duration, SystemTime};

use super::BothClocks;
use crate::reactor::Instant;

/// Interval between two notifications of the same problem.
const REMINDER_INTERVAL: Duration = Duration::from_secs(86_400);

/// Interval at which a lasting problem is sent to Alertmanager again, as Prometheus does.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

/// The longest gap within a series, as a multiple of `after`.
const MEMORY_FACTOR: u32 = 3;

/// The number of periods that maintenance does not explain. Restarting both data nodes, with a
/// switchover in between, causes three. One fewer suffices if the problem is present for three
/// quarters of the time.
const FLAPPING_PERIODS: u32 = 4;

/// The state of a problem at one check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProblemState {
    Absent,
    /// The problem is reported when it has lasted for `after`, or flaps.
    Present,
    /// The problem has a deadline of its own, which has not passed. It is reported only if it flaps.
    Tolerated,
    /// The problem is reported now. It began this long ago.
    Overdue(Duration),
}

/// The reason for a notification about a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProblemPhase {
    Began,
    /// The problem has occurred this many times, each too short to be reported.
    Flapping(u32),
    Reminder,
    /// The problem ended at this time.
    Ended(SystemTime),
}

/// A notification about a problem that is due.
#[derive(Debug, Clone, Copy)]
pub(super) struct ProblemChange {
    pub since: SystemTime,
    pub phase: ProblemPhase,
}

/// The observations and reports of one kind of problem.
#[derive(Default)]
pub(super) struct ProblemWatch {
    /// The reported problem, until its end is reported.
    report: Option<Report>,
    /// Whether the problem was present at the last check, and since when that has been so.
    period: Option<(bool, Instant)>,
    series: Series,
}

struct Report {
    since: SystemTime,
    reported: Instant,
    /// When the problem was last reported or refreshed.
    refreshed: Instant,
}

/// The recent periods in which the problem was present.
#[derive(Default)]
struct Series {
    /// The start of the first period.
    began: Option<Instant>,
    periods: u32,
    /// The total duration of the periods that have ended.
    duration: Duration,
    /// The last two gaps between periods.
    gaps: [Duration; 2],
    /// The problem has flapped, or has returned soon after it was resolved.
    is_unstable: bool,
}

impl ProblemWatch {
    /// Returns the start of the reported problem, unless its end was reported.
    pub(super) fn open_since(&self) -> Option<SystemTime> {
        self.report.as_ref().map(|it| it.since)
    }

    /// Restores a problem that an earlier process has reported.
    pub(super) fn recall(&mut self, since: Option<SystemTime>, now: Instant) {
        if self.report.is_none() {
            self.report = since.map(|since| Report::new(since, now));
        }
    }

    /// Returns the reported problem if it is present and a refresh is due.
    pub(super) fn refresh(&mut self, now: Instant) -> Option<ProblemChange> {
        let is_present = matches!(self.period, Some((true, _)));
        let report = self.report.as_mut().filter(|_| is_present)?;
        if now.saturating_duration_since(report.refreshed) < REFRESH_INTERVAL {
            return None;
        }
        report.refreshed = now;
        Some(report.change(ProblemPhase::Began))
    }

    /// Records the state at one check, and returns the notification that is due.
    pub(super) fn observe(
        &mut self,
        state: ProblemState,
        after: Duration,
        moment: BothClocks,
    ) -> Option<ProblemChange> {
        let (now, is_present) = (moment.now, state != ProblemState::Absent);
        let age = self.track(is_present, after.saturating_mul(MEMORY_FACTOR), now);
        match &mut self.report {
            None if is_present => {
                let (age, phase) = self.series.onset(state, age, after, now)?;
                let report = Report::new(moment.wall_before(age), now);
                Some(self.report.insert(report).change(phase))
            }
            Some(report) if is_present => {
                if now.saturating_duration_since(report.reported) < REMINDER_INTERVAL {
                    return None;
                }
                report.reported = now;
                Some(report.change(ProblemPhase::Reminder))
            }
            Some(report) if age >= self.series.stable_time(after) => {
                // The wall clock may have been set back.
                let end = moment.wall_before(age).max(report.since);
                let change = report.change(ProblemPhase::Ended(end));
                self.report = None;
                self.series = Series {
                    is_unstable: true,
                    ..Series::default()
                };
                Some(change)
            }
            _ => None,
        }
    }

    /// Returns `true` if the problem has been absent for so long that a return would begin a new series.
    pub(super) fn is_forgotten(&self, after: Duration, now: Instant) -> bool {
        let memory = after.saturating_mul(MEMORY_FACTOR);
        let is_long = |since| now.saturating_duration_since(since) > memory;
        self.report.is_none() && matches!(self.period, Some((false, since)) if is_long(since))
    }

    /// Updates the series, and returns for how long the problem has been present or absent.
    fn track(&mut self, is_present: bool, memory: Duration, now: Instant) -> Duration {
        let (was_present, since) = self.period.unwrap_or((false, now));
        let age = now.saturating_duration_since(since);
        if was_present == is_present {
            self.period = Some((is_present, since));
            return age;
        }
        self.period = Some((is_present, now));
        let series = &mut self.series;
        if was_present {
            series.duration = series.duration.saturating_add(age);
            return Duration::ZERO;
        }
        if age > memory && self.report.is_none() {
            *series = Series::default();
        } else if series.periods > 0 || series.is_unstable {
            let [_, previous] = series.gaps;
            series.gaps = [previous, age.min(memory)];
        }
        series.began.get_or_insert(now);
        series.periods = series.periods.saturating_add(1);
        Duration::ZERO
    }
}

impl Series {
    /// Returns the age of a problem that must be reported now, and the reason. `age` is that of the
    /// current period.
    fn onset(
        &mut self,
        state: ProblemState,
        age: Duration,
        after: Duration,
        now: Instant,
    ) -> Option<(Duration, ProblemPhase)> {
        match state {
            ProblemState::Overdue(age) => return Some((age, ProblemPhase::Began)),
            ProblemState::Present if age >= after => return Some((age, ProblemPhase::Began)),
            _ => {}
        }
        let total = self.duration.saturating_add(age);
        let span = now.saturating_duration_since(self.began?);
        let is_mostly_present =
            state == ProblemState::Present && total.saturating_mul(4) >= span.saturating_mul(3);
        let periods_min = FLAPPING_PERIODS - u32::from(is_mostly_present);
        let flaps = total >= after && self.periods >= periods_min;
        self.is_unstable |= flaps;
        flaps.then_some((span, ProblemPhase::Flapping(self.periods)))
    }

    /// Returns for how long the problem must be absent before it is resolved. An unstable problem
    /// must stay away for longer than it recently did.
    fn stable_time(&self, after: Duration) -> Duration {
        let [previous, last] = self.gaps;
        if self.is_unstable {
            after.max(previous.max(last).saturating_mul(3) / 2)
        } else {
            after
        }
    }
}

impl Report {
    fn new(since: SystemTime, now: Instant) -> Self {
        Self {
            since,
            reported: now,
            refreshed: now,
        }
    }

    fn change(&self, phase: ProblemPhase) -> ProblemChange {
        ProblemChange {
            since: self.since,
            phase,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    const AFTER: Duration = Duration::from_secs(180);
    const FLAPPING_S: u64 = 6 * 3_600;

    /// Checks every 10 s a problem that is present for the first `present_s` of each `cycle_s`, and
    /// absent after [`FLAPPING_S`]. Returns the seconds at which it was reported, and resolved.
    fn flap(present_s: u64, cycle_s: u64, state: fn(u64) -> ProblemState) -> [Vec<u64>; 2] {
        let (start, mut watch) = (Instant::now(), ProblemWatch::default());
        let (mut reported, mut resolved) = (Vec::new(), Vec::new());
        for second in (0..FLAPPING_S + 3_600).step_by(10) {
            let age_s = second % cycle_s;
            let is_present = second < FLAPPING_S && age_s < present_s;
            let state = is_present.then(|| state(age_s));
            let moment = BothClocks {
                now: start + Duration::from_secs(second),
                wall: UNIX_EPOCH + Duration::from_secs(second),
            };
            let change = watch.observe(state.unwrap_or(ProblemState::Absent), AFTER, moment);
            match change.map(|it| it.phase) {
                Some(ProblemPhase::Ended(_)) => resolved.push(second),
                Some(_) => reported.push(second),
                None => {}
            }
        }
        [reported, resolved]
    }

    fn verdict(_: u64) -> ProblemState {
        ProblemState::Present
    }

    /// An outage, whose deadline is 50 s.
    fn writes(age_s: u64) -> ProblemState {
        if age_s > 50 {
            ProblemState::Overdue(Duration::from_secs(age_s))
        } else {
            ProblemState::Tolerated
        }
    }

    #[test]
    fn flapping_problem_is_reported_once_and_resolved_when_stable() {
        for state in [verdict, writes] {
            for present_s in [10, 15, 30, 45, 70, 170, 200, 900] {
                for absent_s in [15, 30, 60, 100, 170] {
                    let [reported, resolved] = flap(present_s, present_s + absent_s, state);
                    let case = format!("{present_s} s, {absent_s} s: {reported:?} {resolved:?}");
                    assert_eq!((reported.len(), resolved.len()), (1, 1), "{case}");
                    assert!(
                        (FLAPPING_S..=FLAPPING_S + 270).contains(&resolved[0]),
                        "{case}"
                    );
                }
            }
        }
        let [reported, resolved] = flap(70, 85, verdict);
        assert_eq!(reported, [210]);
        assert!(resolved[0] <= FLAPPING_S + 180);
    }

    #[test]
    fn gaps_longer_than_after_cause_at_most_one_more_alert() {
        for (present_s, cycle_s, alerts) in [(60, 300, 1), (100, 600, 1), (200, 400, 2)] {
            let [reported, resolved] = flap(present_s, cycle_s, verdict);
            assert_eq!((reported.len(), resolved.len()), (alerts, alerts));
        }
    }

    #[test]
    fn separate_incidents_do_not_add_up() {
        assert_eq!(flap(170, 900, verdict), [[0; 0]; 2]);
        assert_eq!(flap(40, 900, writes), [[0; 0]; 2]);
        let [reported, resolved] = flap(600, FLAPPING_S / 2, verdict);
        assert_eq!(reported, [180, FLAPPING_S / 2 + 180]);
        assert_eq!(resolved, [780, FLAPPING_S / 2 + 780]);
    }
}
