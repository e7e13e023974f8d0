//! Decides when to notify of certificates. All that need renewal in a cluster are one problem, which
//! is reported again when another certificate joins it or one expires. Pure.

use std::time::Duration;

use super::BothClocks;
use super::problem::{ProblemChange, ProblemPhase, ProblemState, ProblemWatch};
use crate::failover::{Assessment, CertificateKind, CertificateState, WatchedCertificate};
use crate::patroni::Name;
use crate::reactor::Instant;

/// How long a new process takes to learn of the certificates.
const LEARNING_TIME: Duration = Duration::from_secs(60);

/// Maximum number of certificates that one problem announces separately.
const ANNOUNCED_MAX: usize = 64;

/// Maximum number of certificates that one notification describes.
pub(super) const DESCRIBED_MAX: usize = 5;

/// The reports about the certificates of one cluster.
#[derive(Default)]
pub(super) struct CertificatesWatch {
    /// When a problem of an earlier process was restored.
    pub recalled: Option<Instant>,
    /// The certificates that need renewal, the earliest expiry first.
    pub due: Vec<WatchedCertificate>,
    /// The kind and holder of each reported certificate, and whether it had expired.
    announced: Vec<(CertificateKind, Name, bool)>,
}

impl CertificatesWatch {
    /// Records the certificates at one check, and returns the notification that is due.
    pub(super) fn observe(
        &mut self,
        problem: &mut ProblemWatch,
        cluster: &Assessment,
        after: Duration,
        moment: BothClocks,
    ) -> Option<ProblemChange> {
        let since_recall = self
            .recalled
            .map(|at| moment.now.saturating_duration_since(at));
        let is_learning = since_recall.is_some_and(|it| it < LEARNING_TIME);
        let due = cluster.certificates.iter().filter(|it| it.needs_renewal);
        let mut due: Vec<_> = due.cloned().collect();
        // A certificate that cannot be observed has not been renewed.
        if due.is_empty() && (is_learning || !is_observable(cluster)) {
            return None;
        }
        due.sort_by_key(|it| it.certificate.expires_at_s);
        self.due = due;
        let state = if self.due.is_empty() {
            ProblemState::Absent
        } else {
            ProblemState::Overdue(Duration::ZERO)
        };
        let change = problem.observe(state, after, moment);
        let Some(since) = problem.open_since() else {
            self.announced.clear();
            return change;
        };
        let known = self.announced.len();
        for it in &self.due {
            let entry = (
                it.kind,
                it.holder.clone(),
                it.state == CertificateState::Expired,
            );
            if self.announced.len() < ANNOUNCED_MAX && !self.announced.contains(&entry) {
                self.announced.push(entry);
            }
        }
        let phase = ProblemPhase::Began;
        let has_grown = self.announced.len() > known && !is_learning;
        change.or(has_grown.then_some(ProblemChange { since, phase }))
    }
}

fn is_observable(cluster: &Assessment) -> bool {
    cluster.raft.members.iter().all(|it| it.connected) && cluster.servers().all(|(_, it)| !it.stale)
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;
    use crate::failover::RaftMember;

    /// Checks every 40 s. Each word lists the holders whose certificates need renewal, with a capital
    /// for an expired one; `-` is none, and `?` is none while a member is down.
    fn reported(is_recalled: bool, checks: &str) -> String {
        let start = Instant::now();
        let (mut watch, mut problem) = (CertificatesWatch::default(), ProblemWatch::default());
        problem.recall(is_recalled.then_some(UNIX_EPOCH), start);
        watch.recalled = is_recalled.then_some(start);
        let mut reported = String::new();
        for (step, word) in (0..).zip(checks.split(' ')) {
            let mut cluster = Assessment::default();
            cluster
                .raft
                .members
                .extend((word == "?").then(RaftMember::default));
            for letter in word.chars().filter(char::is_ascii_alphabetic) {
                let mut due = WatchedCertificate::example(&letter.to_ascii_lowercase().to_string());
                if letter.is_ascii_uppercase() {
                    due.state = CertificateState::Expired;
                }
                cluster.certificates.push(due);
            }
            let moment = BothClocks {
                now: start + Duration::from_secs(40 * step),
                wall: UNIX_EPOCH,
            };
            let change = watch.observe(&mut problem, &cluster, Duration::from_secs(1), moment);
            reported.push(match change.map(|it| it.phase) {
                None => '.',
                Some(ProblemPhase::Ended(_)) => 'E',
                Some(_) => 'B',
            });
        }
        reported
    }

    #[test]
    fn each_certificate_is_announced_once_and_again_when_it_expires() {
        let checks = "- a a ab b ab aB aB ? ? - - a";
        assert_eq!(reported(false, checks), ".B.B..B....EB");
    }

    #[test]
    fn restart_neither_repeats_nor_resolves_the_problem() {
        assert_eq!(reported(true, "- a a - -"), "....E");
    }
}
