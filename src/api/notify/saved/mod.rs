//! The state of notifications that survives a restart or a power cut. It is in the cluster's
//! directory:
//!
//! * `notifications` has the undelivered notifications, the last reported failover, and the alarms whose
//!   end has not been reported. It is replaced atomically.
//! * An empty marker file exists for each other reported problem until its end is reported. Its
//!   modification time is the start of the problem.
//!
//! The markers are written last, so a crash can leave them outdated. The notification that changes a
//! marker is then still undelivered, and takes precedence.

mod record;

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _};
use std::path::Path;
use std::rc::Rc;

use super::notification::{Notification, NotificationEvent};
use super::watch::{OpenProblems, Reported};
use crate::disk;
use crate::util::limits::NOTIFICATIONS_FILE_BYTES_MAX;

const FILE: &str = "notifications";

/// The marker file of each kind of problem. Version 0.9.0 wrote one for each group of alarms too.
const MARKERS: [(NotificationEvent, &str); 7] = [
    (NotificationEvent::FailoverImpossible, "notified"),
    (NotificationEvent::WritesDown, "notified-writes"),
    (
        NotificationEvent::ConfigurationRefused,
        "notified-configuration",
    ),
    (NotificationEvent::ProtectionLapsed, "notified-protections"),
    (NotificationEvent::AuditAlarm, "notified-audit"),
    (NotificationEvent::Alarm, "notified-alarms"),
    (
        NotificationEvent::CertificateExpiring,
        "notified-certificates",
    ),
];

/// The durable state of one cluster's notifications.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SavedState {
    /// The problems and failovers that have caused a notification.
    pub reported: Reported,
    /// The notifications that a target has not accepted yet, oldest first for each target.
    pub undelivered: Vec<Undelivered>,
}

/// A notification that waits for one target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Undelivered {
    /// The target's name, such as `http-1`.
    pub target: String,
    /// A digest of the target's address, which identifies it after the list was reordered.
    pub destination: u64,
    /// The mail recipients that need no other attempt.
    pub settled: Vec<String>,
    /// The notification.
    pub notification: Rc<Notification>,
}

/// The content of the files. Unlike [`SavedState`], it can be sent to the thread that does the I/O.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SavedFiles {
    text: String,
    markers: OpenProblems,
}

impl SavedFiles {
    /// Encodes a state.
    pub fn of(state: &SavedState) -> Self {
        Self {
            text: record::text(state),
            markers: state.reported.open.clone(),
        }
    }

    /// Returns the state of `cluster`, and the number of damaged records that were skipped.
    pub fn decode(&self, cluster: &str) -> (SavedState, usize) {
        let (mut state, damaged) = record::parse(&self.text);
        state.reported.open.extend(self.markers.clone());
        for Undelivered { notification, .. } in &state.undelivered {
            let (open, problem) = (&mut state.reported.open, notification.problem());
            if notification.cluster != cluster || !problem.event.is_of_problem() {
                continue;
            }
            if notification.is_end() {
                open.remove(&problem);
            } else {
                open.insert(problem, notification.since);
            }
        }
        (state, damaged)
    }

    /// Reads the files as far as they exist, and returns the error if one is unreadable. It blocks.
    pub fn read(folder: &Path) -> (Self, Option<io::Error>) {
        let since = |file| fs::metadata(folder.join(file)).ok()?.modified().ok();
        let markers = MARKERS.iter();
        let markers = markers.filter_map(|(problem, file)| Some(((*problem).into(), since(file)?)));
        let mut bytes = Vec::new();
        let read = File::open(folder.join(FILE)).and_then(|file| {
            file.take(NOTIFICATIONS_FILE_BYTES_MAX)
                .read_to_end(&mut bytes)
        });
        let files = Self {
            text: String::from_utf8_lossy_owned(bytes),
            markers: markers.collect(),
        };
        (
            files,
            read.err().filter(|it| it.kind() != ErrorKind::NotFound),
        )
    }

