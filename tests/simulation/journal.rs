//! The log of a world: every line that its members write, with the simulated time.
//! Equal seeds give equal bytes, which their digest shows.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::OnceLock;

use pg_witness::reactor::simulated;
use sha2::{Digest as _, Sha256};

/// Lines that are kept to be shown with a failure.
const KEPT: usize = 400;

#[derive(Default)]
struct Journal {
    digest: Sha256,
    kept: VecDeque<String>,
    /// Lines that have not been checked yet.
    news: Vec<String>,
    shown: bool,
}

thread_local! {
    static JOURNAL: RefCell<Journal> = RefCell::default();

    /// The first panic of this thread's world.
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

struct Writer;

impl log::Log for Writer {
    fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
        metadata.target().starts_with("pg_witness")
    }

    fn log(&self, record: &log::Record<'_>) {
        if self.enabled(record.metadata()) {
            write(&format!("{} {}", record.level(), record.args()));
        }
    }

    fn flush(&self) {}
}

/// Starts the log of this thread's run. If `shown`, lines are printed immediately.
pub fn begin(shown: bool) {
    static LOGGER: OnceLock<()> = OnceLock::new();
    LOGGER.get_or_init(|| {
        log::set_boxed_logger(Box::new(Writer)).unwrap();
        log::set_max_level(log::LevelFilter::Info);
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            PANIC.with_borrow_mut(|first| {
                first.get_or_insert_with(|| panic.to_string());
            });
            before(panic);
        }));
    });
    PANIC.take();
    JOURNAL.set(Journal {
        shown,
        ..Journal::default()
    });
}

/// Logs a line from the simulator itself.
pub fn write(text: &str) {
    let passed = simulated::passed();
    let line = format!(
        "{:>10}.{:06} {text}",
        passed.as_secs(),
        passed.subsec_micros()
    );
    JOURNAL.with_borrow_mut(|journal| {
        if journal.shown {
            println!("{line}");
        }
        journal.digest.update(line.as_bytes());
        journal.digest.update(b"\n");
        if journal.kept.len() >= KEPT {
            journal.kept.pop_front();
        }
        journal.kept.push_back(line);
        journal.news.push(text.to_owned());
    });
}

/// The first panic in a task of this thread's world, once. The task's executor catches it,
/// while the product, which aborts on panic, would have ended.
pub fn take_panic() -> Option<String> {
    PANIC.take()
}

/// Returns the lines since the previous call, without timestamps.
pub fn news() -> Vec<String> {
    JOURNAL.with_borrow_mut(|journal| std::mem::take(&mut journal.news))
}

/// The digest of all that was written, in hexadecimal.
pub fn digest() -> String {
    let digest = JOURNAL.with_borrow(|journal| journal.digest.clone().finalize());
    digest
        .iter()
        .take(16)
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

/// The last lines.
pub fn end() -> String {
    JOURNAL.with_borrow(|journal| {
        let lines: Vec<&str> = journal.kept.iter().map(String::as_str).collect();
        lines.join("\n")
    })
}
