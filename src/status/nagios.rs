//! The status as the one line of a Nagios plugin: state, sentence and performance data.

use super::summary::Summary;
use super::words::seconds;
use super::{FailoverAnswer, Overview, Verdict};

/// The state for each answer. Its index is the exit status of the plugin.
const STATES: [(FailoverAnswer, &str); 4] = [
    (FailoverAnswer::Yes, "OK"),
    (FailoverAnswer::UnderWay, "WARNING"),
    (FailoverAnswer::No, "CRITICAL"),
    (FailoverAnswer::Unknown, "UNKNOWN"),
];

/// The exit status if no witness answers: CRITICAL, because the third vote may be missing.
pub const NO_WITNESS: u8 = 2;

/// The line if no witness answers.
pub fn no_witness(why: &str) -> String {
    format!("PG-WITNESS CRITICAL - {}\n", text(why))
}

/// The exit status for an answer, named as in JSON.
pub fn exit_status(answer: &str) -> u8 {
    let mut states = (0..).zip(&STATES);
    let found = states.find(|(_, (known, _))| known.as_str() == answer);
    found.map_or(3, |(status, _)| status)
}

/// The line for one cluster.
pub fn status(overview: &Overview) -> String {
    let clusters = overview.clusters.iter();
    let ready = clusters.filter(|it| it.failover.answer == FailoverAnswer::Yes);
    let mut line = line(&overview.worst(), ready.count(), overview.clusters.len());
    if let [only] = &overview.clusters[..] {
        let members = only.raft.members.len();
        line += &format!(" members_reachable={};;;0;{members}", only.raft.reachable);
        let servers = only.postgresql.iter().flat_map(|scope| &scope.members);
        if let Some(lag) = servers.filter_map(|server| server.lag_bytes).max() {
            line += &format!(" lag={lag}B;;;0");
        }
    }
    line + "\n"
}

/// The line for several clusters.
pub fn summary(summary: &Summary) -> String {
    let ready = summary.count(FailoverAnswer::Yes);
    line(&summary.worst(), ready, summary.clusters.len()) + "\n"
}

fn line(worst: &Verdict, ready: usize, clusters: usize) -> String {
    let mut states = STATES.iter();
    let state = states.find(|(answer, _)| *answer == worst.answer);
    let state = state.map_or("UNKNOWN", |(_, state)| state);
    let sentence = text(&worst.sentence);
    let since = worst
        .since_ms
        .map(|since| format!(" (for {})", seconds(since)));
    let since = since.unwrap_or_default();
    format!("PG-WITNESS {state} - {sentence}{since} | failover_possible={ready};;;0;{clusters}")
}

/// Text before the performance data, which begins at the first bar.
fn text(sentence: &str) -> String {
    sentence.replace('|', "/")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::summary::ClusterSummary;
    use crate::status::{ClusterOverview, PgMember, Raft, Scope, Watcher};

    #[test]
    fn one_line_has_state_sentence_and_performance_data() {
        for (answer, state, status) in [
            (FailoverAnswer::Yes, "OK", 0),
            (FailoverAnswer::UnderWay, "WARNING", 1),
            (FailoverAnswer::No, "CRITICAL", 2),
            (FailoverAnswer::Unknown, "UNKNOWN", 3),
        ] {
            let clusters = ["a", "b"].map(|name| ClusterSummary {
                cluster: name.into(),
                failover: Verdict::new(answer, "x", "Of c|d."),
                primaries: Vec::new(),
                alarm: None,
            });
            let summary = Summary::new(Watcher::default(), clusters.into());
            let ready = if status == 0 { 2 } else { 0 };
            let expected =
                format!("PG-WITNESS {state} - a: Of c/d. | failover_possible={ready};;;0;2\n");
            assert_eq!(super::summary(&summary), expected);
            assert_eq!(exit_status(answer.as_str()), status);
        }
        assert_eq!(exit_status("perhaps"), 3);
    }

    #[test]
    fn one_cluster_has_more_performance_data() {
        let lags = [None, Some(7), Some(3)];
        let members = lags.map(|lag_bytes| PgMember {
            lag_bytes,
            ..PgMember::default()
        });
        let cluster = ClusterOverview {
            cluster: "main".into(),
            failover: Verdict::new(FailoverAnswer::Yes, "ready", "Yes."),
            raft: Raft {
                reachable: 2,
                ..Raft::default()
            },
            postgresql: vec![Scope {
                members: members.into(),
                ..Scope::default()
            }],
            ..ClusterOverview::default()
        };
        let overview = Overview {
            watcher: Watcher::default(),
            clusters: vec![cluster],
        };
        assert_eq!(
            status(&overview),
            "PG-WITNESS OK - Yes. | failover_possible=1;;;0;1 members_reachable=2;;;0;0 lag=7B;;;0\n"
        );
    }
}
