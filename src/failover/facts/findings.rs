//! The findings that only a server's own member can make, and that it shares with the other hosts.

use std::rc::Rc;

use crate::failover::arming::ArmingState;
use crate::patroni::Name;

/// The state of fast or stall failover, and the clause that explains it unless it is armed.
pub type ArmingFinding = (ArmingState, Rc<str>);

/// One member's findings about one PostgreSQL cluster. The texts are bounded and printable.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// The state of fast failover, if it is enabled and the member runs on a standby's host.
    pub fast_failover: Option<ArmingFinding>,
    /// The state of stall failover, under the same conditions.
    pub stall_failover: Option<ArmingFinding>,
    /// The reason why the member's sync check would give way, as a clause.
    pub sync_check_obstacle: Option<Rc<str>>,
    /// The primary, if the member's login has found that its `synchronous_commit` waits for no standby.
    pub asynchronous_primary: Option<Name>,
}
