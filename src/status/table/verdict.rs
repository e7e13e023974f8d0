//! The first lines of `status`: the verdict with its remedy, and whether writes are accepted.

use super::layout::{Style, TABLE_WIDTH, WIDTH, paragraph};
use super::notes::remedy;
use crate::failover::{Assessment, FailoverAnswer, Verdict, WritesAnswer};
use crate::status::severity::severity;
use crate::util::format::seconds;

/// The words that mark a Yes for which a check could not be made.
pub const MARK: &str = "partly checked";

/// Returns `true` for a Yes for which a check could not be made.
pub fn marked(verdict: &Verdict) -> bool {
    verdict.answer == FailoverAnswer::Yes && !verdict.unchecked.is_empty()
}

/// Returns the answer whose color a headline has.
fn color(cluster: &Assessment) -> FailoverAnswer {
    severity(
        [(&cluster.failover, &cluster.writes)],
        cluster.alarm().is_some(),
    )
}

/// Where the failover time is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TimePosition {
    OwnLine,
    /// After the sentence about writes, which saves a line.
    AfterWrites,
}

/// Returns the cluster's name and the answer, followed by its condition and the cause. An outage
/// precedes the answer: the runbooks wait for a line that begins with `NAME: Yes`.
fn headline(cluster: &Assessment) -> String {
    let (name, condition) = (&cluster.cluster, &cluster.condition.sentence);
    let (answer, cause) = cluster.failover.answer_and_cause();
    let mut parts = if cluster.writes.level.is_some() {
        vec![condition.as_str(), "Failover:", answer, cause]
    } else {
        vec![answer, condition, cause]
    };
    parts.retain(|it| !it.is_empty());
    format!("{name}: {}", parts.join(" "))
}

/// `is_brief` omits the state of fast and stall failover, unless a failover would work.
pub(super) fn text(
    cluster: &Assessment,
    position: TimePosition,
    is_brief: bool,
    style: Style,
) -> String {
    let (verdict, writes) = (&cluster.failover, &cluster.writes);
    let sentence = headline(cluster);
    let first = paragraph(
        WIDTH,
        "",
        &sentence,
        &aside(verdict.since_ms, marked(verdict)),
    );
    let mut out = style.answer(color(cluster), &first) + "\n";
    if let Some(found) = &verdict.remedy {
        remedy(found, &mut out);
    }
    let sentence = format!("Writes: {}", writes.sentence);
    let second = paragraph(WIDTH, "", &sentence, &aside(outage_ms(cluster), false));
    out += &style.level(writes.level, &second);
    if let Some(sentence) = failover_time(cluster) {
        let time = paragraph(WIDTH, "", &format!("Failover time: {sentence}"), "");
        let fits = second.chars().count() + time.chars().count() < TABLE_WIDTH;
        let is_appended = position == TimePosition::AfterWrites && fits;
        out.push(if is_appended { ' ' } else { '\n' });
        out += &time;
    }
    if is_brief && verdict.answer != FailoverAnswer::Yes {
        return out + "\n";
    }
    let is_alone = cluster.postgresql.len() == 1;
    for assessed in &cluster.postgresql {
        let (fast, stall) = (&assessed.fast_failover, &assessed.stall_failover);
        let of = if is_alone {
            ""
        } else {
            &format!(" of {}", assessed.scope.title())
        };
        let lines = [
            (fast.enabled && !is_alone).then(|| format!("Failover time{of}: {}", fast.sentence)),
            stall
                .enabled
                .then(|| format!("Stall failover{of}: {}", stall.sentence)),
            (assessed.scope.backup_age())
                .map(|age| format!("Last backup{of}: {} ago.", seconds(age.as_secs() * 1000))),
        ];
        for line in lines.into_iter().flatten() {
            out = out + "\n" + &paragraph(WIDTH, "", &line, "");
        }
    }
    out + "\n"
}

/// Returns the sentence about the failover time, if a failover would work.
fn failover_time(cluster: &Assessment) -> Option<&str> {
    let [scope] = cluster.postgresql.as_slice() else {
        return None;
    };
    let would_work = cluster.failover.answer == FailoverAnswer::Yes;
    Some(scope.fast_failover.sentence.as_str()).filter(|it| would_work && !it.is_empty())
}

/// Returns the line of `status --short`.
pub(super) fn short(cluster: &Assessment, style: Style) -> String {
    let (verdict, writes) = (&cluster.failover, &cluster.writes);
    let mark = aside(None, marked(verdict));
    let first = format!("{}{mark}{}", headline(cluster), verdict.excuse());
    let outage = aside(outage_ms(cluster), false);
    let second = format!("Writes: {}{outage}", writes.sentence);
    let alarm = cluster.alarm();
    let alarm = alarm.filter(|_| verdict.answer == FailoverAnswer::Yes);
    let alarm = alarm.map(|it| style.level(Some(it.level), &format!(" Alarm: {}", it.text)));
    format!(
        "{} {}{}\n",
        style.answer(color(cluster), &first),
        style.level(writes.level, &second),
        alarm.unwrap_or_default()
    )
}

/// Returns the time for which writes have not been known to be accepted.
fn outage_ms(cluster: &Assessment) -> Option<u64> {
    let writes = &cluster.writes;
    writes
        .since_ms
        .filter(|_| writes.answer != WritesAnswer::Yes)
}

/// Returns the parenthesis that follows an answer, with a leading space, or nothing.
fn aside(since_ms: Option<u64>, is_marked: bool) -> String {
    match (since_ms.map(seconds), is_marked) {
        (Some(since), true) => format!(" ({MARK}; for {since})"),
        (Some(since), false) => format!(" (for {since})"),
        (None, true) => format!(" ({MARK})"),
        (None, false) => String::new(),
    }
}
