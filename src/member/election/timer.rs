//! The election timer, which runs on the monotonic clock.
//!
//! With `election: reluctant`, a witness's timeout is three times that of the data nodes. It
//! therefore becomes leader only when no data node can, and does not depose a healthy leader
//! because of a slow network link.

use std::ops::RangeInclusive;
use std::time::Duration;

use rand::RngExt as _;

use crate::config::{ClusterConfig, Election, Timing};
use crate::member::Member;
use crate::reactor::{self, Instant};
use crate::util::bugs::{Bug, planted};

/// How often to check an expired election timer while it is suspended because the leader's appends
/// are waiting for our disk.
const SUSPENDED_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The number of granted votes that may restart the timer between leader contacts. Without a limit,
/// a candidate on a bad network link could postpone our election forever (S18, election liveness).
const VOTE_RESTARTS_MAX: u8 = 2;

/// The number of times between leader contacts that we postpone our election to let another member
/// win. Without a limit, a data node in a restart loop would postpone it forever (S18).
const DEFERRALS_MAX: u8 = 2;

/// The number of times that candidates may trigger our election early between leader contacts. The
/// first election may end in a split vote; without a limit, a peer could make us campaign
/// continuously (S16, connection budgets).
const EARLY_EXPIRIES_MAX: u8 = 2;

/// Returns the range of the randomized election timeout.
fn timeouts(election: Election, timing: &Timing) -> RangeInclusive<Duration> {
    let factor = match election {
        Election::Reluctant => 3,
        Election::Equal => 1,
    };
    timing.min_timeout * factor..=timing.max_timeout * factor
}

/// The election timer of one member.
#[derive(Debug)]
pub struct ElectionTimer {
    timeouts: RangeInclusive<Duration>,
    /// The current randomized election timeout.
    timeout: Duration,
    deadline: Instant,
    /// The silence that the leader has announced, which precedes the timeout: S32 (the resting witness).
    pause: Duration,
    /// No election starts before this time, so that the other members can elect a leader first.
    /// Granting a vote does not reset it, because that candidate may lose.
    deferred: Instant,
    /// The number of appends that are waiting for our disk, and so suspend the timer; see
    /// [`Self::hold`].
    holds: usize,
    /// `true` if the leader is transferring leadership to us.
    takes_over: bool,
    /// `true` if we must campaign even against a live leader.
    is_forced: bool,
    /// The number of votes granted since the last leader contact.
    vote_restarts: u8,
    /// How often we have postponed our election in favour of other members since the last leader
    /// contact.
    deferrals: u8,
    /// How often a candidate with a shorter log has triggered our election early since the last
    /// leader contact.
    early_expiries: u8,
}

impl ElectionTimer {
    /// Creates a timer that expires after `timeout`. Later timeouts are chosen from `timeouts`.
    fn new(timeouts: RangeInclusive<Duration>, timeout: Duration, now: Instant) -> Self {
        Self {
            timeouts,
            timeout,
            deadline: now + timeout,
            pause: Duration::ZERO,
            deferred: now,
            holds: 0,
            takes_over: false,
            is_forced: false,
            vote_restarts: 0,
            deferrals: 0,
            early_expiries: 0,
        }
    }

    /// Returns the range of the randomized election timeout.
    pub fn timeouts(&self) -> RangeInclusive<Duration> {
        self.timeouts.clone()
    }

    /// Returns the maximum election timeout.
    pub fn longest(&self) -> Duration {
        *self.timeouts.end()
    }

    /// Restarts the timer on contact with a leader (spec 5.2). The timeout is not randomized again:
    /// a shorter one could move the deadline to before the driver's scheduled wake-up.
    pub fn hear(&mut self, now: Instant) {
        self.vote_restarts = 0;
        self.deferrals = 0;
        self.early_expiries = 0;
        // An append that directly follows `TimeoutNow` does not cancel the transfer.
        let is_taking_over = self.takes_over && now < self.deadline + *self.timeouts.start();
        if !is_taking_over {
            self.restart(self.timeout, now);
            self.deadline += self.pause;
        }
    }

