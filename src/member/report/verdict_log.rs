//! Logs each change of the failover verdict and of the answer about writes, each lapse of a protection,
//! and each alarm of the audit.

use crate::failover::{
    AlarmGroup, Assessment, FailoverAnswer, Note, VerdictReason, WritesAnswer, WritesReason,
};

/// The answers that were logged last.
#[derive(Debug, Default)]
pub(in crate::member) struct LoggedAnswers {
    verdict: Option<(FailoverAnswer, VerdictReason)>,
    writes: Option<(WritesAnswer, WritesReason)>,
    /// Whether the verdict has been Yes. Before that the cluster is starting, which is no warning.
    was_ready: bool,
    /// The number of alarms about protections that were logged since all could act.
    lapsed: usize,
    /// The identities of the audit's alarms at the last assessment.
    audit: Vec<String>,
}

impl LoggedAnswers {
    fn log_audit(&mut self, assessment: &Assessment) {
        let name = &assessment.cluster;
        for note in assessment.alarms_of(AlarmGroup::Audit) {
            if !self.audit.contains(&note.identity()) {
                log::error!(
                    "{name}: the audit has found a problem: {}",
                    note.with_next_step()
                );
            }
        }
        self.audit = assessment
            .alarms_of(AlarmGroup::Audit)
            .map(Note::identity)
            .collect();
    }

    fn log_lapses(&mut self, assessment: &Assessment) {
        let name = &assessment.cluster;
        let lapsed = assessment.alarms_of(AlarmGroup::Protections).count();
        if lapsed > self.lapsed {
            self.lapsed = lapsed;
            for note in assessment.alarms_of(AlarmGroup::Protections) {
                log::error!("{name}: a protection has lapsed: {}", note.with_next_step());
            }
        } else if assessment.is_protected() && std::mem::take(&mut self.lapsed) > 0 {
            log::info!("{name}: every enabled protection can act again");
        }
    }

    /// Logs the answers of `assessment` that differ from the last ones, or have another reason.
    pub(super) fn log_changes(&mut self, assessment: &Assessment) {
        let (name, verdict, writes) = (
            &assessment.cluster,
            &assessment.failover,
            &assessment.writes,
        );
        self.log_lapses(assessment);
        self.log_audit(assessment);
        self.was_ready |= verdict.answer == FailoverAnswer::Yes;
        let level = |is_bad: bool| {
            if is_bad && self.was_ready {
                log::Level::Warn
            } else {
                log::Level::Info
            }
        };
        let (now, reason) = ((verdict.answer, verdict.reason), verdict.reason);
        if self.verdict.replace(now) != Some(now) {
            let (level, sentence) = (
                level(verdict.answer == FailoverAnswer::No),
                &verdict.sentence,
            );
            log::log!(
                level,
                "{name}: would a failover work? {sentence} (verdict {}, reason {reason})",
                verdict.answer
            );
        }
        let (now, reason) = ((writes.answer, writes.reason), writes.reason);
        if self.writes.replace(now) != Some(now) && reason != WritesReason::NoCluster {
            let (level, sentence) = (level(writes.level.is_some()), &writes.sentence);
            log::log!(
                level,
                "{name}: are writes accepted? {sentence} (reason {reason})"
            );
        }
    }
}
