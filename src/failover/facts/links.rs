//! The lines between the members of the Raft group, and who could commit if one of them, or a
//! member, were lost. Members are named by their place in [`Raft::members`].

use pysyncobj::ids::majority_of;
use pysyncobj::utility::{PG_WITNESS, SERVES_ETCD3, closes_silent_links, is_of_witness};

use super::{Raft, RaftMember, RaftState, Scope, Seen, Server};

/// What is assumed to have failed.
#[derive(Debug, Clone, Copy, Default)]
pub struct Failed {
    /// These members, a bit for each.
    members: u64,
    /// The line between these.
    line: Option<[usize; 2]>,
}

impl Failed {
    /// The same, and this member too.
    #[must_use]
    pub fn and(self, member: Option<usize>) -> Self {
        let members = self.members | member.map_or(0, bit);
        Self { members, ..self }
    }

    /// The same members, and the line between these.
    #[must_use]
    pub fn and_line(self, line: Option<[usize; 2]>) -> Self {
        Self { line, ..self }
    }

    /// Whether this member is among them.
    pub fn has(self, member: usize) -> bool {
        self.members & bit(member) != 0
    }
}

fn bit(member: usize) -> u64 {
    let shifted = u32::try_from(member)
        .ok()
        .and_then(|by| 1_u64.checked_shl(by));
    shifted.unwrap_or(0)
}

impl RaftMember {
    fn version(&self) -> &str {
        self.version.as_deref().unwrap_or_default()
    }

    /// Whether it is Patroni itself, as it says.
    pub fn is_patroni(&self) -> bool {
        self.version.is_some() && !self.is_pg_witness()
    }

    /// Returns `true` if it has reported that it is pg-witness.
    pub fn is_pg_witness(&self) -> bool {
        self.version().starts_with(PG_WITNESS)
    }

    /// Returns `true` if it is a pg-witness without a server.
    pub fn is_witness(&self) -> bool {
        self.name.is_none() && self.is_pg_witness() && !self.version().ends_with(SERVES_ETCD3)
    }

    /// Whether this member, which we hear, hears one that we do not.
    fn hears(&self, other: &Self) -> Seen {
        let Some(misses) = &self.misses else {
            return Seen::Unknown;
        };
        let would_notice = other.leader || self.leader && closes_silent_links(self.version());
        match (misses.contains(&other.address), would_notice) {
            (true, _) => Seen::No,
            (false, true) => Seen::Yes,
            (false, false) => Seen::Unknown,
        }
    }

    /// Returns the round trip between the two members. Our own measurement is newer than a report.
    pub fn round_trip_ms(&self, other: &Self) -> Option<u16> {
        let measured = |from: &Self, to: &Self| {
            let mut each = from.latencies.round_trips_ms.iter();
            each.find(|it| it.0.as_str() == to.address).map(|it| it.1)
        };
        let (near, far) = if other.this {
            (other, self)
        } else {
            (self, other)
        };
        measured(near, far).or_else(|| measured(far, near))
    }

    /// Returns `true` if its address is on the host of this server.
    pub fn is_on(&self, server: &Server) -> bool {
        let host = self.address.rsplit_once(':').map_or("", |(host, _)| host);
        let host = host.trim_matches(['[', ']']);
        let mut hosts = [&server.key.host, &server.key.api_host]
            .into_iter()
            .flatten();
        hosts.any(|known| known.eq_ignore_ascii_case(host))
    }
}

impl Raft {
    /// Counts what follows from the members: `needed`, `reachable`, `quorum`
    /// and `survives_one_more_loss`.
    pub fn count(&mut self) {
        let ours = usize::from(self.members.iter().any(|member| member.this));
        self.needed = majority_of(self.members.len());
        self.reachable = self.connected_others() + ours;
        let (votes, others) = (self.votes_there(), self.voting_others());
        self.quorum = self.leader.is_some() && votes >= self.needed;
        // The kernel of a node that stands still accepts a connection too.
        let is_unsure = |member: &&RaftMember| member.counts() && member.is_silent;
        let needed = self.needed + self.members.iter().filter(is_unsure).count();
        // Any one: another member, or we ourselves.
        let has_spare = self.quorum && votes > needed && others >= needed;
        let has_spare = has_spare && !(self.leads_for_cut_line && self.cut_lines.is_empty());
        let mut losses = (0..self.members.len()).map(|lost| Failed::default().and(Some(lost)));
        self.survives_one_more_loss = has_spare
            && (self.cut_lines.is_empty() || losses.all(|it| self.commits(it, None) != Seen::No));
    }

