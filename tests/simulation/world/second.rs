//! A second cluster in the witness process. Its two PySyncObj nodes have no faults, but its witness
//! shares the disk, the disk thread and the executor of the first cluster, with all their faults.
//! All rules apply to it separately, and it must keep committing whatever happens to the witness.

use std::rc::Rc;
use std::time::Duration;

use pg_witness::reactor::simulated::nodes::Processes;

use super::client_host;
use crate::cast::Cast;
use crate::client::{self, Reader};
use crate::node::View;
use crate::oracle::{self, Oracle, Violation};

/// The time within which the two nodes must commit again after losing the witness as leader.
pub(super) const COMMITS_WITHIN: Duration = Duration::from_secs(15);

pub(super) struct Second {
    cast: Cast,
    oracle: Oracle,
}

impl Second {
    /// Starts the data nodes and a client. The first cluster starts the witness process.
    pub(super) fn begin(cast: Cast, nodes: &mut Processes) -> Self {
        let (history, registry) = (cast.history.clone(), cast.registry.clone());
        let reader = Rc::new(Reader::new(history, registry, cast.incidents.clone()));
        let client = client::run(reader, cast.addresses());
        nodes.spawn(client_host(), client).detach();
        for member in &cast.members {
            if !cast.registry.is_witness(member.host()) {
                member.start(nodes);
            }
        }
        Self {
            cast,
            oracle: Oracle::default(),
        }
    }

    /// Checks the members and the new log lines.
    pub(super) fn look(&mut self, news: &[String]) -> Result<(), Violation> {
        let looked = self.look_at_all(news);
        self.judge(looked)
    }

    fn look_at_all(&mut self, news: &[String]) -> Result<(), Violation> {
        let cast = &self.cast;
        if let Some(violation) = cast.incidents.violation() {
            return Err(violation);
        }
        self.oracle.read(news, &cast.members, &cast.incidents)?;
        for member in &cast.members {
            if let Some(view) = member.view() {
                let (member, registry) = (member.as_ref(), &cast.registry);
                self.oracle
                    .watch_member(member, &view, registry, &cast.incidents)?;
            }
        }
        self.oracle
            .watch(&self.views(), &cast.history, &cast.incidents)
    }

    /// Attaches this cluster's PySyncObj incidents to a violation that they may excuse.
    fn judge(&self, looked: Result<(), Violation>) -> Result<(), Violation> {
        looked.map_err(|violation| {
            let excuse = self.cast.incidents.told();
            Violation {
                what: format!("second cluster: {}", violation.what),
                may_be_loss: violation.may_be_loss && excuse.is_some(),
                excuse,
            }
        })
    }

    fn views(&self) -> Vec<View> {
        let members = self.cast.members.iter();
        members.filter_map(|member| member.view()).collect()
    }

    /// Writes that were acknowledged.
    pub(super) fn acknowledged(&self) -> u64 {
        self.cast.history.acknowledged.get()
    }

    /// Returns `true` if the witness may lose its state, because both nodes have the whole log.
    pub(super) fn does_without_witness(&self) -> bool {
        let members = self.cast.members.iter();
        let nodes = members.filter(|member| !self.cast.registry.is_witness(member.host()));
        let views: Vec<View> = nodes.filter_map(|member| member.view()).collect();
        let leads = views.iter().any(|view| view.leads.is_some());
        leads && views.len() == 2 && views[0].end == views[1].end && oracle::are_level(&views)
    }

    /// Whether all vote.
    pub(super) fn all_vote(&self) -> bool {
        let views = self.views();
        views.len() == self.cast.members.len() && views.iter().all(|view| view.votes)
    }

    pub(super) fn are_level(&self) -> bool {
        oracle::are_level(&self.views())
    }

    /// Records that the witness may have lost its state.
    pub(super) fn forgets(&self) {
        for member in &self.cast.members {
            if self.cast.registry.is_witness(member.host()) {
                self.cast.registry.forgets(member.host());
            }
        }
    }

    /// Enables or disables the writers inside the data nodes.
    pub(super) fn set_writing(&self, writing: bool) {
        self.cast.history.writing.set(writing);
    }

    /// Checks the cluster after it has been idle for a while.
    pub(super) fn settled(&mut self) -> Result<(), Violation> {
        let settled = oracle::settled(&self.views(), &self.cast.history);
        self.judge(settled)?;
        self.cast.incidents.end();
        self.cast.registry.end();
        self.oracle.end(&self.cast.members);
        Ok(())
    }
}
