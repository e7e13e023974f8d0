//! The findings about a server that keeps its data after a forced failover: S34 (the last copy).

use crate::config::ActionKind;
use crate::failover::{Diagnosis, Hold, Level, Note, Remedy, Scope, Server, Topic};
use crate::patroni::Name;
use crate::util::text::shell_operands;

pub fn is_held(scope: &Scope, server: &Server) -> bool {
    scope.holds.iter().any(|(it, _)| *it == server.name)
}

/// Returns the fault of a held server that has returned. The cause follows its name.
pub fn obstacle(scope: &Scope, server: &Server) -> Option<Diagnosis> {
    let (name, hold) = scope.holds.iter().find(|(it, _)| *it == server.name)?;
    (!server.gone).then(|| diagnosis(scope, name, hold))
}

/// Returns an alarm for each held server, also while that is down.
pub fn notes(scope: &Scope) -> impl Iterator<Item = Note> {
    scope.holds.iter().map(|(name, hold)| {
        let why = diagnosis(scope, name, hold);
        let note = Note::new(Level::Alarm, format!("{name} {}.", why.cause()));
        let note = note.about(Topic::ServerHeld).concerning(name);
        note.with_remedy(why.remedy().cloned())
    })
}

fn diagnosis(scope: &Scope, name: &Name, hold: &Hold) -> Diagnosis {
    let cause = format!(
        "is held, because it may have the only copy of commits that {} lacked in its forced failover",
        Name::from(&*hold.promoted)
    );
    // Patroni sees no need for a rewind if crash recovery has advanced the position of a reverted primary, or if
    // the promotion has used the number of the held server's timeline again.
    let is_reused = scope.timeline().is_some_and(|it| it <= hold.timeline);
    let is_present = scope.members.iter().any(|it| it.name == *name && !it.gone);
    let action = if (hold.is_reverted_primary || is_reused) && is_present {
        scope.patronictl().reinit(&name.shown())
    } else {
        let kind = ActionKind([
            "dcs delete",
            "A server is held after a forced failover.",
            "Patroni rewinds that server, which deletes the commits that only it has.",
        ]);
        let key = Hold::key(scope.path.raw(), name.raw());
        let command = format!("pg-witness dcs delete {}", shell_operands(&[&key]));
        kind.action(&[&scope.name().shown(), &name.shown()], command)
    };
    let runs = scope.config.catch_up.as_ref();
    let caution = if runs.is_some_and(|it| !it.is_due(name.raw(), false)) {
        ""
    } else {
        " Keep Patroni stopped there, because that server may lack the wrappers that prevent a rewind."
    };
    let advice = format!(
        "To read those commits, follow pg-witness help a-held-server on {name} before you restart it.{caution} \
         To discard them, run on a server"
    );
    Diagnosis::new(cause, Remedy::running(&advice, action))
}
