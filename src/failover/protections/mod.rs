//! One rule: a protection that is turned on, and has been unable to act for five minutes, is an alarm.
//!
//! The alarm disarms nothing, and does not change the verdict. `ability` decides whether each protection
//! can act now, and this file measures the time.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Diagnosis, Facts, Level, Note, Patronictl, ScopeAssessment, Topic};
use crate::patroni::Name;
use crate::reactor::Instant;
use crate::util::format::capital;

mod ability;
mod commit_guard;
mod logical_slots;

pub(super) use self::ability::{findings, login_advice};
pub(super) use self::logical_slots::SlotTimers;

/// The time for which a protection may be unable to act.
const LAPSE_TIME: Duration = Duration::from_secs(300);

#[derive(Debug, PartialEq, Eq)]
enum Ability {
    /// The protection can act, or is turned off.
    Able,
    /// The obstacle passes automatically or has an alarm of its own, or this host cannot know.
    Undecided,
    Unable(Diagnosis),
}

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
    lapsed: Vec<Lapse>,
}

#[derive(Debug, Clone)]
struct Lapse {
    protection: Protection,
    why: Diagnosis,
    /// The protection after which its alarm is named.
    subject: Protection,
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
            .chunk_by(|a, b| a.why.remedy() == b.why.remedy());
        faults.filter_map(|fault| {
            let Lapse { why, subject, .. } = fault.first()?;
            let titles = Vec::from_iter(fault.iter().map(|it| it.protection.title()));
            let titles =
                titles
                    .join(" and ")
                    .replacen(" and ", ", ", titles.len().saturating_sub(2));
            let cause = why.cause();
            let text = format!("{} cannot act, because {cause}.", capital(&titles));
            let note = Note::new(Level::Alarm, text).about(Topic::ProtectionLapsed);
            Some(
                note.concerning(&subject.title())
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
    /// The subject of its alarm, which is fixed when it lapses. One fault thus stays one alarm, while its
    /// effects reach their deadlines or recover at different times.
    subject: Option<Protection>,
}

impl LapseTimers {
    pub(super) fn observe(
        &mut self,
        facts: &Facts,
        assessed: &ScopeAssessment,
        now: Instant,
    ) -> Protections {
        let abilities = ability::of_each(facts, assessed);
        let last_effect = |why: &Diagnosis| {
            let is_effect =
                |it: &Ability| matches!(it, Ability::Unable(it) if it.remedy() == why.remedy());
            abilities
                .iter()
                .rfind(|(_, it)| is_effect(it))
                .map(|(it, _)| *it)
        };
        let mut lapsed = Vec::new();
        for &(protection, ref ability) in &abilities {
            let timer = self
                .0
                .entry((assessed.scope.path.clone(), protection))
                .or_default();
            match ability {
                Ability::Able => *timer = Inability::default(),
                Ability::Undecided => timer.running = None,
                Ability::Unable(why) => {
                    timer.total +=
                        now.saturating_duration_since(timer.running.replace(now).unwrap_or(now));
                    if timer.total >= LAPSE_TIME {
                        timer.subject = timer.subject.or_else(|| last_effect(why));
                    }
                    lapsed.extend(timer.subject.map(|subject| Lapse {
                        protection,
                        why: why.clone(),
                        subject,
                    }));
                }
            }
        }
        Protections {
            are_able: abilities.iter().all(|(_, it)| *it == Ability::Able),
            lapsed,
        }
    }

    pub(super) fn retain(&mut self, exists: impl Fn(&Name) -> bool) {
        self.0.retain(|(path, _), _| exists(path));
    }
}
