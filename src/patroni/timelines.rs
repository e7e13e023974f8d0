//! The `history` key, which has one entry for each timeline that has ended.

use super::Name;
use crate::util::json::{elements, string};

/// The latest timeline in the `history` key.
#[derive(Debug, Clone, Default)]
pub struct LatestTimeline {
    /// The timeline ID.
    pub id: u64,
    /// The primary that recorded the timeline.
    pub primary: Option<Name>,
}

impl LatestTimeline {
    /// Reads the value of the `history` key.
    pub fn parse(history: &str) -> Self {
        let entry = elements(history).last().unwrap_or_default();
        Self {
            id: last_timeline(history),
            primary: elements(entry).nth(4).and_then(string).map(Name::from),
        }
    }

    /// Returns `true` if another server has led a later timeline than `timeline`. A server that is
    /// behind its own timeline has been restored or upgraded, and has no successor.
    pub fn supersedes(&self, server: &str, timeline: u64) -> bool {
        timeline < self.id && self.primary.as_ref().is_none_or(|it| *it != server)
    }
}

/// Returns the position at which `timeline` ended, from the value of the `history` key.
pub fn switchpoint(history: &str, timeline: u64) -> Option<u64> {
    elements(history).find_map(|entry| {
        let mut numbers = elements(entry).map(|number| number.parse::<u64>().ok());
        (numbers.next()? == Some(timeline)).then(|| numbers.next().flatten())?
    })
}

/// Returns the cluster's timeline according to the value of the `history` key, as Patroni does.
pub fn last_timeline(history: &str) -> u64 {
    let entry = elements(history).last().unwrap_or_default();
    let ended = elements(entry).next().and_then(|it| it.parse::<u64>().ok());
    ended.unwrap_or(0).saturating_add(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn switchpoint_is_found_by_its_timeline() {
        let history = r#"[[1, 96, "no, ] target", "2026"], 7, [2, "x"], [3,200]]"#;
        let found = [1, 2, 3, 4].map(|timeline| switchpoint(history, timeline));
        assert_eq!(found, [Some(96), None, Some(200), None]);
    }
}
