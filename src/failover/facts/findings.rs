//! The findings that only a server's own member can make, and that it shares with the other hosts.

use std::rc::Rc;

use crate::failover::Topic;
use crate::failover::arming::ArmingState;
use crate::patroni::Name;
use crate::util::codes::codes;
use crate::util::format::harmless;
use crate::util::limits::AUDIT_TEXT_MAX;

/// The state of fast or stall failover, and the clause that explains it unless it is armed.
pub type ArmingFinding = (ArmingState, Rc<str>);

codes! {
    /// A condition of a server that only a login, or a probe from its own host, can show.
    pub enum Symptom {
        /// WAL replay waits for a reader.
        ReplayWaitsForReader = "replay-waits-for-reader",
        /// PostgreSQL has no free connection slot for an ordinary role.
        ConnectionsExhausted = "connections-exhausted",
        /// The database has a tablespace, whose volume the other servers need too.
        HasTablespace = "has-tablespace",
        /// PostgreSQL runs, and does not listen on its address.
        NotListening = "not-listening",
        /// The REST API of the primary has stopped answering.
        RestApiStopped = "rest-api-stopped",
        /// The REST API of the primary has never answered. NAT can be the cause.
        RestApiUnreached = "rest-api-unreached",
    }
}

/// One member's findings about one PostgreSQL cluster. The texts are bounded and printable.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// The state of fast failover, if it is enabled and the member runs on a standby's host.
    pub fast_failover: Option<ArmingFinding>,
    /// The state of stall failover, under the same conditions.
    pub stall_failover: Option<ArmingFinding>,
    /// The reason why the member's sync check could not confirm a standby, as a clause.
    pub sync_check_obstacle: Option<Rc<str>>,
    /// The primary, if the member's login has found that its `synchronous_commit` waits for no standby.
    pub asynchronous_primary: Option<Name>,
    /// The symptoms of the servers on the member's own host.
    pub symptoms: Vec<(Symptom, Name)>,
    /// The first server on which the member's audit has found that the commit guard cannot act.
    pub unguarded: Option<Name>,
    /// The findings of the member's audit.
    pub audit: Vec<AuditFinding>,
}

/// A problem that the audit has found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditFinding {
    /// The kind of the problem.
    pub topic: Topic,
    /// The server that has the problem, unless it is the whole cluster's.
    pub server: Option<Name>,
    /// The problem, as sentences on one line. For [`Topic::AsynchronousCommits`], it is only the list of
    /// the databases and roles, which the failover history quotes too. For [`Topic::LogicalSlotAtRisk`], it is
    /// only the list of the slots.
    pub text: String,
}

impl AuditFinding {
    /// Returns a finding with the bounded and printable form of an untrusted `text`.
    pub fn new(topic: Topic, text: &str) -> Self {
        let text = harmless(text.chars().take(AUDIT_TEXT_MAX));
        Self {
            topic,
            server: None,
            text,
        }
    }

    /// Sets the server.
    #[must_use]
    pub fn on(mut self, server: Option<Name>) -> Self {
        self.server = server;
        self
    }
}
