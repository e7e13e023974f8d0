//! The limits that apply only to PID 1 (S10). [`pg_witness::util::limits`] has those that it shares
//! with the witness.

/// ARP packets that a board reads at a time: about what the kernel's queue holds.
pub const ARP_BATCH_MAX: usize = 256;

/// Lines that may wait for a slow console, and the longest of them, in bytes.
pub const CONSOLE_LINES_MAX: usize = 256;

/// See [`CONSOLE_LINES_MAX`].
pub const CONSOLE_LINE_BYTES_MAX: usize = 1024;

/// The latest lines of the console that are kept for the report on the card.
pub const REPORT_LINES_MAX: usize = 100;

/// The size of that report; `image/kit/card.py` creates the file with it.
pub const REPORT_BYTES: usize = 16 << 10;
