//! Collects the facts about one cluster from the member's state and the probe results, and passes
//! them to `failover`.

use std::time::{Duration, UNIX_EPOCH};

use pysyncobj::address::Address;
use pysyncobj::utility::NodeState;

use super::{release_records, shared_findings, sync_results};
use crate::failover::arming::{KeyVersions, ReleasePlan};
use crate::failover::{
    Assessment, Concern, ConfigurationFindings, Counters, Disk, DiskFault, Facts, Hold, Level,
    LogState, MarkRecord, Note, Outlook, Probe, Raft, RaftMember, RaftState, Reason, Scope,
    VoteState, evaluate,
};
use crate::kv::Record;
use crate::member::Member;
use crate::member::membership::placement::Advice;
use crate::patroni::settings::{FastFailoverSetting, StallTimeout};
use crate::patroni::{self, Name, StoreRow};
use crate::probe::MemberReport;
use crate::reactor;
use crate::util::bugs::{Bug, planted};
use crate::util::format::{capital, ms, shown, us};

impl Member {
    /// Assesses the cluster, which also updates the history of observations and the plan of fast
    /// failover. A result in `reports` that is older than `fresh` is stale.
    pub(crate) fn assess(
        &mut self,
        reports: &[MemberReport],
        fresh: Duration,
        requires_sync_check: bool,
    ) -> Assessment {
        self.finish_replacement();
        let facts = Facts {
            cluster: self.name.to_string(),
            raft: self.raft(),
            clock_s: super::store_certificates::clock_s(),
            stores: self.store_certificates(),
            postgresql: self.postgresql(reports, fresh),
            notes: self.advice().into_iter().chain(self.concerns()).collect(),
            member_zones: self.config.placement.member_zones.clone(),
            requires_sync_check,
            lacks_address: self.lacks_address,
            memory_mb: self.memory_mb,
            maintenance: self.maintenance(),
            store_port_taken: self.store_port_remedy(),
        };
        let assessment = evaluate(facts, &mut self.servers.history, self.now);
        self.servers.logged.log_changes(&assessment);
        let mut scopes = assessment.postgresql.iter();
        self.servers.has_stall_failover = scopes.any(|it| it.stall_failover.enabled);
        self.postpone_transfer_if_unhealthy(&assessment);
        assessment
    }

    /// Records whether `self_addr` is known to be no address of this host.
    pub(crate) fn set_lacks_address(&mut self, lacks_address: bool) {
        self.lacks_address = lacks_address;
    }

    /// Records the size of this host's memory.
    pub(crate) fn set_memory_mb(&mut self, memory_mb: Option<u64>) {
        self.memory_mb = memory_mb;
    }

    /// Replaces the problems of the configuration that the status reports.
    pub(crate) fn set_configuration_findings(&mut self, findings: ConfigurationFindings) {
        self.configuration = findings;
    }

    /// Returns the parameters of fast failover if its preconditions were met at the last assessment,
    /// and Patroni's `leader`, `sync` and `config` keys have not changed since.
    pub(crate) fn armed_plan(&self) -> Option<&ReleasePlan> {
        let plan = self.servers.history.arming.plan(self.now)?;
        let versions = KeyVersions::read(&self.local.borrow().store, &plan.path);
        (versions == Some(plan.versions)).then_some(plan)
    }

    /// Returns a one-word summary of this member's ability to vote.
    pub(crate) fn vote_state(&self) -> VoteState {
        let reason = self.reason();
        let outlook = Outlook {
            hears_leader: self.known_leader().is_some(),
            passes_soon: reason.is_some_and(|reason| self.passes_soon(reason)),
            is_hindered: !self.connectivity_concerns().is_empty(),
        };
        VoteState::new(reason, outlook)
    }

