//! Entry point: passes the command line to the library.
//!
//! The static binary uses musl's allocator. dlmalloc 0.2.14 and rlsf 0.2.3 needed less CPU time
//! under load but more resident memory, which matters more for a mostly idle witness on a small host.

use std::process::ExitCode;

use pg_witness::cli;

fn main() -> ExitCode {
    let mut args = std::env::args_os();
    let argv0 = args.next().unwrap_or_default();
    cli::start(args, &argv0)
}
