//! Selects the one problem that an operator must solve first so that this member votes.

use pysyncobj::address::Address;

use crate::failover::{Concern, Reason};
use crate::member::Member;

impl Member {
    /// Returns the cause and the remedy as sentences, unless this member votes and has a leader.
    pub(crate) fn main_obstacle(&self) -> Option<String> {
        let describe = |reason| {
            format!(
                "This witness {}. {}",
                self.describe_reason(reason),
                self.remedy(reason)
            )
        };
        if self.known_leader().is_some() {
            return self.reason().map(describe);
        }
        // A member that cannot connect has these reasons only as a consequence. An obstacle to joining
        // shows that the Raft leader has responded, although it accepts no connection from this address.
        let is_cause = |it: &Reason| match it {
            Reason::Recovering => false,
            Reason::NoMember => self.joining.blocker().is_some(),
            _ => true,
        };
        let own = self.reason().filter(is_cause).map(describe);
        own.or_else(|| self.failed_connection())
            .or_else(|| self.silent_partners())
            .or_else(|| self.reason().map(describe))
            .or_else(|| {
                Some("The Raft group has no leader. Check the status on the servers".into())
            })
    }

    fn failed_connection(&self) -> Option<String> {
        let notes = self.concerns_among(&Concern::prevents_connection);
        let note = notes.first()?;
        let end = if note.text.ends_with(['.', '?']) {
            ""
        } else {
            "."
        };
        Some(format!("{}{end} {}", note.text, note.remedy.as_ref()?))
    }

    fn silent_partners(&self) -> Option<String> {
        let others = self.others();
        let are_silent = self.reachability(&others).reachable().next().is_none();
        are_silent.then(|| {
            format!(
                "No server of the cluster {} responds at {}. If those are not your servers, this is the configuration of another cluster; replace it. Otherwise start the servers, and check the network and the firewalls between here and those ports",
                self.name,
                Vec::from_iter(others.iter().map(Address::as_str)).join(" or ")
            )
        })
    }
}
