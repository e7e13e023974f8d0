//! The status as the one line of a Nagios plugin: state, sentence and performance data.

use super::severity::severity;
use super::summary::{Summary, worst_of};
use super::{Overview, Watcher};
use crate::failover::{CheckState, FailoverAnswer, Verdict, Writes, WritesReason};
use crate::util::format::seconds;

/// The states of a plugin. The index of each is its exit status.
const STATES: [&str; 4] = ["OK", "WARNING", "CRITICAL", "UNKNOWN"];

/// The exit status if nothing is known.
pub const UNKNOWN: u8 = 3;

/// The exit status if no witness answers: CRITICAL, because the third vote may be missing.
pub const NO_WITNESS: u8 = 2;

/// The line if no witness answers.
pub fn no_witness(why: &str) -> String {
    format!("PG-WITNESS CRITICAL - {}\n", text(why))
}

/// Returns the exit status that belongs to a line of this plugin.
pub fn exit_status(line: &str) -> u8 {
    let state = line
        .strip_prefix("PG-WITNESS ")
        .and_then(|it| it.split(' ').next());
    let found = (0..).zip(STATES).find(|(_, known)| state == Some(known));
    found.map_or(UNKNOWN, |(status, _)| status)
}

/// The line for one cluster.
pub fn status(overview: &Overview) -> String {
    let clusters = overview.clusters.iter();
    let answers = clusters.map(|it| (&*it.cluster, &it.failover, &it.writes));
    let alarm = overview
        .clusters
        .iter()
        .find_map(|it| Some((&*it.cluster, &*it.alarm()?.text)));
    let alarm = alarm.or(of_host(&overview.watcher));
    let mut line = line(&overview.worst(), alarm, &answers.collect::<Vec<_>>());
    if let [only] = &overview.clusters[..] {
        let members = only.raft.members.len();
        line += &format!(" members_reachable={};;;0;{members}", only.raft.reachable);
        let servers = || only.servers().map(|(_, server)| &server.wal);
        if let Some(lag) = servers().filter_map(|it| it.lag_bytes).max() {
            line += &format!(" lag={lag}B;;;0");
        }
        if let Some(lag) = servers().filter_map(|it| it.replay_lag_bytes).max() {
            line += &format!(" replay_lag={lag}B;;;0");
        }
    }
    line + &additions(
        overview
            .clusters
            .iter()
            .map(|it| (&it.failover, &it.writes)),
    )
}

/// The line for several clusters.
pub fn summary(summary: &Summary) -> String {
    let clusters = || summary.clusters.iter();
    let answers = clusters().map(|it| (&*it.cluster, &it.failover, &it.writes));
    let alarm = clusters().find_map(|it| Some((&*it.cluster, it.alarm.as_deref()?)));
    let alarm = alarm.or(of_host(&summary.watcher));
    line(&summary.worst(), alarm, &answers.collect::<Vec<_>>())
        + &additions(clusters().map(|it| (&it.failover, &it.writes)))
}

/// Returns the first alarm of the process, which may concern no running cluster.
fn of_host(watcher: &Watcher) -> Option<(&str, &str)> {
    Some(("this host", &watcher.alarms.first()?.text))
}

fn state(severity: FailoverAnswer) -> &'static str {
    let [ok, warning, critical, unknown] = STATES;
    match severity {
        FailoverAnswer::Yes => ok,
        FailoverAnswer::UnderWay => warning,
        FailoverAnswer::No => critical,
        FailoverAnswer::Unknown => unknown,
    }
}

