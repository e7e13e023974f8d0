//! Measures the round trip to each peer, and keeps the latencies that the peer reports. Only the status
//! reads them, to estimate the failover time and to tell a slow peer from an unreachable one.

use pysyncobj::address::Address;
use pysyncobj::utility::Latencies;

use crate::member::Member;
use crate::reactor::Instant;
use crate::util::median::RecentMedian;

/// The latencies of one peer.
#[derive(Debug, Default)]
pub struct PeerLatency {
    round_trip: RecentMedian<5>,
    reported: Latencies,
    /// True if the peer's last `status` reply arrived after its time limit.
    pub is_late: bool,
}

impl Member {
    /// Records the `status` reply to a request that was sent at `asked`.
    pub(crate) fn note_latencies(&mut self, peer: &Address, asked: Instant, reported: Latencies) {
        // TCP, the key exchange if there is a password, and the request.
        let round_trips = if self.keys.is_empty() { 2 } else { 3 };
        let took = self.since(asked);
        if let Some(link) = self.links.get_mut(peer) {
            link.latency.round_trip.add(took / round_trips);
            (link.latency.reported, link.latency.is_late) = (reported, false);
        }
    }

    /// Records the end of a `status` request that has missed its time limit.
    pub(crate) fn note_late_result(
        &mut self,
        peer: &Address,
        asked: Instant,
        reported: Option<Latencies>,
    ) {
        let is_late = reported.is_some();
        if let Some(reported) = reported {
            self.note_latencies(peer, asked, reported);
        }
        if let Some(link) = self.links.get_mut(peer) {
            link.latency.is_late = is_late;
        }
    }

    /// Returns the measurements of `member`, which may be this one.
    pub(in crate::member) fn latencies(&self, member: &Address) -> Latencies {
        if *member != self.me {
            let link = self.links.get(member);
            return link
                .map(|it| it.latency.reported.clone())
                .unwrap_or_default();
        }
        let measured = self
            .links
            .iter()
            .filter_map(|(peer, link)| Some((peer.clone(), link.latency.round_trip.ms()?)));
        // With the same password, the member of another site replies, but does not list this one.
        let replies = |peer: &Address| {
            let last = self.peers.last_status(peer);
            last.is_some_and(|it| it.lists_us) && !self.peers.is_silent(peer)
        };
        let shared = self.configuration.shared_partners.iter();
        Latencies {
            ambiguous: shared.filter(|it| !replies(it)).cloned().collect(),
            sync_ms: self.local.borrow().disk.median_write_ms(),
            round_trips_ms: measured.collect(),
        }
    }
}