    /// Extends the timer by the leader's `pause`, once for each contact.
    pub fn allow_pause(&mut self, pause: Duration) {
        self.deadline += pause.saturating_sub(self.pause);
        self.pause = pause;
    }

    /// Records that the leader has ended its pause.
    pub fn end_pause(&mut self) {
        self.pause = Duration::ZERO;
    }

    /// Restarts the timer after we grant a vote (spec 5.2), unless too many earlier votes have
    /// failed to produce a leader.
    fn vote(&mut self, timeout: Duration, now: Instant) {
        if self.vote_restarts < VOTE_RESTARTS_MAX {
            self.vote_restarts += 1;
            self.timeout = timeout;
            self.deadline = now + timeout;
            self.takes_over = false;
        }
    }

    /// Restarts the timer with `timeout` (spec 5.2), and cancels any postponement of our election
    /// or leadership transfer to us.
    fn restart(&mut self, timeout: Duration, now: Instant) {
        self.timeout = timeout;
        self.deadline = now + timeout;
        self.deferred = now;
        self.takes_over = false;
    }

    /// Postpones the election until at least `time` from now, unless it has been deferred too often
    /// since the last leader contact.
    pub fn defer(&mut self, time: Duration, now: Instant) {
        if self.deferrals < DEFERRALS_MAX || planted(Bug::UnlimitedDeferrals) {
            self.deferrals += 1;
            self.deferred = self.deferred.max(now + time);
        }
    }

    /// Expires the timer now, unless that has happened too often since the last leader contact.
    /// Pre-vote is not skipped.
    pub fn hasten(&mut self, now: Instant) {
        if self.early_expiries < EARLY_EXPIRIES_MAX {
            self.early_expiries += 1;
            self.deadline = self.deadline.min(now);
        }
    }

    /// Expires the timer now for a leadership transfer to us (spec 5.7). Contact with a leader
    /// cancels the transfer only if the election has not begun within the minimum timeout.
    pub fn take_over(&mut self, now: Instant) {
        self.takes_over = true;
        self.deferred = now;
        self.deadline = now;
    }

    /// Forces an immediate election, which contact with a leader does not cancel.
    pub fn force(&mut self) {
        self.is_forced = true;
    }

    /// Returns `true` if this election skips pre-vote, because it is a leadership transfer or
    /// forced. Clears both flags.
    pub fn take_skip_pre_vote(&mut self) -> bool {
        std::mem::take(&mut self.takes_over) | std::mem::take(&mut self.is_forced)
    }

    /// Suspends the timer while an append waits for the disk: the leader is alive, and our own log
    /// could not grow anyway (E6). Each call must be paired with [`Self::release`].
    pub fn hold(&mut self) {
        self.holds = self.holds.saturating_add(1);
    }

    /// Undoes one [`Self::hold`] when an append has finished waiting for the disk. That counts as
    /// contact with the leader.
    pub fn release(&mut self, now: Instant) {
        self.holds = self.holds.saturating_sub(1);
        self.hear(now);
    }

    /// Returns the time at which to campaign unless a leader contacts us first.
    pub fn deadline(&self, now: Instant) -> Instant {
        let deadline = self.deadline.max(self.deferred);
        if self.is_forced {
            deadline.min(now)
        } else {
            deadline
        }
    }

    /// Returns `true` if the deadline has passed and no pending append suspends the timer. A forced
    /// election ignores pending appends, because a slow disk may never become idle.
    pub fn is_due(&self, now: Instant) -> bool {
        (self.holds == 0 || self.is_forced) && self.deadline(now) <= now
    }

    /// Returns when to check the timer again if it is not due now.
    pub fn next_check(&self, now: Instant) -> Instant {
        self.deadline(now).max(now + SUSPENDED_POLL_INTERVAL)
    }
}

/// The number of election timeouts that we leave to the other members after stepping down
/// voluntarily.
const OTHERS_ELECTIONS: u32 = 4;

