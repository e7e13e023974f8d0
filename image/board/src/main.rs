//! The appliance's only binary. It runs as PID 1 if the kernel starts it, and as the
//! witness otherwise.

use std::process::ExitCode;

fn main() -> ExitCode {
    let mut args = std::env::args_os();
    let argv0 = args.next().unwrap_or_default();
    if pg_witness_board::is_called(&argv0) {
        // The arguments are ignored: the kernel passes unrelated words of its command
        // line.
        pg_witness_board::main();
    }
    pg_witness::cli::start(args, &argv0)
}
