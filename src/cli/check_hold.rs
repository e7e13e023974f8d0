//! `pg-witness check-hold`: tells the wrappers of `postgres` and `pg_rewind` whether their server is held.
//!
//! A hold is stored before the new primary's leader key, so a linearizable read finds it.

use std::path::Path;
use std::process::ExitCode;

use super::failure::{EXIT_NO, Failure};
use super::output::print;
use super::patroni_dcs::{self, Consistency};
use crate::config::{PatroniDcs, shown};
use crate::failover::Hold;
use crate::reactor;

/// `file` is Patroni's configuration.
pub(super) fn main(file: &Path) -> Result<ExitCode, Failure> {
    let mut errors = Vec::new();
    let Some(dcs) = PatroniDcs::read(file)? else {
        return Ok(ExitCode::SUCCESS);
    };
    let key = Hold::key(&dcs.path, &dcs.server);
    for endpoint in &dcs.endpoints {
        match reactor::block_on(patroni_dcs::read(
            &dcs,
            endpoint,
            &key,
            Consistency::Linearizable,
        )) {
            Ok(None) => return Ok(ExitCode::SUCCESS),
            Ok(Some(_)) => {
                print(&format!(
                    "{} is held, because it may have the only copy of commits; see pg-witness help a-held-server\n",
                    shown(&dcs.server)
                ));
                return Ok(EXIT_NO.into());
            }
            Err(error) => errors.push(format!("{endpoint}: {error}")),
        }
    }
    Err(Failure::Failed(format!(
        "cannot ask the DCS whether this server is held: {}",
        errors.join("; ")
    )))
}
