//! Information about the host: kernel statistics and, on an appliance, PID 1's notes and recent
//! events. `image/board` writes those to files, because the witness is a separate process that may
//! restart, and `http` shows them.
//!
//! * `age`: the warning about an old OS image;
//! * [`start`]: the cause of the last boot;
//! * [`wear`]: the volume of writes to the SD card.

use std::io::{self, Read as _};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use crate::reactor;
use crate::util::limits::OLDEST_VERSION;
use crate::util::limits::{BOARD_EVENTS_MAX, EVENT_CHARS_MAX, NOTE_CHARS_MAX, NOTES_MAX};
use crate::util::logging::ring::KeptEvent;

mod age;
pub mod start;
pub mod wear;

/// The file with PID 1's current notes, one per line. It exists only on an appliance.
pub const NOTES: &str = "/run/appliance/notes";

/// The file with PID 1's recent events, one per line: `NUMBER MILLISECONDS TIMES LEVEL TEXT`, with
/// the time since the epoch. It exists only on an appliance.
pub const EVENTS: &str = "/run/appliance/events";

/// The prefix of the notification that reports to PID 1 why the witness does not vote.
pub const OBSTACLE: &str = "PG_WITNESS_OBSTACLE=";

/// Longest line of [`EVENTS`] without its text, in bytes: three numbers and a level.
const EVENT_HEAD_BYTES: usize = 80;

/// Returns the kernel version, load, uptime, memory use and SD card wear, one per line.
pub fn system() -> String {
    let uname = rustix::system::uname();
    let line = |path: &str| {
        let text = std::fs::read_to_string(path).unwrap_or_default();
        text.lines().next().unwrap_or_default().to_owned()
    };
    format!(
        "{} {} {}\nload {}\nup {}\n{}\n{}",
        uname.sysname().to_string_lossy(),
        uname.release().to_string_lossy(),
        uname.machine().to_string_lossy(),
        line("/proc/loadavg"),
        line("/proc/uptime"),
        memory(),
        wear::line(),
    )
}

/// Returns the time since boot.
pub fn uptime() -> Duration {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    now.try_into().unwrap_or_default()
}

/// Returns the memory use as text.
pub fn memory() -> String {
    let meminfo = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    match memory_in_use(&meminfo) {
        Some((used, total)) => format!("{used} of {total} MB of memory in use"),
        None => "memory unknown".into(),
    }
}

/// Returns the used and the total memory in megabytes, counting reclaimable caches as unused.
/// `MemAvailable` is unsuitable, because it excludes the kernel's reserve.
fn memory_in_use(meminfo: &str) -> Option<(u64, u64)> {
    let kib = |name: &str| -> Option<u64> {
        let line = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
        line.trim().strip_suffix(" kB")?.parse().ok()
    };
    let caches = kib("Cached:")?.checked_sub(kib("Shmem:")?)?;
    let unused = [
        kib("MemFree:")?,
        kib("Buffers:")?,
        kib("SReclaimable:")?,
        caches,
    ];
    let unused = unused.into_iter().fold(0, u64::saturating_add);
    let total = kib("MemTotal:")?;
    let mb = |kib: u64| kib.saturating_mul(1024) / 1_000_000;
    Some((mb(total.checked_sub(unused)?), mb(total)))
}

/// Returns this process's cgroup, such as `/system.slice/pg-witness.service`, if it is known.
pub fn control_group() -> Option<String> {
    let groups = std::fs::read_to_string("/proc/self/cgroup").ok()?;
    control_group_in(&groups).map(str::to_owned)
}

/// Returns the path in the cgroup v2 hierarchy, whose ID is 0.
fn control_group_in(groups: &str) -> Option<&str> {
    groups.lines().find_map(|line| line.strip_prefix("0::"))
}

/// Returns `true` if this host is an appliance.
pub fn is_board() -> bool {
    Path::new(NOTES).parent().is_some_and(Path::is_dir)
}

/// Returns the instructions for a factory reset. Each value of `factory_reset` erases only once, so
/// the suggested value comes from the boot ID, which changes with each reset and needs no storage.
pub fn factory_reset() -> String {
    let text = read(Path::new("/proc/sys/kernel/random/boot_id"), 6);
    format!(
        "While all servers are up, power off this appliance, add \"factory_reset\": \
         \"boot-{text}\" to \"appliance\" in pg-witness.json on its card, and power it on. This \
         erases its Raft state, updates and WireGuard key"
    )
}

/// Returns PID 1's current notes, and one about an old OS image. Any other host has none.
pub fn notes() -> Vec<String> {
    let mut notes = read_notes(Path::new(NOTES));
    if is_board() {
        notes.extend((!Path::new(super::update::SUPPORTED).exists()).then(|| {
            format!(
                "This appliance's OS image is older than {OLDEST_VERSION}, so its updates and TLS may fail. Install a \
                 current OS image, or write a new card: see pg-witness help appliance-updates."
            )
        }));
        let kernel = rustix::system::uname();
        notes.extend(age::note(
            &kernel.version().to_string_lossy(),
            &notes,
            reactor::wall_clock(),
        ));
    }
    notes
}

/// Returns PID 1's recent events, oldest first. Any other host has none.
pub fn events() -> Vec<KeptEvent> {
    read_events(Path::new(EVENTS))
}

fn read_notes(file: &Path) -> Vec<String> {
    let text = read(file, NOTES_MAX.saturating_mul(NOTE_CHARS_MAX * 4));
    text.lines().take(NOTES_MAX).map(str::to_owned).collect()
}

