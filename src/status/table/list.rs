//! The text of `status` for several clusters.

use std::fmt::Write as _;

use super::layout::{Style, WIDTH, cut};
use super::verdict::{MARK, marked};
use super::{Detail, process};
use crate::failover::FailoverAnswer;
use crate::status::summary::{ClusterSummary, Summary};
use crate::util::format::seconds;

/// The width of a cluster's name, in characters.
const NAME_WIDTH: usize = 24;

/// The width of the age of its verdict.
const SINCE_WIDTH: usize = 7;

/// Returns one line per cluster, the worst first; for [`Detail::Short`], one line for all.
pub fn summary(summary: &Summary, detail: Detail, style: Style) -> impl Iterator<Item = String> {
    let is_short = detail == Detail::Short;
    let clusters = if is_short { &[] } else { &*summary.clusters };
    let names = clusters.iter().map(|line| line.cluster.chars().count());
    let width = names.max().unwrap_or(0).min(NAME_WIDTH);
    let first = std::iter::once_with(move || {
        if is_short {
            let line = short(summary, style);
            let alarm = summary.watcher.alarms.first();
            let alarm = alarm.filter(|it| !line.contains(&it.text));
            process::with_alarm(line, alarm, style)
        } else {
            format!("{}\n\n", summary.sentence())
        }
    });
    let last = (!is_short).then_some(summary).into_iter();
    let last = last.map(move |it| footer(it, style));
    first
        .chain(clusters.iter().map(move |line| row(line, width, style)))
        .chain(last)
}

/// Returns a cluster's verdict for a list. An outage and the mark come first, because the line may
/// be cut.
pub fn listed(line: &ClusterSummary) -> String {
    let sentence = line.sentence();
    if line.writes.level.is_some() {
        format!("Writes are down. Failover: {sentence}")
    } else if marked(&line.failover) && !line.is_alarming() {
        let (answer, cause) = line.failover.answer_and_cause();
        format!("{answer} ({MARK}) {cause}")
    } else {
        sentence
    }
}

/// Returns the count of clusters, followed by the worst one unless all have a plain Yes.
fn short(summary: &Summary, style: Style) -> String {
    let is_notable =
        |line: &&ClusterSummary| line.severity() != FailoverAnswer::Yes || marked(&line.failover);
    match summary.clusters.iter().find(is_notable) {
        Some(line) => {
            let worst = style.answer(
                line.severity(),
                &format!("{}: {}", line.cluster, listed(line)),
            );
            format!("{} {worst}\n", summary.sentence())
        }
        None => style.answer(FailoverAnswer::Yes, &summary.sentence()) + "\n",
    }
}

fn row(line: &ClusterSummary, width: usize, style: Style) -> String {
    let name = cut(&line.cluster, width);
    let since = line.failover.since_ms.map_or_else(|| "-".into(), seconds);
    let room = WIDTH - width - SINCE_WIDTH - 6;
    let sentence = format!("{:room$}", cut(&listed(line), room));
    let sentence = style.answer(line.severity(), &sentence);
    format!("  {name:width$}  {sentence}  {since:>SINCE_WIDTH$}\n")
}

fn footer(summary: &Summary, style: Style) -> String {
    let mut out = String::from("\n");
    if let Some(first) = summary.clusters.first() {
        let name = &first.cluster;
        let _ = writeln!(
            out,
            "For the details of one cluster, add: --cluster {name}\n"
        );
    }
    out + &process::below_list(&summary.watcher, style)
}
