//! Decides whether an update on trial is kept or refused. Pure.

use std::time::{Duration, Instant};

use pg_witness::appliance::update::patience;
use pg_witness::failover::{Reason, VoteState};

use super::proof::{FailureCause, MissingProof};

/// How long the program may take until its vote is proven, after the time for the keys of all clusters.
const PROOF_TIME_MAX: Duration = Duration::from_secs(60);

/// The time limit of the proof for an OS image, whose network may be slow to come up.
const SYSTEM_PROOF_TIME_MAX: Duration = Duration::from_secs(300);

/// How long the update must run without a fault after the proof.
const QUIET_TIME: Duration = Duration::from_secs(600);

/// How long the witness must make no progress before that is a failure. After a stall of the whole
/// host, it shows none until it is scheduled again. The hardware watchdog waits longer.
const SILENCE_TIME: Duration = Duration::from_secs(4);

/// The result of a trial.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TrialResult {
    /// The update has passed its trial.
    Kept,
    /// The update has failed, for this reason.
    Refused(String),
    /// The trial is inconclusive for this reason, and must be repeated.
    PutOff(String),
    /// The trial is extended: the vote was proven, but the witness is now in this state.
    Prolonged(VoteState),
    /// The trial is extended: the OS image reaches its leaders, but its vote is not proven, for
    /// this reason. Postponing the trial would need a reboot.
    Unproven(String),
}

/// A program on trial.
#[derive(Debug, Clone, Copy)]
pub struct Trial {
    since: Instant,
    is_of_system: bool,
    /// Whether, at some point, every leader has reported this member as connected.
    was_reached: bool,
    proven_at: Option<Instant>,
    /// Since when it has made no progress.
    silent_since: Option<Instant>,
}

impl Trial {
    /// Begins the trial of a binary.
    pub fn of_program(now: Instant) -> Self {
        Self::new(now, false)
    }

    /// Begins the trial of an OS image.
    pub fn of_system(now: Instant) -> Self {
        Self::new(now, true)
    }

    fn new(now: Instant, is_of_system: bool) -> Self {
        Self {
            since: now,
            is_of_system,
            was_reached: false,
            proven_at: None,
            silent_since: None,
        }
    }

    /// Returns the result, as soon as there is one. `state` is the witness's vote state, or `None`
    /// if it makes no progress. `missing` is the proof that its leaders have not given yet.
    pub fn judge(
        &mut self,
        now: Instant,
        state: Option<VoteState>,
        missing: Option<MissingProof>,
    ) -> Option<TrialResult> {
        let proof_time_max = match self.is_of_system {
            true => SYSTEM_PROOF_TIME_MAX,
            false => PROOF_TIME_MAX,
        };
        let passed = |since: Instant, time| now.saturating_duration_since(since) >= time;
        self.silent_since = state.is_none().then(|| self.silent_since.unwrap_or(now));
        if self
            .silent_since
            .is_some_and(|since| !passed(since, SILENCE_TIME))
        {
            return None;
        }
        if state.is_some() && missing.is_none() {
            self.proven_at = self.proven_at.or(Some(now));
        }
        if let Some(since) = self.proven_at {
            return self.judge_proven(state, passed(since, patience(QUIET_TIME)));
        }
        match missing.as_ref().map(|it| it.blame) {
            Some(FailureCause::Keys) => self.since = now,
            cause => self.was_reached |= cause == Some(FailureCause::Idleness),
        }
        if !passed(self.since, proof_time_max) {
            return None;
        }
        Some(match missing.filter(|_| state.is_some()) {
            None => TrialResult::Refused("the witness did not start or was hung".into()),
            Some(missing) if missing.blame == FailureCause::Program => {
                TrialResult::Refused(missing.why)
            }
            Some(missing) if !self.is_of_system => TrialResult::PutOff(missing.why),
            Some(missing) if self.was_reached => TrialResult::Unproven(missing.why),
            // An OS image includes the network stack, so it may be the cause of the silence.
            Some(missing) => TrialResult::Refused(missing.why),
        })
    }