impl Member {
    /// Creates a running election timer with a random timeout.
    pub(in crate::member) fn new_timer(config: &ClusterConfig, now: Instant) -> ElectionTimer {
        let timeouts = timeouts(config.election, &config.timing);
        let timeout = Self::random_timeout(timeouts.clone());
        ElectionTimer::new(timeouts, timeout, now)
    }

    fn random_timeout(timeouts: RangeInclusive<Duration>) -> Duration {
        reactor::rng().random_range(timeouts)
    }

    /// Restarts the election timer with a new random timeout, when we campaign or begin to
    /// participate in the group (spec 5.2).
    pub(crate) fn restart_timer(&mut self) {
        self.timer
            .restart(Self::random_timeout(self.timer.timeouts()), self.now);
    }

    /// Updates the election timer after we grant a vote.
    pub(super) fn timer_votes(&mut self) {
        self.timer
            .vote(Self::random_timeout(self.timer.timeouts()), self.now);
    }

    /// Defers our next election after we step down voluntarily, so that another member can win.
    pub(in crate::member) fn let_others_lead(&mut self) {
        let time = self.config.timing.max_timeout * OTHERS_ELECTIONS;
        self.timer.defer(time, self.now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Runs `script` on a timer started at second 0 with a timeout of 3 s. A step such as
    /// `2 restart 3` gives the second, the operation and its duration argument. A final `vote on`
    /// grants a vote every second from then on.
    ///
    /// Returns the seconds at which the first two elections start, marked `at once` if pre-vote is
    /// skipped. Each election restarts the timer with 3 s.
    fn play(script: &str) -> String {
        let start = Instant::now();
        let mut timer = ElectionTimer::new(3 * SECOND..=4 * SECOND, 3 * SECOND, start);
        let (mut at, mut votes_on) = (0, false);
        for step in script.split(',').filter(|step| !step.is_empty()) {
            let words: Vec<&str> = step.split_whitespace().collect();
            at = words[0].parse().unwrap();
            let now = start + at * SECOND;
            let time = || words[2].parse::<u32>().unwrap() * SECOND;
            if matches!(words[1], "hear" | "release") {
                timer.timeout = time();
            }
            match words[1] {
                "hear" => timer.hear(now),
                "restart" => timer.restart(time(), now),
                "vote" if words[2] == "on" => votes_on = true,
                "vote" => timer.vote(time(), now),
                "defer" => timer.defer(time(), now),
                "release" => timer.release(now),
                "take-over" => timer.take_over(now),
                "hasten" => timer.hasten(now),
                "force" => timer.force(),
                "hold" => timer.hold(),
                other => panic!("{other}"),
            }
        }
        let mut elections = Vec::new();
        for at in at..30 {
            let now = start + at * SECOND;
            if votes_on {
                timer.vote(3 * SECOND, now);
            }
            if timer.is_due(now) && elections.len() < 2 {
                let asks = if timer.take_skip_pre_vote() {
                    " at once"
                } else {
                    ""
                };
                elections.push(format!("{at}{asks}"));
                timer.restart(3 * SECOND, now);
            }
        }
        elections.join(", ")
    }

    #[test]
    fn election_reluctant_setting_triples_the_election_timeout() {
        let ms = Duration::from_millis;
        for (election, timeouts_ms) in [
            (Election::Reluctant, ms(1_200)..=ms(4_200)),
            (Election::Equal, ms(400)..=ms(1_400)),
        ] {
            assert_eq!(timeouts(election, &Timing::default()), timeouts_ms);
        }
    }

    #[test]
    fn heartbeats_votes_and_disk_waits_delay_the_election_and_a_leadership_transfer_starts_it() {
        for (script, elections) in [
            ("", "3, 6"),
            // Contact with a leader restarts the timer.
            ("1 hear 4", "5, 8"),
            ("1 hear 4, 2 hear 3", "5, 8"),
            ("1 hear 4, 4 hear 4", "8, 11"),
            // Granting a vote restarts the timer.
            ("1 vote 4", "5, 8"),
            ("1 vote 4, 2 hear 4, 4 vote 4, 7 vote 4", "11, 14"),
            // S18: a candidate that never wins restarts our timer only twice.
            ("1 vote 4, 2 vote 4, 3 vote 4", "6, 9"),
            ("1 vote on", "5, 8"),
            ("1 hear 4, 4 hear 4, 5 vote on", "9, 12"),
            // `defer` postpones our election, so that the other members can elect a leader first
            // (S13, stale logs). It never moves the deadline earlier.
            ("1 defer 9", "10, 13"),
            ("1 defer 1", "3, 6"),
            ("1 defer 9, 2 hear 3", "5, 8"),
            ("1 defer 9, 2 vote 3", "10, 13"),
            ("1 defer 9, 2 take-over", "2 at once, 5"),
            // S18: our election can be postponed only twice between leader contacts.
            ("1 defer 5, 3 defer 5, 5 defer 5, 7 defer 5", "8, 11"),
            ("1 defer 5, 3 defer 5, 4 hear 3, 5 defer 5", "10, 13"),
            // S22 (partial partitions): `hasten` expires the timer early at most twice between
            // leader contacts, and not while the election is postponed with `defer`.
            ("1 hasten", "1, 4"),
            ("1 hasten, 1 hear 3", "4, 7"),
            ("1 hasten, 1 restart 3, 2 hasten", "2, 5"),
            ("1 hasten, 1 hasten, 1 restart 3, 2 hasten", "4, 7"),
            ("1 hasten, 1 hasten, 1 hear 3, 2 hasten", "2, 5"),
            ("1 defer 9, 2 hasten", "10, 13"),
            // Spec 5.7: a leadership transfer triggers one election, unless leader contact cancels
            // it.
            ("1 take-over", "1 at once, 4"),
            ("1 take-over, 1 hear 3", "1 at once, 4"),
            ("1 take-over, 4 hear 3", "7, 10"),
            ("1 take-over, 1 take-over", "1 at once, 4"),
            // A forced election starts exactly once, despite leader contact or a deferral.
            ("1 force", "1 at once, 4"),
            ("1 force, 2 hear 4", "2 at once, 5"),
            ("1 force, 1 defer 9", "1 at once, 4"),
            ("1 force, 1 take-over", "1 at once, 4"),
            // E6: only a forced election starts while an append waits for the disk.
            ("1 hold", ""),
            ("1 hold, 1 take-over", ""),
            ("1 hold, 1 force", "1 at once"),
            ("1 hold, 9 release 4", "13, 16"),
            ("1 hold, 2 hold, 9 release 4", ""),
            ("1 hold, 2 hold, 9 release 4, 11 release 4", "15, 18"),
            ("1 hold, 1 take-over, 9 release 4", "13, 16"),
            ("1 hold, 1 force, 9 release 4", "9 at once, 12"),
        ] {
            assert_eq!(play(script), elections, "{script:?}");
        }
    }

    #[test]
    fn election_timeout_is_randomized_again_after_granting_a_vote_but_not_after_a_heartbeat() {
        let start = Instant::now();
        let mut timer = ElectionTimer::new(3 * SECOND..=4 * SECOND, 4 * SECOND, start);
        for heard in [start, start + SECOND] {
            timer.hear(heard);
            assert_eq!(timer.deadline(heard), heard + 4 * SECOND);
        }
        timer.vote(3 * SECOND, start + 2 * SECOND);
        timer.hear(start + 2 * SECOND);
        assert_eq!(timer.deadline(start), start + 5 * SECOND);
    }

    #[test]
    fn timer_is_checked_at_its_deadline_and_then_polled_while_an_append_waits_for_the_disk() {
        let start = Instant::now();
        let mut timer = ElectionTimer::new(3 * SECOND..=4 * SECOND, 3 * SECOND, start);
        assert_eq!(timer.next_check(start), start + 3 * SECOND);
        timer.hold();
        let late = start + 5 * SECOND;
        assert_eq!(
            timer.next_check(late),
            late + SUSPENDED_POLL_INTERVAL,
            "not in a circle"
        );
    }
}
