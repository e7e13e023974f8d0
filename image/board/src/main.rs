//! The one program of a card: PID 1 where the kernel starts it, and the witness otherwise.

use std::process::ExitCode;

fn main() -> ExitCode {
    let mut args = std::env::args_os();
    let argv0 = args.next().unwrap_or_default();
    if pg_witness_board::is_called(&argv0) {
        // The kernel hands over words of its command line that are not for us.
        pg_witness_board::main();
    }
    pg_witness::cli::start(args, &argv0)
}
