//! Replaces the rewind slot of version 0.10.0 by `wal_keep_size`, which also protects a logical slot and a third member.

use super::{Outcome, Report, sizing};
use crate::config::PatroniAccess;
use crate::host::{patronictl, psql};
use crate::patroni::settings::REWIND_SLOT;

const WAL_KEEP_SIZE: &str = "postgresql.parameters.wal_keep_size";

/// The primary's files can set both sizes too.
const QUERY: &str = "SELECT setting FROM pg_settings WHERE name IN ('max_wal_size', 'wal_keep_size') \
                     AND NOT pg_is_in_recovery() ORDER BY name";

pub(super) fn replace(patroni: &PatroniAccess, report: &mut Report) -> Result<(), String> {
    let (slot, dynamic) = (format!("slots.{REWIND_SLOT}"), patronictl::dynamic()?);
    if !dynamic.has(&slot) {
        return Ok(());
    }
    let output = psql::query(patroni, QUERY)?;
    let sizes = Vec::from_iter(output.split('\0').filter_map(|it| it.parse::<i64>().ok()));
    let &[max_wal, present] = sizes.as_slice() else {
        return Ok(());
    };
    let chosen = sizing::size(&dynamic, WAL_KEEP_SIZE);
    let size = match sizing::in_place_of_slot(chosen, present, max_wal, sizing::disk(patroni)?) {
        Ok(size) => size,
        Err(why) => {
            let text =
                format!("the rewind slot, because {why}. See pg-witness help the-rewind-slot.");
            report.push(Outcome::Kept(text));
            return Ok(());
        }
    };
    patronictl::edit(|dynamic| {
        if !dynamic.has(WAL_KEEP_SIZE) {
            dynamic.set(WAL_KEEP_SIZE, format!("{size}MB"))?;
        }
        Ok(dynamic.remove(&slot)?)
    })?;
    report.push(Outcome::Changed(format!(
        "a wal_keep_size of {size} MB replaces the rewind slot."
    )));
    Ok(())
}