    /// Returns the reason why this member is not ready, or `None` if it is. A ready member is a
    /// voter that is connected to a leader and a quorum.
    pub(crate) fn unready(&self) -> Option<String> {
        let raft = self.raft();
        // With `vote: auto`, a witness leaves the group while its vote is not needed. That does not
        // make it unready.
        if !raft.has_withdrawn()
            && let (Some(reason), Some(why), Some(remedy)) =
                (raft.reason_code(), &raft.why, &raft.remedy)
        {
            return Some(format!("no vote ({reason}): {why}. {remedy}"));
        }
        if self.known_leader().is_none() {
            return Some(match &raft.leader {
                Some(leader) if self.leader_paused_for_disk().is_some() => {
                    format!("replication from {leader} is waiting for the disk")
                }
                Some(leader) => format!("others follow {leader}, which is unreachable from here"),
                None => {
                    let concerns = self.concerns().into_iter();
                    let worse = concerns.filter(|note| note.level > Level::Advice);
                    let told = worse.map(|note| format!(" {}", note.text));
                    format!("no leader is heard.{}", told.collect::<String>())
                }
            });
        }
        (!raft.quorum).then(|| {
            format!(
                "{} of {} votes are available, and {} are needed",
                raft.votes_there(),
                raft.members.len(),
                raft.needed
            )
        })
    }

    /// Returns the notes about this member's zone, its configuration, and a replacement.
    fn advice(&self) -> Vec<Note> {
        let placement = &self.servers.placement;
        let advice = self.with_remedy_context(None, |context| placement.advice(context));
        let each = advice.into_iter().map(|Advice { text, remedy }| {
            Note::new(Level::Warning, format!("{}.", capital(&text))).with_remedy(remedy)
        });
        let of_configuration = self.configuration.notes.iter().cloned();
        let of_replacement = Vec::from_iter(self.replacement_notes());
        // During a replacement, the remedy for `partner_addrs` could admit the old host.
        let of_partners = self
            .partners_note()
            .map(|note| match of_replacement.is_empty() {
                true => note,
                false => note.with_remedy(None),
            });
        each.chain(of_partners)
            .chain(of_configuration)
            .chain(of_replacement)
            .collect()
    }

    /// Returns `true` if the local key-value store is not keeping up with the group's changes.
    fn is_store_outdated(&self) -> bool {
        self.has_stopped_following(self.reason())
            || self.excessive_apply_lag().is_some()
            || self.followed_leader().is_none() && self.leader_of_others().is_some()
    }

    /// Returns the leader that we follow, even while its connection is paused for a disk write.
    fn followed_leader(&self) -> Option<Address> {
        let unread = || Some(self.leader_paused_for_disk()?.0.clone());
        self.known_leader().or_else(unread)
    }

    /// Returns the leader that our peers follow, as learned during pre-vote. If we run no pre-vote
    /// because we reach too few members or have left the group, uses their recent `status` replies.
    fn leader_of_others(&self) -> Option<Address> {
        let named_by = |peer: &Address| {
            let leader = self.peers.recent_status(peer, self.now)?.leader.clone();
            leader.filter(|leader| *leader != self.me)
        };
        if (self.reaches_too_few() && !planted(Bug::ReportedLeaderIgnored))
            || self.data_nodes_if_withdrawn().is_some()
        {
            self.connected_members().iter().find_map(named_by)
        } else {
            self.unreachable_leader()
        }
    }

