//! Advises on a standby that does not return to its primary.
//!
//! Patroni reports neither a failed rewind nor missing WAL, and many other faults look the same from
//! outside. One rule therefore covers them all, and the standby's own log decides.

use super::{disowned, reverted, write_check};
use crate::config::Commands;
use crate::failover::{Diagnosis, Level, Note, Remedy, Scope, Server, Topic, Verdict};
use crate::util::format::{capital, ms, seconds};

/// The messages of Patroni and PostgreSQL after which only a new copy of the database helps.
const NEEDS_COPY: &str = r#""forked off", "requested timeline", "highest timeline", "valid checkpoint", "already been removed", "system ID is invalid" or "Failed to rewind""#;

/// Returns the fault of a standby whose Patroni reports, but which has not streamed for a `ttl` beside a
/// running primary. The cause follows the server's name.
pub fn obstacle(scope: &Scope, server: &Server) -> Option<Diagnosis> {
    let time = server
        .faults
        .unstreamed_ms?
        .min(scope.primary_since_ms.unwrap_or(u64::MAX));
    if time <= ms(scope.config.ttl())
        || scope.config.paused
        || disowned::is_suspected(scope, server)
        || reverted::may_have_only_copy(scope, server)
    {
        return None;
    }
    let (name, primary) = (&server.name, scope.primary()?);
    let cause = format!("has not streamed for {}", seconds(time));
    let read = capital(&server.read_errors())
        + ". Without an error, wait: crash recovery and pg_rewind can take minutes";
    if reverted::has_failed_after_restart(scope, server) {
        let advice = format!(
            "{read}. {name} may have commits that {primary} has lost in its restart, so see pg-witness help \
             a-reverted-primary before you replace its data"
        );
        return Some(Diagnosis::new(cause, advice));
    }
    // A member that has just started has not seen whether the standby had followed the primary.
    let caution = match reverted::has_restarted(scope) {
        true => &format!(
            " If {primary} was reverted to a snapshot, see pg-witness help a-reverted-primary instead."
        ),
        false => "",
    };
    let check = Commands::network_check_of_the_package();
    let advice = format!(
        "{read}. Correct any error that you can; for a timeout, run {check}.{caution} Otherwise, \
         {NEEDS_COPY} means that {name} needs a new copy of the database. So does a revert of {name} to a snapshot. \
         Only then, run on a server"
    );
    let action = scope.patronictl().reinit(&name.to_string());
    Some(Diagnosis::new(cause, Remedy::running(&advice, action)))
}

/// Returns a note for each such standby that the verdict does not report, such as a third server.
pub fn notes(scope: &Scope, verdict: &Verdict) -> impl Iterator<Item = Note> {
    scope.replicas().filter_map(|server| {
        let why = obstacle(scope, server).filter(|it| it.remedy() != verdict.remedy.as_ref());
        let why = why.filter(|_| write_check::disk_diagnosis(scope, server).is_none())?;
        let note = Note::new(Level::Warning, format!("{} {}.", server.name, why.cause()));
        Some(
            note.about(Topic::CannotRejoin)
                .with_remedy(why.remedy().cloned()),
        )
    })
}