fn read_events(file: &Path) -> Vec<KeptEvent> {
    let line_max = EVENT_HEAD_BYTES.saturating_add(EVENT_CHARS_MAX * 4);
    let text = read(file, BOARD_EVENTS_MAX.saturating_mul(line_max));
    text.lines()
        .take(BOARD_EVENTS_MAX)
        .filter_map(event)
        .collect()
}

fn event(line: &str) -> Option<KeptEvent> {
    let mut words = line.splitn(5, ' ');
    let number = words.next()?.parse().ok()?;
    let since = Duration::from_millis(words.next()?.parse().ok()?);
    Some(KeptEvent {
        number,
        time: UNIX_EPOCH.checked_add(since)?,
        times: words.next()?.parse().ok()?,
        level: words.next()?.parse().ok()?,
        text: words.next()?.into(),
    })
}

/// Reads up to `bytes_max` bytes of a file. Returns an empty string on an error.
fn read(file: &Path, bytes_max: usize) -> String {
    let bytes_max = u64::try_from(bytes_max).unwrap_or(u64::MAX);
    let mut bytes = Vec::new();
    let read =
        std::fs::File::open(file).and_then(|file| file.take(bytes_max).read_to_end(&mut bytes));
    match read {
        Ok(_) => String::from_utf8_lossy_owned(bytes),
        Err(_) => String::new(),
    }
}

/// Replaces the file of the notes atomically.
///
/// # Errors
/// The file cannot be written.
pub fn publish_notes(file: &Path, notes: &[String]) -> io::Result<()> {
    let line = |note: &String| {
        let note: String = note.chars().take(NOTE_CHARS_MAX).collect();
        note.replace(char::is_control, " ") + "\n"
    };
    replace(file, notes.iter().take(NOTES_MAX).map(line).collect())
}

/// Replaces the file of the events atomically. At most [`BOARD_EVENTS_MAX`] are
/// written.
///
/// # Errors
/// The file cannot be written.
pub fn publish_events(file: &Path, events: &[KeptEvent]) -> io::Result<()> {
    let line = |event: &KeptEvent| {
        let since = event.time.duration_since(UNIX_EPOCH).unwrap_or_default();
        let (number, ms, times) = (event.number, since.as_millis(), event.times);
        format!("{number} {ms} {times} {} {}\n", event.level, event.text)
    };
    replace(
        file,
        events.iter().take(BOARD_EVENTS_MAX).map(line).collect(),
    )
}

fn replace(file: &Path, text: String) -> io::Result<()> {
    let new = file.with_extension("new");
    std::fs::write(&new, text)?;
    std::fs::rename(&new, file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_in_use_is_neither_free_nor_cache() {
        let meminfo = "MemTotal: 250000 kB\nMemFree: 190000 kB\nMemAvailable: 1 kB\n\
                       Buffers: 1000 kB\nCached: 10000 kB\nSwapCached: 7 kB\n\
                       Shmem: 5000 kB\nSReclaimable: 4000 kB\n";
        assert_eq!(memory_in_use(meminfo), Some((51, 256)));
        assert_eq!(memory_in_use(""), None);
        assert_eq!(memory_in_use(&meminfo.replace("190000", "many")), None);
        assert_eq!(memory_in_use(&meminfo.replace("190000", "990000")), None);
    }

    #[test]
    fn the_control_group_is_that_of_version_2() {
        let groups = "1:name=systemd:/x\n0::/system.slice/pg-witness.service\n";
        let service = "/system.slice/pg-witness.service";
        assert_eq!(control_group_in(groups), Some(service));
        assert_eq!(control_group_in("1:name=systemd:/x\n"), None);
    }

    #[test]
    fn a_factory_reset_is_told_with_its_line_and_its_caution() {
        let told = factory_reset();
        let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
        let line = format!("\"factory_reset\": \"boot-{}\"", &id[..6]);
        assert!(told.contains(&line), "{told}");
        assert!(told.starts_with("While all servers are up"), "{told}");
    }

    #[test]
    fn notes_are_read_back_and_bounded() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("notes");
        assert!(read_notes(&file).is_empty());
        let notes = vec!["one\nline".to_owned(), "x".repeat(9_999)];
        publish_notes(&file, &notes).unwrap();
        let found = read_notes(&file);
        assert_eq!(found.len(), 2);
        assert_eq!(found[0], "one line");
        assert_eq!(found[1].len(), NOTE_CHARS_MAX);
        publish_notes(&file, &vec!["x".to_owned(); 99]).unwrap();
        assert_eq!(read_notes(&file).len(), NOTES_MAX);
    }

    #[test]
    fn events_are_read_back_and_malformed_lines_skipped() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("events");
        assert_eq!(read_events(&file), []);
        let event = |number: u64, text: &str| KeptEvent {
            number,
            time: UNIX_EPOCH + Duration::from_millis(1_782_736_496_789),
            level: log::Level::Warn,
            text: text.into(),
            times: 2,
        };
        let events = [event(3, "No link: is the cable in?"), event(4, "")];
        publish_events(&file, &events).unwrap();
        assert_eq!(read_events(&file), events);
        let many: Vec<KeptEvent> = (1..=999)
            .map(|number| event(number, &"\u{1F511}".repeat(EVENT_CHARS_MAX)))
            .collect();
        publish_events(&file, &many).unwrap();
        assert_eq!(read_events(&file), many[..BOARD_EVENTS_MAX]);
        let broken = "x 1 1 WARN text\n1 1 1 LOUD text\n1 1\n2 99999999999999999999 1 WARN x\n5 0 1 INFO y\n";
        std::fs::write(&file, broken).unwrap();
        assert_eq!(read_events(&file).len(), 1);
    }
}