    /// Returns the result after the proof. `is_over` is `true` if the quiet time has passed since.
    fn judge_proven(&self, state: Option<VoteState>, is_over: bool) -> Option<TrialResult> {
        Some(match state {
            None => TrialResult::Refused("the witness hung during its trial".into()),
            // The update may have caused this state.
            Some(VoteState::Stuck(Some(reason @ (Reason::Diverged | Reason::Orphaned)))) => {
                TrialResult::Refused(reason.to_string())
            }
            // The cause is external. An OS image stays on trial, because postponing would need a
            // reboot.
            Some(VoteState::Stuck(reason)) if !self.is_of_system => {
                let why = reason.map(|reason| reason.to_string());
                TrialResult::PutOff(why.unwrap_or_else(|| "a cluster has not started".into()))
            }
            _ if !is_over => return None,
            Some(VoteState::Voting | VoteState::Following) => TrialResult::Kept,
            Some(state) => TrialResult::Prolonged(state),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VOTES: Option<VoteState> = Some(VoteState::Voting);

    /// The seconds since the start, the vote state, and the missing proof.
    type Moment = (u64, Option<VoteState>, Option<&'static str>);

    /// The result at the last of these moments. `?`: a member is silent. `idle`: nobody writes.
    fn result(trial: fn(Instant) -> Trial, moments: &[Moment]) -> Option<TrialResult> {
        let start = Instant::now();
        let mut trial = trial(start);
        let judged = moments.iter().map(|(seconds, state, missing)| {
            let now = start + Duration::from_secs(*seconds);
            let missing = missing.map(|why| MissingProof {
                why: why.into(),
                blame: match why {
                    "?" => FailureCause::Silence,
                    "idle" => FailureCause::Idleness,
                    "keys" => FailureCause::Keys,
                    _ => FailureCause::Program,
                },
            });
            trial.judge(now, *state, missing)
        });
        judged.last().unwrap()
    }

    fn refused(why: &str) -> Option<TrialResult> {
        Some(TrialResult::Refused(why.into()))
    }

    #[test]
    fn update_is_kept_after_a_proof_and_ten_quiet_minutes() {
        let cases: [(&[Moment], Option<TrialResult>); 12] = [
            (&[(1, None, Some("m")), (59, VOTES, Some("m"))], None),
            (
                &[(1, None, Some("m")), (60, VOTES, Some("m"))],
                refused("m"),
            ),
            // A member that may have led is down.
            (
                &[(60, VOTES, Some("?"))],
                Some(TrialResult::PutOff("?".into())),
            ),
            (
                &[(1, None, Some("?")), (60, None, Some("?"))],
                refused("the witness did not start or was hung"),
            ),
            (
                &[(1, None, None), (60, None, None)],
                refused("the witness did not start or was hung"),
            ),
            // The machine stalls.
            (&[(30, VOTES, Some("m")), (60, None, Some("m"))], None),
            (
                &[(60, None, Some("m")), (61, VOTES, Some("m"))],
                refused("m"),
            ),
            (
                &[
                    (9, VOTES, None),
                    (300, None, None),
                    (301, VOTES, None),
                    (310, None, None),
                ],
                None,
            ),
            (&[(59, VOTES, None), (658, VOTES, None)], None),
            (
                &[(59, VOTES, None), (659, VOTES, None)],
                Some(TrialResult::Kept),
            ),
            // The proof is given once: later a data node may be down.
            (&[(9, VOTES, None), (300, VOTES, Some("m"))], None),
            (
                &[(9, VOTES, None), (300, None, None), (304, None, None)],
                refused("the witness hung during its trial"),
            ),
        ];
        for (moments, expected) in cases {
            assert_eq!(result(Trial::of_program, moments), expected, "{moments:?}");
        }
    }

    #[test]
    fn time_for_the_proof_starts_after_the_keys() {
        let keys = |seconds| (seconds, None, Some("keys"));
        for (seconds, expected) in [(149, None), (150, refused("m"))] {
            let moments = [keys(1), keys(90), (seconds, VOTES, Some("m"))];
            assert_eq!(result(Trial::of_program, &moments), expected);
        }
    }

    #[test]
    fn a_system_that_reaches_its_leader_waits_for_a_write() {
        let idle = (300, VOTES, Some("idle"));
        let unproven = |why: &str| Some(TrialResult::Unproven(why.into()));
        let cases: [(&[Moment], _); 5] = [
            (&[idle], unproven("idle")),
            (&[idle, (400, VOTES, Some("?"))], unproven("?")),
            (&[idle, (400, VOTES, Some("m"))], refused("m")),
            (
                &[idle, (400, VOTES, None), (1000, VOTES, None)],
                Some(TrialResult::Kept),
            ),
            (&[(300, VOTES, Some("?"))], refused("?")),
        ];
        for (moments, expected) in cases {
            assert_eq!(result(Trial::of_system, moments), expected, "{moments:?}");
        }
        let put_off = Some(TrialResult::PutOff("idle".into()));
        assert_eq!(result(Trial::of_program, &[idle]), put_off);
    }

    #[test]
    fn proven_update_is_refused_only_for_faults_it_may_have_caused() {
        let [diverged, full] =
            [Reason::Diverged, Reason::StoreFull].map(|reason| VoteState::Stuck(Some(reason)));
        let searching = VoteState::Searching;
        let diverged_why = TrialResult::Refused(Reason::Diverged.to_string());
        let full_why = TrialResult::PutOff(Reason::StoreFull.to_string());
        for (state, of_program, of_system) in [
            (VoteState::Following, TrialResult::Kept, TrialResult::Kept),
            (
                searching,
                TrialResult::Prolonged(searching),
                TrialResult::Prolonged(searching),
            ),
            (diverged, diverged_why.clone(), diverged_why),
            (full, full_why, TrialResult::Prolonged(full)),
        ] {
            let moments = [(9, VOTES, None), (609, Some(state), None)];
            assert_eq!(result(Trial::of_program, &moments), Some(of_program));
            assert_eq!(result(Trial::of_system, &moments), Some(of_system));
        }
        let searches = |seconds| (seconds, Some(searching), None);
        // A data node is down, and is back later.
        let moments = [(9, VOTES, None), searches(300)];
        assert_eq!(result(Trial::of_program, &moments), None);
        let moments = [(9, VOTES, None), searches(609), (999, VOTES, None)];
        let kept = Some(TrialResult::Kept);
        assert_eq!(result(Trial::of_program, &moments), kept);
    }
}
