//! The findings about a server that pg-witness keeps from leading: S33 (no primary without the mark).

use crate::failover::{Diagnosis, MarkAbsence, Scope, Server};

/// Returns why a running server is refused the free leader key.
///
/// A server is tested only when its Patroni claims the key, which it does not while another is ahead. After
/// one server has proved to lack the mark, the reported position therefore decides for the others.
pub fn absence(scope: &Scope, server: &Server) -> Option<MarkAbsence> {
    let is_any_lacking = || (scope.mark.refusals.iter()).any(|it| it.reason == MarkAbsence::Lacks);
    let by_position =
        || (is_any_lacking() && is_behind(scope, server)).then_some(MarkAbsence::Lacks);
    let absence = scope.mark.absence(&server.name).or_else(by_position);
    absence.filter(|_| scope.primary().is_none())
}

/// Returns `true` if the server's member key has a position before the mark.
pub fn is_behind(scope: &Scope, server: &Server) -> bool {
    let positions = scope.mark.required().zip(server.key.lsn);
    !server.stale && server.is_running() && positions.is_some_and(|(mark, own)| own < mark.lsn)
}

/// Returns the fault of a refused server. The cause follows its name.
pub fn obstacle(scope: &Scope, server: &Server) -> Option<Diagnosis> {
    Some(Diagnosis::without_remedy(match absence(scope, server)? {
        MarkAbsence::Lacks => "lacks acknowledged commits",
        _ => "has not replayed the latest acknowledged commits yet",
    }))
}