    fn raft(&self) -> Raft {
        let leader = self.followed_leader().or_else(|| self.leader_of_others());
        let leads = leader.as_ref() == Some(&self.me);
        let leaders = &self.leaders;
        let reason = self.reason();
        let local = self.local.borrow();
        let log = &local.log;
        let mut raft = Raft {
            self_addr: self.me.to_string(),
            zone: self.servers.placement.zone.as_deref().map(shown),
            state: match (reason, self.node_state()) {
                (Some(Reason::Diverged | Reason::Replaced), _) => RaftState::Diverged,
                (Some(Reason::Orphaned), _) => RaftState::Orphaned,
                _ if !self.has_engine() => RaftState::Stopped,
                (_, NodeState::Leader) => RaftState::Leader,
                (_, NodeState::Candidate) => RaftState::Candidate,
                (_, NodeState::Follower) => RaftState::Follower,
            },
            votes: reason.is_none(),
            why: reason.map(|reason| format!("it {}", self.describe_reason(reason))),
            store_outdated: self.is_store_outdated(),
            store_behind_ms: self.excessive_apply_lag().map(ms),
            recovery: self.remedy_without_quorum(),
            rival: self.rival_group(),
            vote_is_coming: reason.is_some_and(|reason| self.passes_soon(reason)),
            reads_only: self.reads_only,
            cut_lines: self.cut_lines(),
            leads_for_cut_line: leads && self.describe_takeover().is_some(),
            reason,
            remedy: reason.map(|reason| self.remedy(reason)),
            term: self.term().get(),
            leader_heard_ms: if leads {
                Some(0)
            } else {
                leaders.heard_at().map(|at| ms(self.since(at)))
            },
            leader_pause_ms: ms(leaders.pause()),
            leader_since_ms: leader.as_ref().and_then(|leader| {
                let since = leaders.leads_since(leader);
                since.map(|since| ms(self.since(since)))
            }),
            leader: leader.as_ref().map(ToString::to_string),
            commit_index: log.commit().get(),
            applied_index: local.applied.get(),
            last_index: log.last().index.get(),
            members: self.raft_members(leader.as_ref(), reason.is_none()),
            counters: self.counters(),
            disk: self.disk_overview(),
            etcd3: self.config.etcd3.as_ref().map(|_| self.counts.etcd3),
            has_other_store: self
                .other_client_urls()
                .is_some_and(|urls| !urls.is_empty()),
            ..Raft::default()
        };
        raft.count();
        raft
    }

    fn raft_members(&self, leader: Option<&Address>, votes: bool) -> Vec<RaftMember> {
        let (heard, dead) = (self.followed_leader(), self.dead_members());
        let local = self.local.borrow();
        let log = &local.log;
        let (peers, leaders) = (&self.peers, &self.leaders);
        let links = &self.links;
        let members = log.members().iter();
        let members = members.map(|address| {
            let this = *address == self.me;
            let last = peers.last_status(address);
            let connected = this || self.is_reachable(address, heard.as_ref());
            let has_spoken = connected && (last.is_some() || heard.as_ref() == Some(address));
            let is_silent = !has_spoken && self.is_accepted_by(address);
            let disk = if this {
                self.disk_fault()
            } else {
                last.filter(|_| connected).and_then(|it| it.disk)
            };
            RaftMember {
                disk,
                address: address.to_string(),
                name: None,
                this,
                leader: leader == Some(address),
                connected,
                is_silent,
                is_slow: is_silent && links.get(address).is_some_and(|it| it.latency.is_late),
                is_unresolved: links.get(address).is_some_and(|it| it.report.is_unresolved),
                latencies: self.latencies(address),
                misses: peers
                    .recent_status(address, self.now)
                    .map(|it| it.misses.iter().map(ToString::to_string).collect()),
                removal: dead
                    .contains(address)
                    .then(|| {
                        self.note(Concern::DeadMember, address.as_str(), Some(address))
                            .remedy
                    })
                    .flatten(),
                no_vote: if this {
                    !votes
                } else {
                    last.is_some_and(|last| !last.has_vote)
                        || disk.is_some_and(DiskFault::stops_writes)
                },
                version: if this {
                    Some(self.version())
                } else {
                    last.map(|last| last.version.to_string())
                },
                commit_index: if this {
                    Some(log.commit().get())
                } else {
                    last.map(|last| last.commit)
                },
                // The time since the member's last `status` reply, or since its last message as
                // leader if that is more recent.
                told_ms: if this {
                    Some(0)
                } else {
                    last.map(|last| {
                        let heard = leaders.heard_from(address).unwrap_or(last.at);
                        ms(self.since(last.at.max(heard)))
                    })
                },
                reported_ms: last
                    .filter(|_| !this)
                    .map_or(0, |last| ms(self.since(last.at))),
                log: LogState::Unknown,
                links_made: links.get(address).map(|link| link.links_made),
                answer_times: links
                    .get(address)
                    .map(|link| link.answer_times)
                    .unwrap_or_default(),
            }
        });
        members.collect()
    }

