//! Decides whether a stop of Patroni is preceded by checkpoints, and by how many. Pure.

use std::time::Duration;

use crate::util::json::Object;

/// The limit for all checkpoints together. The unit's `TimeoutStopSec` must exceed it.
pub(in crate::cli) const TIME_MAX: Duration = Duration::from_secs(60);

/// A checkpoint of this duration leaves too little for another one to shorten the outage.
const SHORT: Duration = Duration::from_secs(1);

/// Returns why no checkpoint must delay the stop, given Patroni's response to `GET /primary`.
pub(super) fn objection(code: u16, body: &str) -> Option<&'static str> {
    let is_paused = Object::parse(body).map(|it| it.get(&["pause"]).unwrap_or(false));
    match (code, is_paused) {
        (_, None) => Some("the response is not from Patroni"),
        (_, Some(true)) => Some("the cluster is paused, so PostgreSQL keeps running"),
        (200, Some(false)) => None,
        (_, Some(false)) => Some("this server is not the primary with the leader key"),
    }
}

/// Returns `true` if another checkpoint should follow those with these durations. Sessions dirty
/// new buffers during each one, so repeating it helps only while the durations shrink.
pub(super) fn is_another_useful(durations: &[Duration]) -> bool {
    match *durations {
        [] => true,
        [only] => only > SHORT,
        [.., previous, last] => last > SHORT && last <= previous / 2,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_primary_with_the_key_outside_a_pause_gets_a_checkpoint() {
        for (code, body, expected) in [
            (200, r#"{"role": "primary"}"#, None),
            (200, r#"{"role": "primary", "pause": true}"#, Some("paused")),
            (503, r#"{"role": "primary"}"#, Some("not the primary")),
            (503, r#"{"role": "replica"}"#, Some("not the primary")),
            (200, "<html>", Some("not from Patroni")),
        ] {
            match (objection(code, body), expected) {
                (Some(found), Some(part)) => assert!(found.contains(part), "{found}"),
                (found, _) => assert_eq!(found, expected, "{code} {body}"),
            }
        }
    }

    #[test]
    fn checkpoints_repeat_only_while_they_are_long_and_shrink() {
        for (durations_ms, expected) in [
            (&[][..], true),
            (&[300], false),
            (&[20_000], true),
            (&[20_000, 400], false),
            (&[20_000, 6_000], true),
            (&[20_000, 15_000], false),
            (&[20_000, 6_000, 5_000], false),
        ] {
            let durations = Vec::from_iter(durations_ms.iter().copied().map(Duration::from_millis));
            assert_eq!(is_another_useful(&durations), expected, "{durations_ms:?}");
        }
    }
}
