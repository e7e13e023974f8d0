//! The progress of an update. PID 1 publishes each step, and the witness sends the notifications.

use std::fmt;
use std::fs;
use std::io;
use std::str::FromStr;
use std::time::Duration;

use crate::appliance::host;

/// The file with the recent steps, one per line. It exists only on an appliance.
const FILE: &str = "/run/appliance/update-events";

/// The maximum number of steps in the file, which the witness polls every few seconds.
const EVENTS_MAX: usize = 8;

/// The stage that an update has reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpdateStep {
    /// The update is verified, and waits for a safe time to restart.
    Offered,
    /// The update is running on trial.
    OnTrial,
    /// The update has passed its trial and is permanent.
    Installed,
    /// The update was rejected, or has failed its trial.
    Refused,
}

impl UpdateStep {
    const ALL: [Self; 4] = [Self::Offered, Self::OnTrial, Self::Installed, Self::Refused];

    fn as_str(self) -> &'static str {
        match self {
            Self::Offered => "offered",
            Self::OnTrial => "on-trial",
            Self::Installed => "installed",
            Self::Refused => "refused",
        }
    }

    /// Returns `true` if this step is final.
    pub fn is_verdict(self) -> bool {
        matches!(self, Self::Installed | Self::Refused)
    }
}

/// One step of an update.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpdateEvent {
    /// The time since boot, which is unique for each event.
    pub uptime: Duration,
    /// The stage that was reached.
    pub step: UpdateStep,
    /// The message for the operator.
    pub sentence: String,
}

impl UpdateEvent {
    /// Returns the recent events of this boot, oldest first. Only an appliance has any.
    pub fn latest() -> Vec<Self> {
        let text = fs::read_to_string(FILE).unwrap_or_default();
        text.lines().filter_map(|line| line.parse().ok()).collect()
    }

    /// Publishes a step, with the current uptime, for the witness to report.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn publish(step: UpdateStep, sentence: &str) -> io::Result<()> {
        let mut events = Self::latest();
        add(&mut events, step, sentence, host::uptime());
        let lines: Vec<String> = events.iter().map(ToString::to_string).collect();
        let new = format!("{FILE}.new");
        fs::write(&new, lines.join("\n"))?;
        fs::rename(&new, FILE)
    }
}

fn add(events: &mut Vec<UpdateEvent>, step: UpdateStep, sentence: &str, uptime: Duration) {
    let after = |last: &UpdateEvent| last.uptime.saturating_add(Duration::from_millis(1));
    let earliest = events.last().map_or(Duration::ZERO, after);
    events.push(UpdateEvent {
        uptime: uptime.max(earliest),
        step,
        sentence: sentence.replace(char::is_control, " "),
    });
    let surplus = events.len().saturating_sub(EVENTS_MAX);
    events.drain(..surplus);
}

/// Formats the event as it is parsed: `MILLISECONDS STEP SENTENCE`.
impl fmt::Display for UpdateEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (ms, step) = (self.uptime.as_millis(), self.step.as_str());
        write!(f, "{ms} {step} {}", self.sentence)
    }
}

impl FromStr for UpdateEvent {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut words = text.splitn(3, ' ');
        let mut next = || words.next().ok_or(());
        let uptime = Duration::from_millis(next()?.parse().map_err(drop)?);
        let step = next()?;
        let step = UpdateStep::ALL.into_iter().find(|it| it.as_str() == step);
        Ok(Self {
            uptime,
            step: step.ok_or(())?,
            sentence: next()?.into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_steps_are_kept_in_their_order() {
        let mut events = Vec::new();
        for step in UpdateStep::ALL.into_iter().cycle().take(EVENTS_MAX + 2) {
            add(&mut events, step, "Version 0.3.0\n...", Duration::ZERO);
        }
        assert_eq!(events.len(), EVENTS_MAX);
        let last = events.last().unwrap();
        assert_eq!(last.to_string(), "9 on-trial Version 0.3.0 ...");
        for event in &events {
            assert_eq!(event.to_string().parse::<UpdateEvent>().as_ref(), Ok(event));
        }
        assert!(events.is_sorted_by_key(|event| event.uptime));
        for wrong in ["", "7", "7 offered", "7 lost x", "x offered x"] {
            assert_eq!(wrong.parse::<UpdateEvent>(), Err(()), "{wrong}");
        }
    }
}