    /// Durably writes the files that differ from `old`, or all of them without it. It blocks.
    ///
    /// # Errors
    /// The directory is missing or cannot be written.
    pub fn write(&self, old: Option<&Self>, folder: &Path) -> io::Result<()> {
        let sync_folder = || File::open(folder)?.sync_all();
        if old.is_none_or(|old| old.text != self.text) {
            disk::replace_file(&folder.join(FILE), self.text.as_bytes())?;
        }
        for (event, file) in MARKERS {
            let problem = &event.into();
            let (since, path) = (self.markers.get(problem), folder.join(file));
            if old.is_some_and(|old| old.markers.get(problem) == since) {
                continue;
            }
            if let Some(since) = since {
                let marker = File::create(path)?;
                marker.set_modified(*since)?;
                marker.sync_all()?;
            } else if path.try_exists()? {
                fs::remove_file(path)?;
            }
            sync_folder()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime, UNIX_EPOCH};

    use super::*;
    use crate::api::notify::notification::NotificationEvent::{
        Failover, FailoverImpossible, FailoverPossible, WritesDown, WritesResumed,
    };

    fn since() -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(1_782_736_496_123)
    }

    fn state(open: &[NotificationEvent], undelivered: &[NotificationEvent]) -> SavedState {
        let undelivered = undelivered.iter().map(|event| Undelivered {
            target: "smtp-1".into(),
            destination: u64::MAX,
            settled: vec!["a@b".into(), "c@d".into()],
            notification: Rc::new(Notification {
                event: *event,
                cluster: "orders".into(),
                text: "\"é\"\n\\ \u{0}".into(),
                ..Notification::test("w", since())
            }),
        });
        SavedState {
            reported: Reported {
                open: open.iter().map(|it| ((*it).into(), since())).collect(),
                last_failover: Some(7),
            },
            undelivered: undelivered.collect(),
        }
    }

    fn read(folder: &Path) -> (SavedState, usize) {
        SavedFiles::read(folder).0.decode("orders")
    }

    #[test]
    fn each_state_is_read_back() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(read(folder.path()), (SavedState::default(), 0));
        let mut old = None;
        for state in [
            state(&[FailoverImpossible], &[FailoverImpossible, Failover]),
            state(&[FailoverImpossible, WritesDown], &[]),
            state(&[WritesDown], &[FailoverImpossible, FailoverPossible]),
            state(&[], &[]),
        ] {
            let files = SavedFiles::of(&state);
            files.write(old.as_ref(), folder.path()).unwrap();
            assert_eq!(read(folder.path()), (state, 0));
            old = Some(files);
        }
    }

    #[test]
    fn each_alarm_is_saved_by_its_identity() {
        let folder = tempfile::tempdir().unwrap();
        let alarm = |event, host: &str| Notification {
            event,
            alarm: format!("maintenance-failed for {host}"),
            cluster: "orders".into(),
            ..Notification::test("w", since())
        };
        let mut saved = state(&[WritesDown], &[Failover]);
        let open = ["pg1", "\"é"].map(|host| alarm(NotificationEvent::Alarm, host).problem());
        saved.reported.open.extend(open.map(|it| (it, since())));
        saved.undelivered[0].notification = alarm(NotificationEvent::AlarmCleared, "pg2").into();
        SavedFiles::of(&saved).write(None, folder.path()).unwrap();
        assert_eq!(read(folder.path()), (saved, 0));
    }

    #[test]
    fn undelivered_notification_corrects_a_marker_that_a_crash_left_outdated() {
        let folder = tempfile::tempdir().unwrap();
        let undelivered = [FailoverImpossible, WritesResumed];
        let outdated = SavedFiles::of(&state(&[WritesDown], &undelivered));
        outdated.write(None, folder.path()).unwrap();
        assert_eq!(
            read(folder.path()).0,
            state(&[FailoverImpossible], &undelivered)
        );
    }

    #[test]
    fn markers_of_an_earlier_release_are_read() {
        let folder = tempfile::tempdir().unwrap();
        for file in ["notified", "notified-writes"] {
            let marker = File::create(folder.path().join(file)).unwrap();
            marker.set_modified(since()).unwrap();
        }
        let open = state(&[FailoverImpossible, WritesDown], &[]).reported.open;
        assert_eq!(read(folder.path()).0.reported.open, open);
    }

    #[test]
    fn damaged_line_loses_only_itself() {
        let whole = state(&[], &[Failover, Failover]);
        let files = SavedFiles::of(&whole);
        for (good, bad) in [
            ("\"event\":\"failover\"", "\"event\":\"of-a-later-release\""),
            ("\"at-ms\":", "\"at-ms\":99999"),
            ("{\"target\"", "\u{0}"),
        ] {
            let damaged = SavedFiles {
                text: files.text.replacen(good, bad, 1),
                ..files.clone()
            };
            assert_eq!(
                damaged.decode("orders"),
                (state(&[], &[Failover]), 1),
                "{bad}"
            );
        }
    }
}
