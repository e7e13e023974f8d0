//! `pg-witness prepare`: applies the steps of `host::settings`, and prints their reports.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use super::failure::Failure;
use super::output::print;
use crate::config::PatroniAccess;
use crate::host::settings::{self, Outcome, Report, Step};

#[derive(Debug, clap::Args)]
pub(super) struct PrepareArgs {
    /// Patroni's configuration.
    file: PathBuf,
    #[arg(value_name = "STEP", hide_possible_values = true)]
    steps: Vec<Step>,
}

pub(super) fn main(PrepareArgs { file, steps }: &PrepareArgs) -> Result<(), Failure> {
    let steps = if steps.is_empty() {
        &Step::DEFAULT[..]
    } else {
        steps
    };
    (steps.iter()).try_for_each(|step| reported(|report| step.apply(file, report)))
}

/// `pg-witness install-commit-guard`.
pub(super) fn install_commit_guard(file: &Path) -> Result<(), Failure> {
    PatroniAccess::read(file)?;
    reported(|report| Step::Guard.apply(file, report))
}

/// `pg-witness wrap-postgres`.
pub(super) fn wrap_postgres(file: &Path) -> Result<(), Failure> {
    let patroni = PatroniAccess::read(file)?;
    reported(|report| settings::install_postgres_wrapper(file, &patroni, report))
}

/// Prints the report of a step, also if the step fails.
fn reported(step: impl FnOnce(&mut Report) -> Result<(), String>) -> Result<(), Failure> {
    let mut report = Report::new();
    let result = step(&mut report);
    for outcome in report {
        match outcome {
            Outcome::Warning(_) => drop(writeln!(io::stderr(), "{outcome}")),
            _ => print(&format!("{outcome}\n")),
        }
    }
    result.map_err(Failure::Failed)
}