    /// Returns the name of the process that is this member, for advice to start it.
    pub fn process_of(&self, member: &RaftMember) -> &'static str {
        let mut members = self.members.iter();
        if member.is_patroni() {
            "Patroni"
        } else if member.is_pg_witness() || members.any(|it| it.version().ends_with(SERVES_ETCD3)) {
            "pg-witness"
        } else {
            "Patroni or pg-witness"
        }
    }

    /// Whether two members hear each other.
    pub fn line(&self, [one, other]: [usize; 2]) -> Seen {
        let (Some(a), Some(b)) = (self.members.get(one), self.members.get(other)) else {
            return Seen::No;
        };
        let is_it = |line: &[String; 2]| line.contains(&a.address) && line.contains(&b.address);
        match (a.connected, b.connected) {
            _ if one == other => Seen::Yes,
            _ if a.this && b.is_silent || b.this && a.is_silent => Seen::Unknown,
            _ if a.this || b.this => (a.connected && b.connected).into(),
            _ if self.cut_lines.iter().any(is_it) => Seen::No,
            // Two followers of PySyncObj send each other nothing.
            (true, true) if self.state == RaftState::Leader && a.is_patroni() && b.is_patroni() => {
                Seen::Unknown
            }
            (true, true) => Seen::Yes,
            (true, false) => a.hears(b),
            (false, true) => b.hears(a),
            (false, false) => Seen::No,
        }
    }

    /// Whether it is known of all members whether they hear each other.
    pub fn are_lines_known(&self) -> bool {
        (0..self.members.len())
            .all(|one| (0..one).all(|other| self.line([one, other]) != Seen::Unknown))
    }

    /// Whether the group could commit after that has `failed`, and what `writer` proposes if one is
    /// named: it takes a leader that hears the writer and a majority.
    pub fn commits(&self, failed: Failed, writer: Option<usize>) -> Seen {
        let line = |a: usize, b: usize| {
            let is_lost = failed.has(a) || failed.has(b);
            match is_lost || failed.line == Some([a, b]) || failed.line == Some([b, a]) {
                true => Seen::No,
                false => self.line([a, b]),
            }
        };
        let voters = || {
            let votes = |it: &RaftMember| if it.this { self.votes } else { !it.no_vote };
            let members = self.members.iter().enumerate();
            members.filter_map(move |(at, member)| votes(member).then_some(at))
        };
        let has_leader = |least: Seen| {
            voters().any(|leader| {
                let heard = voters().filter(|voter| line(leader, *voter) >= least);
                line(leader, writer.unwrap_or(leader)) >= least && heard.count() >= self.needed
            })
        };
        let mut best = [Seen::Yes, Seen::Unknown].into_iter();
        best.find(|least| has_leader(*least)).unwrap_or(Seen::No)
    }

    /// The members that may be on a server's machine. Patroni names no Raft address, so hosts are
    /// compared; where that finds none, it may be any that is on no other server's.
    pub fn members_of(&self, scope: &Scope, server: &Server) -> Vec<usize> {
        let such = |is_meant: &dyn Fn(&RaftMember) -> bool| -> Vec<usize> {
            let is_of_a_server = |member: &RaftMember| match member.this {
                true => self.etcd3.is_some(),
                false => !is_of_witness(member.version()),
            };
            let members = self.members.iter().enumerate();
            let found = members.filter(|(_, member)| is_of_a_server(member) && is_meant(member));
            found.map(|(at, _)| at).collect()
        };
        let on_its_host = such(&|member| member.is_on(server));
        match on_its_host.is_empty() {
            true => such(&|member| !scope.members.iter().any(|other| member.is_on(other))),
            false => on_its_host,
        }
    }
}
