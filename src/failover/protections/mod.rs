//! One rule: a protection that is turned on, and has been unable to act for five minutes, is an alarm.
//!
//! The alarm disarms nothing, and does not change the verdict. `ability` decides whether each protection
//! can act now, and this file measures the time.

use std::collections::BTreeMap;
use std::time::Duration;

use self::ability::Ability;
use super::{Diagnosis, Facts, Level, Note, Patronictl, ScopeAssessment, Topic};
use crate::patroni::Name;
use crate::reactor::Instant;
use crate::util::format::capital;

mod ability;
mod commit_guard;

pub(super) use self::ability::{findings, login_advice};

/// The time for which a protection may be unable to act.
const LAPSE_TIME: Duration = Duration::from_secs(300);

/// An option that shortens an outage or prevents the loss of commits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Protection {
    FastFailover,
    StallFailover,
    Mark,
    SyncCheck,
    WriteCheck,
    CommitGuard,
}

impl Protection {
    fn title(self) -> &'static str {
        match self {
            Self::FastFailover => "fast failover",
            Self::StallFailover => "stall failover",
            Self::Mark => "the mark",
            Self::SyncCheck => "the sync check",
            Self::WriteCheck => "the write check",
            Self::CommitGuard => "the commit guard",
        }
    }
}

/// The state of the protections of one PostgreSQL cluster.
#[derive(Debug, Clone, Default)]
pub struct Protections {
    /// Whether every enabled protection is known to be able to act.
    pub are_able: bool,
    lapsed: Vec<(Protection, Diagnosis)>,
    /// The protections that cannot act, for however long.
    unable: Vec<(Protection, Diagnosis)>,
}

impl Protections {
    /// Returns the number of protections that have lapsed.
    pub fn lapsed(&self) -> usize {
        self.lapsed.len()
    }

    /// Returns one alarm for each remedy, so that one fault does not raise two.
    pub(super) fn notes(&self) -> impl Iterator<Item = Note> {
        let faults = self
            .lapsed
            .chunk_by(|(_, a), (_, b)| a.remedy() == b.remedy());
        faults.filter_map(|fault| {
            let (_, why) = fault.first()?;
            let titles = Vec::from_iter(fault.iter().map(|(it, _)| it.title()));
            let titles =
                titles
                    .join(" and ")
                    .replacen(" and ", ", ", titles.len().saturating_sub(2));
            let cause = why.cause();
            let text = format!("{} cannot act, because {cause}.", capital(&titles));
            let note = Note::new(Level::Alarm, text).about(Topic::ProtectionLapsed);
            // The alarm keeps its identity while the other effects of its fault reach their deadlines.
            let mut effects = self.unable.iter();
            let (last, _) = effects.rfind(|(_, it)| it.remedy() == why.remedy())?;
            Some(
                note.concerning(&last.title())
                    .with_remedy(why.remedy().cloned()),
            )
        })
    }
}

/// Returns `true` for the alarm about a scheduled switchover, which an operator may tolerate for days.
pub(super) fn is_planned(note: &Note) -> bool {
    let action = note.remedy.as_ref().and_then(|it| it.action.as_ref());
    action.is_some_and(|it| it.name == Patronictl::FLUSH)
}

/// For each protection, the time for which it has been unable to act since it last could. Planned work
/// and other faults stop that clock without resetting it, so that they cannot hide a lapse by recurring.
#[derive(Debug, Default)]
pub(super) struct LapseTimers(BTreeMap<(Name, Protection), Inability>);

#[derive(Debug, Default)]
struct Inability {
    total: Duration,
    /// The time of the last assessment, if the protection was unable to act then.
    running: Option<Instant>,
}

impl LapseTimers {
    pub(super) fn observe(
        &mut self,
        facts: &Facts,
        assessed: &ScopeAssessment,
        now: Instant,
    ) -> Protections {
        let mut found = Protections {
            are_able: true,
            ..Protections::default()
        };
        for (protection, ability) in ability::of_each(facts, assessed) {
            let timer = self
                .0
                .entry((assessed.scope.path.clone(), protection))
                .or_default();
            found.are_able &= ability == Ability::Able;
            match ability {
                Ability::Able => *timer = Inability::default(),
                Ability::Undecided => timer.running = None,
                Ability::Unable(why) => {
                    timer.total +=
                        now.saturating_duration_since(timer.running.replace(now).unwrap_or(now));
                    found.unable.push((protection, why.clone()));
                    found
                        .lapsed
                        .extend((timer.total >= LAPSE_TIME).then_some((protection, why)));
                }
            }
        }
        found
    }

    pub(super) fn retain(&mut self, exists: impl Fn(&Name) -> bool) {
        self.0.retain(|(path, _), _| exists(path));
    }
}
