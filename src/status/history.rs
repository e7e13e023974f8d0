//! The changes of primary of each cluster as text, newest last.

use crate::failover::{Failover, FailoverCause};
use crate::util::logging::utc;

const DURATIONS: &str = "A duration runs from the release or last renewal of the leader key until \
    the new primary reports its promotion. It excludes the shutdown before a release.\n";

/// The changes that one Raft group has seen, oldest first.
#[derive(Debug, Clone, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct ClusterHistory {
    /// The cluster's name.
    pub cluster: String,
    /// Its changes of primary.
    pub failovers: Vec<Failover>,
}

/// The text of a cluster, with its name where there are `several`.
pub fn text(history: &ClusterHistory, several: bool) -> String {
    let mut text = match several {
        true => format!("Cluster {}\n", history.cluster),
        false => String::new(),
    };
    if history.failovers.is_empty() {
        text.push_str("No primary has been seen yet.\n");
    }
    if history.failovers.iter().any(|it| it.without_ms.is_some()) {
        text.push_str(DURATIONS);
    }
    for failover in &history.failovers {
        // 2026-12-18T14:03:12.345Z
        let time = utc(failover.at);
        let (day, time) = time.split_once('T').unwrap_or_default();
        let second = time.split('.').next().unwrap_or_default();
        let how = match (&failover.from, failover.cause) {
            (None, _) => "first seen",
            (_, FailoverCause::Expired) => "leader key expired",
            (_, FailoverCause::Released) => "leader key released",
            (_, FailoverCause::EarlyUnreachable | FailoverCause::EarlyStopped) => {
                "leader key released early"
            }
            (
                _,
                FailoverCause::StalledDisk
                | FailoverCause::StalledPostmaster
                | FailoverCause::StalledSilent,
            ) => "leader key handed over",
            (_, FailoverCause::Unknown) => "not observed by this host",
        };
        text.push_str(&format!("{day} {second} UTC  {failover} ({how})\n"));
        if let Some(sentence) = failover.explanation() {
            text.push_str(&format!("    {sentence}\n"));
        }
        if failover.from.is_some() {
            text.push_str(&format!("    data lost: {}\n", failover.loss.text));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;
    use crate::failover::Loss;

    #[test]
    fn the_history_has_dates_durations_and_causes() {
        let failover = |from: Option<&str>, without_ms: Option<u64>, cause| Failover {
            number: 1,
            scope: "orders".into(),
            path: "/service/orders".into(),
            from: from.map(Into::into),
            to: "pg2".into(),
            timeline: Some(2),
            at: UNIX_EPOCH + Duration::from_secs(1_790_000_000),
            without_ms,
            cause,
            is_of_maintenance: false,
            trigger: None,
            loss: Loss::new(false, without_ms.map(|_| 0x302_0000), Some(0x300_0000)),
        };
        let mut history = ClusterHistory {
            cluster: "main".into(),
            failovers: vec![
                failover(None, None, FailoverCause::Unknown),
                failover(Some("pg1"), Some(18_000), FailoverCause::Expired),
                failover(Some("pg1"), None, FailoverCause::Unknown),
            ],
        };
        let expected = "\
2026-09-21 14:13:20 UTC  PRIMARY of orders: pg2, timeline 2 (first seen)
2026-09-21 14:13:20 UTC  PRIMARY of orders: pg1 -> pg2, timeline 2, 18 s without a primary (leader key expired)
    pg1 failed or was cut off, and its leader key expired.
    data lost: at least 131 kB of WAL (last reported 0/3020000, promoted at 0/3000000)
2026-09-21 14:13:20 UTC  PRIMARY of orders: pg1 -> pg2, timeline 2 (not observed by this host)
    data lost: unknown (not observed by this host)
";
        assert_eq!(
            text(&history, true),
            format!("Cluster main\n{DURATIONS}{expected}")
        );
        history.failovers.clear();
        assert_eq!(text(&history, false), "No primary has been seen yet.\n");
    }
}