/// `alarm` has the name of a cluster, and the text of its first alarm.
fn line(
    worst: &Verdict,
    alarm: Option<(&str, &str)>,
    clusters: &[(&str, &Verdict, &Writes)],
) -> String {
    let outages = clusters
        .iter()
        .filter(|(.., writes)| writes.level.is_some());
    let outage = outages.max_by_key(|(.., writes)| (writes.level, writes.since_ms));
    let is_full = |(.., writes): &&(_, _, &Writes)| writes.reason == WritesReason::PrimaryFull;
    let full = clusters.iter().find(is_full);
    let unexcused = clusters.iter().filter(|(_, it, _)| !it.is_excused);
    let worst = &match unexcused.max_by_key(|(_, it, _)| it.severity()) {
        Some((name, other, _)) if worst.is_excused && other.answer != FailoverAnswer::Yes => {
            worst_of(Some((name, other)), clusters.len())
        }
        _ => worst.clone(),
    };
    let answers = clusters
        .iter()
        .map(|(_, verdict, writes)| (*verdict, *writes));
    let state = state(severity(answers, alarm.is_some()));
    let duration = |ms: Option<u64>| {
        ms.map(|ms| format!(" (for {})", seconds(ms)))
            .unwrap_or_default()
    };
    let mut sentence = format!("{}{}", worst.sentence, duration(worst.since_ms));
    sentence += &worst.excuse();
    if !worst.unchecked.is_empty() {
        let unchecked = worst
            .checks
            .iter()
            .filter(|it| it.state == CheckState::NotChecked);
        let names: Vec<&str> = unchecked.map(|check| check.name.as_str()).collect();
        let names = if names.is_empty() {
            worst.unchecked.join(", ")
        } else {
            names.join(", ")
        };
        sentence += &format!(" Not checked: {names}.");
    }
    if let Some((name, _, writes)) = outage.or(full) {
        let of = if clusters.len() > 1 {
            &format!(" to {name}")
        } else {
            ""
        };
        sentence = format!(
            "Writes{of}: {}{} Failover: {sentence}",
            writes.sentence,
            duration(writes.since_ms)
        );
    }
    if let Some((name, alarm)) =
        alarm.filter(|_| worst.answer == FailoverAnswer::Yes || worst.is_excused)
    {
        sentence += &format!(" Alarm for {name}: {alarm}");
    }
    let ready = clusters
        .iter()
        .filter(|(_, it, _)| it.answer == FailoverAnswer::Yes);
    let (sentence, ready, all) = (text(&sentence), ready.count(), clusters.len());
    format!("PG-WITNESS {state} - {sentence} | failover_possible={ready};;;0;{all}")
}

/// Returns the end of the line: the checks that a Yes could not make, and the longest outage.
fn additions<'a>(clusters: impl Iterator<Item = (&'a Verdict, &'a Writes)>) -> String {
    let (mut unchecked, mut outage_ms) = (0, 0);
    for (verdict, writes) in clusters {
        unchecked += verdict.unchecked.len();
        outage_ms = outage_ms.max(writes.level.and(writes.since_ms).unwrap_or(0));
    }
    format!(
        " unchecked={unchecked};;;0 outage={}s;;;0\n",
        outage_ms / 1_000
    )
}

/// Text before the performance data, which begins at the first bar.
fn text(sentence: &str) -> String {
    sentence.replace('|', "/")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failover::{
        Assessment, Level, Note, Raft, Replication, Scope, ScopeAssessment, Server, VerdictReason,
    };
    use crate::status::summary::ClusterSummary;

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
                condition: Default::default(),
                failover: Verdict::new(answer, VerdictReason::Ready, "Of c|d."),
                writes: Writes::on(&"a".into()),
                primaries: Vec::new(),
                alarm: None,
            });
            let summary = Summary::new(Watcher::default(), clusters.into());
            let ready = if status == 0 { 2 } else { 0 };
            let expected = format!(
                "PG-WITNESS {state} - a: Of c/d. | failover_possible={ready};;;0;2 unchecked=0;;;0 outage=0s;;;0\n"
            );
            assert_eq!(super::summary(&summary), expected);
            assert_eq!(exit_status(&expected), status);
        }
        assert_eq!(exit_status("perhaps"), 3);
    }

    #[test]
    fn alarm_of_the_process_turns_ok_into_warning() {
        let cluster = Assessment {
            failover: Verdict::new(FailoverAnswer::Yes, VerdictReason::Ready, "Yes."),
            ..Assessment::default()
        };
        let mut overview = Overview {
            watcher: Watcher::default(),
            clusters: vec![cluster.clone()],
        };
        overview.watcher.alarms = vec![Note::new(Level::Alarm, "A file was skipped.")];
        let list = Summary::new(overview.watcher.clone(), vec![cluster.into()]);
        for line in [status(&overview), summary(&list)] {
            let expected = "PG-WITNESS WARNING - Yes. Alarm for this host: A file was skipped. |";
            assert!(line.starts_with(expected), "{line}");
        }
    }

    #[test]
    fn one_cluster_has_more_performance_data() {
        let lags = [None, Some(7), Some(3)];
        let members = lags.map(|lag_bytes| Server {
            wal: Replication {
                lag_bytes,
                ..Replication::default()
            },
            ..Server::default()
        });
        let cluster = Assessment {
            cluster: "main".into(),
            failover: Verdict::new(FailoverAnswer::Yes, VerdictReason::Ready, "Yes."),
            raft: Raft {
                reachable: 2,
                ..Raft::default()
            },
            postgresql: vec![ScopeAssessment {
                scope: Scope {
                    members: members.into(),
                    ..Scope::default()
                },
                ..ScopeAssessment::default()
            }],
            ..Assessment::default()
        };
        let overview = Overview {
            watcher: Watcher::default(),
            clusters: vec![cluster],
        };
        assert_eq!(
            status(&overview),
            "PG-WITNESS OK - Yes. | failover_possible=1;;;0;1 members_reachable=2;;;0;0 lag=7B;;;0 \
             unchecked=0;;;0 outage=0s;;;0\n"
        );
    }
}
