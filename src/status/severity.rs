//! The severity of the status, from which Nagios takes its state, and the page and the terminal their colors.
//! Each is named after the answer that has it: Yes for OK, "not now" for WARNING, and No for CRITICAL.

use crate::failover::{FailoverAnswer, Level, Verdict, Writes, WritesReason};

/// Returns the severity of one cluster or of several. An outage is a warning until the deadline for a
/// failover, and so is a verdict that maintenance excuses, or a Yes with an alarm. The script of the status
/// page has the same rule.
pub fn severity<'a>(
    clusters: impl IntoIterator<Item = (&'a Verdict, &'a Writes)>,
    has_alarm: bool,
) -> FailoverAnswer {
    use FailoverAnswer::{No, UnderWay, Yes};
    let (mut worst, mut outage, mut needs_attention) = (None, None, has_alarm);
    for (verdict, writes) in clusters {
        worst = worst.max(Some(if verdict.is_excused {
            Yes
        } else {
            verdict.answer
        }));
        outage = outage.max(writes.level);
        needs_attention |= verdict.is_excused || writes.reason == WritesReason::PrimaryFull;
    }
    match (worst.unwrap_or(No), outage) {
        (No, _) | (_, Some(Level::Alarm)) => No,
        (_, Some(_)) => UnderWay,
        (Yes, None) if needs_attention => UnderWay,
        (answer, None) => answer,
    }
}
