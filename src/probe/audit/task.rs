//! The session of the audit on one server.

use std::time::Duration;

use super::archiver::ArchiverWatch;
use super::hba::{self, HbaState};
use super::{AuditReport, Inventory, InventoryKind, disks, logical, sql};
use crate::patroni::conn_url::Host;
use crate::probe::ask::session::Session;
use crate::probe::ask::{ProbeOptions, ProbeRunner};
use crate::probe::conversation::statement::{Row, StatementError};
use crate::probe::transport::TransportFallback;
use crate::probe::{Login, ServerError, privileges};
use crate::reactor::{Instant, Timer};

/// The pause before a fault of `pg_hba.conf` is confirmed. Patroni and editors rewrite that file in place.
const HBA_REWRITE_TIME: Duration = Duration::from_secs(1);

/// The state that the audits of one server keep.
pub struct Auditor {
    host: Host,
    fallback: Option<TransportFallback>,
    archiver: Option<ArchiverWatch>,
}

impl Auditor {
    /// Returns the auditor of the server at `host`.
    pub fn new(host: Host) -> Self {
        Self {
            host,
            fallback: None,
            archiver: None,
        }
    }

    /// Runs one audit, and returns `None` if it has no session or loses it. Like the write check, it never
    /// abandons a slow session, whose backend would keep its connection slot.
    pub(in crate::probe) async fn run(
        &mut self,
        runner: &ProbeRunner,
        mut options: ProbeOptions,
    ) -> Option<AuditReport> {
        let mut report = AuditReport::new(Instant::now());
        options.fallback = self.fallback.take();
        let login = runner
            .log_in_by_sslmode(&self.host, &mut options, &|_| ())
            .await;
        self.fallback = options.fallback;
        match login.map_err(|outcome| outcome.login) {
            Ok(session) => {
                let completed = self.read(&session, &mut report).await;
                session.close().await;
                completed?;
            }
            // A library in `session_preload_libraries` is loaded during the login.
            Err(Some(Login::Refused(error))) => {
                report.library_error = Some(sql::library_error(&error)?);
            }
            Err(_) => return None,
        }
        Some(report)
    }

    async fn read(&mut self, session: &Session, report: &mut AuditReport) -> Option<()> {
        if let Ok(rows) = query(session, sql::ARCHIVER).await? {
            let sample = rows.first().and_then(sql::archiver);
            self.archiver =
                sample.map(|it| ArchiverWatch::after(self.archiver.take(), it, report.at));
            report.unarchived_since = self.archiver.as_ref().and_then(|it| it.unarchived_since);
        }
        let rows = query(session, sql::ROLES).await?.unwrap_or_default();
        report.roles = rows.iter().filter_map(sql::role).collect();
        let rows = query(session, sql::ASYNCHRONOUS).await?.unwrap_or_default();
        (report.asynchronous, report.asynchronous_count) = sql::asynchronous(&rows);
        let rows = query(session, sql::LACKS_COMMIT_GUARD)
            .await?
            .unwrap_or_default();
        report.lacks_commit_guard = rows.iter().flatten().any(sql::is_true);
        read_archive(session, report).await?;
        read_logical_replication(session, report).await?;
        read_hba(session, report).await?;
        read_storage(session, report).await?;
        let rows = query(session, sql::HAS_DATABASE_VERSIONS).await?.ok()?;
        let collations = sql::collations(rows.iter().flatten().any(sql::is_true));
        for (kind, statement) in [
            (InventoryKind::Settings, sql::settings(false)),
            (InventoryKind::RestartSettings, sql::settings(true)),
            (InventoryKind::Extensions, sql::EXTENSIONS.into()),
            (InventoryKind::Collations, collations),
        ] {
            if let Ok(rows) = query(session, &statement).await? {
                report.inventories.insert(kind, sql::inventory(&rows));
            }
        }
        if let Ok(rows) = query(session, sql::LOCALES).await? {
            let missing = missing_locales(session, &rows).await?;
            report
                .inventories
                .insert(InventoryKind::MissingLocales, missing);
        }
        let error = query(session, sql::LOAD_LIBRARY).await?.err();
        report.library_error = error.as_ref().and_then(sql::library_error);
        Some(())
    }
}

async fn read_archive(session: &Session, report: &mut AuditReport) -> Option<()> {
    let rows = query(session, sql::STANDBY_ARCHIVER_FAILS).await?;
    report.standby_archiver_fails = rows.iter().flatten().flatten().any(sql::is_true);
    let rows = query(session, &sql::archive_gap()).await?;
    report.archive_gap = rows.into_iter().flatten().flatten().flatten().next();
    let rows = query(session, &sql::backup_age()).await?;
    let age = rows.into_iter().flatten().flatten().flatten().next();
    report.backup_age_s = age.and_then(|it| it.parse().ok());
    Some(())
}

async fn read_logical_replication(session: &Session, report: &mut AuditReport) -> Option<()> {
    let rows = query(session, logical::UNGUARDED)
        .await?
        .unwrap_or_default();
    report.unguarded_replication = rows.first().map(logical::unguarded);
    let rows = query(session, logical::SLOTS).await?.ok();
    report.logical_slots = rows.map(|it| it.iter().filter_map(logical::slot).collect());
    Some(())
}

async fn read_storage(session: &Session, report: &mut AuditReport) -> Option<()> {
    let counts = query(session, sql::COUNTS_CHECKSUM_FAILURES).await?;
    if counts.iter().flatten().flatten().any(sql::is_true) {
        let rows = query(session, sql::CHECKSUM_FAILURES).await?;
        report.checksum_failures = rows.into_iter().flatten().flatten().flatten().next();
    }
    if is_permitted(session, "disk_use").await? {
        report.fullest_disk =
            disks::fullest(&query(session, disks::USE).await?.unwrap_or_default());
    }
    Some(())
}

async fn is_permitted(session: &Session, function: &str) -> Option<bool> {
    let rows = query(session, &privileges::is_permitted(function)).await?;
    Some(!rows.unwrap_or_default().is_empty())
}

async fn read_hba(session: &Session, report: &mut AuditReport) -> Option<()> {
    if !is_permitted(session, "hba_summary").await? {
        return Some(());
    }
    let mut state = HbaState::parse(query(session, hba::SUMMARY).await?);
    if let Some(HbaState::Invalid(_)) = state {
        Timer::after(HBA_REWRITE_TIME).await;
        state = HbaState::parse(query(session, hba::SUMMARY).await?);
    }
    match state {
        Some(HbaState::Valid { digest }) => {
            let inventory = [("pg_hba.conf".into(), digest)].into();
            report.inventories.insert(InventoryKind::Hba, inventory);
        }
        Some(HbaState::Invalid(fault)) => report.hba_fault = Some(fault),
        None => {}
    }
    Some(())
}

async fn missing_locales(session: &Session, locales: &[Row]) -> Option<Inventory> {
    let mut missing = Inventory::new();
    for locale in locales.iter().flatten().flatten() {
        if let Some(statement) = sql::use_locale(locale)
            && let Err(error) = query(session, &statement).await?
            && sql::is_locale_missing(&error)
        {
            missing.insert(locale.clone(), 0);
        }
    }
    Some(missing)
}

/// Returns the result of a statement, or `None` if the session has ended.
async fn query(session: &Session, statement: &str) -> Option<Result<Vec<Row>, ServerError>> {
    match session.rows(&[sql::PREAMBLE, statement].concat()).await {
        Ok(rows) => Some(Ok(rows)),
        Err(StatementError::Failed(error)) => Some(Err(error)),
        Err(_) => None,
    }
}
