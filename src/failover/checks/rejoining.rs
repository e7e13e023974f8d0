//! Advises on a standby that does not return to its primary.
//!
//! Patroni reports neither a failed rewind nor missing WAL, and many other faults look the same from
//! outside. One rule therefore covers them all, and the standby's own log decides.

use super::{disowned, held, reverted, write_check};
use crate::config::Commands;
use crate::failover::{Diagnosis, Level, Note, Remedy, Scope, Server, Symptom, Topic, Verdict};
use crate::util::format::{capital, ms, seconds};

/// Returns the fault of a standby whose Patroni reports, but which has not streamed for a `ttl` beside a
/// running primary. The cause follows the server's name.
pub fn obstacle(scope: &Scope, server: &Server) -> Option<Diagnosis> {
    let time = server
        .faults
        .unstreamed_ms?
        .min(scope.primary_since_ms.unwrap_or(u64::MAX));
    if time <= ms(scope.config.ttl()) || scope.config.paused {
        return None;
    }
    let first = format!(
        "{}. Wait while a rewind, a copy or recovery is in progress there. Correct the error if you \
         can; for a timeout, run {}",
        capital(&server.read_errors()),
        Commands::network_check_of_the_package()
    );
    let copy = new_copy(
        scope,
        server,
        "Otherwise it needs a new copy of the database",
    )?;
    let cause = format!("has not streamed for {}", seconds(time));
    Some(Diagnosis::new(cause, copy.after(&first)))
}

/// Returns the only remedy that discards a standby's data, which begins with `advice`. Where that could
/// destroy something, the remedy says so, and has no command. There is none if another check explains why.
pub fn new_copy(scope: &Scope, server: &Server, advice: &str) -> Option<Remedy> {
    let has_only_copy = held::is_held(scope, server) || reverted::may_have_only_copy(scope, server);
    if disowned::is_suspected(scope, server) || has_only_copy {
        return None;
    }
    let (name, primary) = (&server.name, scope.primary_member()?);
    let source = &primary.name;
    let hazard = if scope.has_checksum_failures(source) {
        format!(
            "{name} may have the only good copy of the pages that are damaged on {source}: first see \
             pg-witness help checksum-failures"
        )
    } else if reverted::has_failed_after_restart(scope, server) {
        format!(
            "{name} may have commits that {source} has lost in its restart: first see pg-witness help \
             a-reverted-primary"
        )
    } else if !scope.audit_findings(Topic::RoleExpired).is_empty() {
        "a copy can fail while a role of the cluster cannot log in: first repair that role".into()
    } else if primary.has(Symptom::HasTablespace) && !server.is_running() {
        "not if it lacks a tablespace, whose volume you must mount instead: first see pg-witness help \
         a-missing-tablespace"
            .into()
    } else {
        // A member that has just started has not seen whether the standby had followed the primary.
        let caution = match reverted::has_restarted(scope) {
            true => &format!(
                " If {source} was reverted to a snapshot, see pg-witness help a-reverted-primary instead."
            ),
            false => "",
        };
        let action = scope.patronictl().reinit(&name.shown());
        return Some(Remedy::running(
            &format!("{advice}.{caution} For that, run on a server"),
            action,
        ));
    };
    Some(format!("{advice}, but {hazard}").into())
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
