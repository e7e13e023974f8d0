//! Raises the limit of open files to what the clusters need. A service starts with a limit of
//! 1,024, which is too low for many clusters.

use rustix::process::{Resource, getrlimit, setrlimit};

use crate::config::{ClusterConfig, Config};

/// Descriptors for the process itself: the status page, the probes and the log.
const OF_PROCESS: u64 = 512;

/// Descriptors for each cluster: its files, its port, and some clients.
const OF_CLUSTER: u64 = 16;

/// Descriptors for each partner: one connection in each direction, and their replacements.
const OF_PARTNER: u64 = 4;

/// How many descriptors these clusters need.
fn needed(clusters: &[ClusterConfig]) -> u64 {
    let partners = clusters.iter().map(|cluster| cluster.partner_addrs.len());
    let of = |count: usize, each: u64| u64::try_from(count).unwrap_or(0).saturating_mul(each);
    OF_PROCESS
        .saturating_add(of(clusters.len(), OF_CLUSTER))
        .saturating_add(of(partners.sum(), OF_PARTNER))
}

/// The soft limit to set, if it must rise, and whether the hard limit is too low.
fn wanted(needed: u64, soft: Option<u64>, hard: Option<u64>) -> (Option<u64>, bool) {
    let allowed = hard.map_or(needed, |hard| needed.min(hard));
    let rise = soft.is_some_and(|soft| soft < allowed);
    (rise.then_some(allowed), allowed < needed)
}

/// Raises the soft limit as far as the clusters need. Logs the remedy if the hard limit is too low.
pub fn raise(config: &Config) {
    let needed = needed(&config.clusters);
    let mut limit = getrlimit(Resource::Nofile);
    let (soft, too_low) = wanted(needed, limit.current, limit.maximum);
    if let Some(soft) = soft {
        limit.current = Some(soft);
        if let Err(error) = setrlimit(Resource::Nofile, limit) {
            log::warn!("cannot raise the limit of open files to {soft}: {error}");
        }
    }
    if too_low {
        log::warn!(
            "the limit of open files is too low for {} clusters; set LimitNOFILE={needed} in the service, or ulimit -Hn {needed} before the start",
            config.clusters.len()
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_soft_limit_rises_as_far_as_is_needed_and_allowed() {
        for (needed, soft, hard, expected) in [
            (600, Some(1024), Some(4096), (None, false)),
            (3000, Some(1024), Some(4096), (Some(3000), false)),
            (3000, Some(1024), None, (Some(3000), false)),
            (9000, Some(1024), Some(4096), (Some(4096), true)),
            (9000, Some(4096), Some(4096), (None, true)),
            (9000, None, None, (None, false)),
        ] {
            assert_eq!(wanted(needed, soft, hard), expected, "{needed}");
        }
    }
}