    fn counters(&self) -> Counters {
        let local = self.local.borrow();
        Counters {
            poison_entries: local.counters.poison,
            keys_expired: local.counters.expired,
            refused_connections: self.counts.refused_connections,
            unreadable_connections: self.counts.unreadable,
            refused_appends: self.counts.refused_appends,
            rebuilds: self.counts.rebuilds,
            keys: u64::try_from(local.store.len()).unwrap_or(u64::MAX),
            key_bytes: local.store.bytes(),
        }
    }

    fn disk_overview(&self) -> Disk {
        let disk = &self.local.borrow().disk;
        let stats = disk.stats().continuing(&self.counts.disk);
        Disk {
            sectors_today: stats.today_bytes() / 512,
            written_bytes: stats.bytes_written,
            syncs: stats.syncs,
            sync_last_us: us(stats.sync_last),
            sync_max_us: us(stats.sync_max),
            waiting_ms: ms(disk.waiting()),
            slow: self.slow_write().is_some(),
            slow_age: self.disk.slow_age(disk.waiting(), self.now),
            sync_times: stats.sync_times,
        }
    }

    pub(in crate::member) fn postgresql(
        &self,
        reports: &[MemberReport],
        fresh: Duration,
    ) -> Vec<Scope> {
        let (now, wall) = (self.now, reactor::wall_clock());
        let since_epoch = wall.duration_since(UNIX_EPOCH).unwrap_or_default();
        let (outdated, behind) = (self.is_store_outdated(), self.behind());
        // A leader that steps down reloads its store, which resets the ages of the keys.
        let unwritten = self.unwritten_for();
        // A write that a batch has delayed makes its writer's clock seem late.
        let delay_ms = ms(self.batch_delay()).cast_signed();
        let local = self.local.borrow();
        let lives = local.store.lifetimes(now, since_epoch);
        let rows = lives.filter_map(|life| {
            let key = life.key.as_str()?;
            Some(StoreRow {
                key,
                // The verdict and its remedies concern the values that this server's Patroni is shown.
                value: self.seal().value(key, Some(Record(life.stored)))?,
                // Reduce the key's age by the time that our store lags behind the leader's, because
                // an entry that we have not applied yet may refresh the key.
                age: life.age.saturating_sub(behind).max(unwritten),
                remaining: life.remaining,
                clock_ahead_ms: life
                    .clock_ahead_ms
                    .filter(|_| life.is_clock_confirmed && !outdated)
                    .map(|it| it.max(it.saturating_add(delay_ms).min(0))),
            })
        });
        let clusters = patroni::clusters(rows).into_iter();
        let mut found: Vec<Scope> = clusters.map(Scope::from).collect();
        let placement = &self.servers.placement;
        let primaries = &self.servers.primaries;
        let mut observers = self.others();
        observers.retain(|it| !outdated && self.is_reachable(it, self.followed_leader().as_ref()));
        for scope in &mut found {
            primaries.fill(scope, now, wall);
            scope.patroni_file = Some(self.config.commands.patroni_file().into());
            if scope.config.fast_failover != FastFailoverSetting::Off
                || scope.config.stall_timeout != StallTimeout::Off
            {
                scope.key_versions = KeyVersions::read(&local.store, &scope.path);
                scope.early_releases = release_records::count(&local.store);
            }
            let (path, ttl) = (scope.path.raw(), scope.config.ttl());
            scope.sync_check = sync_results::conclusion(&local.store, path);
            scope.mark = MarkRecord::read(&local.store, path);
            scope.holds = Hold::read_all(&local.store, path);
            scope.shared = shared_findings::read(&local.store, path, &observers);
            let too_soon = local.server_expiries.too_soon(path, ttl, now);
            scope.expires_too_soon = too_soon.map(Name::from);
            for member in &mut scope.members {
                let report = reports.iter().find(|told| {
                    member.name == &*told.member
                        && [patroni::scope_of(path), path].contains(&&*told.scope)
                });
                // A zone in our configuration overrides Patroni's `zone` tag.
                if let Some(zone) = placement.zones.get(member.name.raw()) {
                    member.key.zone = Some(Name::from(&**zone));
                }
                member.probe = report.map(|told| Probe::of(&told.report, fresh, now));
                member.write_checks = report
                    .map(|it| self.write_checks(it, &observers))
                    .unwrap_or_default();
            }
        }
        found
    }
}
