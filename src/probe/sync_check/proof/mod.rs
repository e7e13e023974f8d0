//! Records the commits and samples of the sync check, and concludes what they prove. Pure.

use std::time::Duration;

use super::CommitBehaviour;
use super::sql::{LoadedConfig, Sample};
use crate::reactor::Instant;

/// The bounds of the time for which the server watches one commit, and uses a core for that.
const WINDOW_MIN: Duration = Duration::from_millis(20);
const WINDOW_MAX: Duration = Duration::from_secs(2);

/// The pause after a commit that did not wait, in windows. It limits the load during a long checkpoint.
const PAUSE_WINDOWS: u32 = 9;

/// How long a commit must wait without a named standby. The checkpointer normally needs milliseconds.
const RELEASE_TIME: Duration = Duration::from_secs(2);

/// The steps of the proof.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Unproven,
    /// A commit was seen to wait for a standby.
    WaitSeen,
    /// The decisive commit has returned at this time. A reload may have ended its wait.
    Committed(Instant),
    /// The configuration was still unchanged at this later time.
    Proven(Instant),
}

/// The evidence under one configuration of the primary.
#[derive(Debug, Default)]
pub(super) struct Proof {
    config: Option<LoadedConfig>,
    stage: Stage,
    /// When the commit in progress was sent, and whether its return will be decisive.
    commit: Option<(Instant, bool)>,
    /// The first and the last of the consecutive samples that have found the writer waiting.
    waiting: Option<(Instant, Instant)>,
    /// When the last commit ended, and how long one must be watched.
    last_commit: Option<(Instant, Duration)>,
    /// The time of a sample without a window. The observer may need that long to begin watching.
    query_time: Duration,
}

impl Proof {
    /// Starts a commit if one is needed now. Returns for how long the observer must watch it.
    pub(super) fn start_commit(&mut self, now: Instant) -> Option<Duration> {
        let has_names = self
            .config
            .as_ref()
            .filter(|_| self.commit.is_none())?
            .has_names;
        let (window, is_decisive) = match (self.stage, self.last_commit) {
            (Stage::Committed(_) | Stage::Proven(_), _) => return None,
            (Stage::Unproven, None) if has_names => (self.window(Duration::ZERO), false),
            (Stage::Unproven, Some((ended, window))) if has_names => (
                Some(window).filter(|it| now >= ended + *it * PAUSE_WINDOWS)?,
                false,
            ),
            _ => (Duration::ZERO, true),
        };
        self.commit = Some((now, is_decisive));
        Some(window)
    }

    /// Returns a window for commits that take this long. The wait follows the local flush, so it must outlast that.
    fn window(&self, commit_time: Duration) -> Duration {
        ((commit_time * 2).max(WINDOW_MIN) + self.query_time).min(WINDOW_MAX)
    }

    pub(super) fn set_query_time(&mut self, time: Duration) {
        self.query_time = time;
    }

    /// Records that a watched commit has ended, and another has taken its place.
    pub(super) fn repeat_commit(&mut self, now: Instant) {
        self.commit = Some((now, false));
    }

    /// Records the end of a commit. `is_complete` is `false` if a cancel request may have ended its wait.
    pub(super) fn on_commit_end(&mut self, is_complete: bool, now: Instant) {
        let Some((sent, is_decisive)) = self.commit.take() else {
            return;
        };
        let window = self.window(now.saturating_duration_since(sent));
        (self.last_commit, self.waiting) = (Some((now, window)), None);
        if is_complete && is_decisive {
            self.stage = Stage::Committed(now);
        }
    }

    /// Records a sample that was `requested` at that time. It is `None` on a standby.
    pub(super) fn on_sample(&mut self, sample: Option<Sample>, requested: Instant) {
        let is_waiting = sample.as_ref().is_some_and(|it| it.is_waiting);
        let config = sample.map(|it| it.config);
        if config != self.config {
            *self = Self {
                config,
                commit: self.commit.map(|(sent, _)| (sent, false)),
                ..Self::default()
            };
        }
        let first = self.waiting.map_or(requested, |(first, _)| first);
        self.waiting = is_waiting.then_some((first, requested));
        self.stage = match self.stage {
            Stage::Unproven if is_waiting => Stage::WaitSeen,
            Stage::Committed(at) | Stage::Proven(at) if requested >= at => Stage::Proven(requested),
            stage => stage,
        };
    }

    pub(super) fn behaviour(&self) -> CommitBehaviour {
        let has_names = self.config.as_ref().map(|it| it.has_names);
        match (has_names, self.stage, self.waiting) {
            (Some(true), Stage::Proven(at), _) => CommitBehaviour::Waits(at),
            (Some(false), Stage::Proven(_), _) => CommitBehaviour::Completes,
            (Some(false), _, Some((first, last))) if last >= first + RELEASE_TIME => {
                CommitBehaviour::StillWaits
            }
            _ => CommitBehaviour::Unknown,
        }
    }
}

#[cfg(test)]
mod tests;
