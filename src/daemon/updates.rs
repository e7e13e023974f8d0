//! The witness's part in updating an appliance. It reports to PID 1 when its clusters can tolerate
//! a restart, and polls the configured server for new versions. [`crate::appliance::update`]
//! describes all steps of an update.

use std::fs;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, UNIX_EPOCH};

use super::clusters::RunningClusters;
use super::service_manager::ServiceNotifier;
use crate::api::notify::download::download;
use crate::appliance::host;
use crate::appliance::update::build::Fingerprint;
use crate::appliance::update::refused::RefusedVersions;
use crate::appliance::update::{self, Inbox, Release, SignedBinary, Version, patience};
use crate::config::UpdateConfig;
use crate::disk::Worker;
use crate::driver::Driver;
use crate::failover::safe_to_restart::{is_dark, is_paused, why_not_now};
use crate::reactor::{self, Timer};
use crate::util::limits::{PROGRAM_BYTES_MAX, STATUS_TIME_MAX};

/// The interval between checks for an update that PID 1 is waiting to install.
const LOOK_PAUSE: Duration = Duration::from_secs(10);

/// For how long a cluster must have had the same leader.
const QUIET_TIME: Duration = Duration::from_secs(300);

/// The duration of the update lock, during which no other witness of a cluster may begin an update.
/// Longer than a trial, including that of an OS image.
const TURN_TIME: Duration = Duration::from_secs(1200);

/// Makes the clusters write every entry while this binary is on trial, because the binary that a rollback starts may not
/// know their positions: S32 (the resting witness). Must be called before they start.
pub fn stay_awake_on_trial(worker: Worker) -> Option<smol::Task<()>> {
    let is_tried = || Path::new(update::FOLDER).join(update::TRYING).exists();
    // Only the offer remains during a prolonged trial.
    let is_undecided = move || is_tried() || Inbox::new(update::FOLDER).complete().exists();
    (host::is_board() && is_tried()).then(|| {
        worker.forbid_rest(true);
        reactor::spawn(async move {
            while smol::unblock(is_undecided).await {
                Timer::after(patience(LOOK_PAUSE)).await;
            }
            worker.forbid_rest(false);
        })
    })
}

/// While PID 1 has a pending update, reports whether it may be installed now.
pub async fn permit(clusters: RunningClusters, pid1: Rc<ServiceNotifier>) {
    loop {
        Timer::after(patience(LOOK_PAUSE)).await;
        let Some(version) = smol::unblock(update::wanted).await else {
            continue;
        };
        match why_wait(&clusters).await {
            None => pid1.send(&format!("{}={version}", update::PERMITTED)),
            Some(why) => pid1.send(&format!("{}={why}", update::WAITS)),
        }
    }
}

async fn why_wait(clusters: &RunningClusters) -> Option<String> {
    let (mut lit, mut left_out, mut darkness) = (Vec::new(), String::new(), None);
    for member in clusters.members() {
        // Refresh regardless of the number of clusters, because every member must be reachable.
        member.refresh_peers(1).await;
        let reports = clusters.prober.reports(&member.name);
        let overview = member.assess(&reports, clusters.prober.fresh());
        let is_dark = is_dark(&overview, patience(QUIET_TIME));
        if is_dark || is_paused(&overview) {
            left_out += &format!("{}\n", member.name);
        }
        match why_not_now(&overview, patience(QUIET_TIME)) {
            Some(why) if is_dark => darkness = Some(why),
            Some(why) => return Some(why),
            None => lit.push(member),
        }
    }
    // A trial needs one cluster for its proof.
    if lit.is_empty() && darkness.is_some() {
        return darkness;
    }
    // Acquired last, because each lock blocks the other witnesses.
    let taken = Driver::acquire_update_locks(&lit, patience(TURN_TIME), STATUS_TIME_MAX).await;
    if let Err(cluster) = taken {
        return Some(format!(
            "{cluster}: another witness of this cluster is being updated"
        ));
    }
    let written = smol::unblock(|| list_left_out(left_out)).await;
    Some(format!(
        "{} cannot be written: {}",
        update::LEFT_OUT,
        written.err()?
    ))
}

/// Tells PID 1 which clusters cannot prove the trial. The list must survive the reboot into an OS image.
fn list_left_out(names: String) -> std::io::Result<()> {
    if fs::read_to_string(update::LEFT_OUT).unwrap_or_default() == names {
        return Ok(());
    }
    fs::write(update::LEFT_OUT, names)?;
    fs::File::open(update::LEFT_OUT)?.sync_all()?;
    fs::File::open(update::FOLDER)?.sync_all()
}

/// Checks for a new version once a day, and stores it for PID 1.
pub async fn fetch(config: UpdateConfig) {
    let Some(folder) = config.from else { return };
    let mut last_day = None;
    loop {
        let now = reactor::wall_clock().duration_since(UNIX_EPOCH);
        if let Some(day) = due_day(now.unwrap_or_default(), config.hour, last_day) {
            let name = format!("pg-witness-{}", std::env::consts::ARCH);
            let get = async |name: &str| download(&folder.join(name), PROGRAM_BYTES_MAX).await;
            let found = async {
                let signature = get(&format!("{name}.minisig")).await?;
                let signature = String::from_utf8_lossy_owned(signature);
                match is_wanted(&signature) {
                    true => Ok(Some((signature, get(&name).await?))),
                    false => Ok::<_, std::io::Error>(None),
                }
            };
            let found = found.await;
            // After an error, the check is repeated in a few minutes.
            last_day = found.is_ok().then_some(day);
            match found {
                Ok(None) => log::info!("update: {folder} has no new version"),
                Ok(Some((signature, program))) => leave(&signature, &program).await,
                Err(error) => {
                    log::warn!("update: cannot download a new version from {folder}: {error}")
                }
            }
        }
        Timer::after(patience(Duration::from_secs(600))).await;
    }
}

/// Returns the current day if its check is due: once a day, from `from_hour` on. Days and `now`
/// count from the epoch.
fn due_day(now: Duration, from_hour: u8, last_day: Option<u64>) -> Option<u64> {
    let (day, hour) = (now.as_secs() / 86_400, now.as_secs() / 3600 % 24);
    (hour >= u64::from(from_hour) && last_day != Some(day)).then_some(day)
}

/// Returns `true` if the signature describes a release that this appliance should download.
fn is_wanted(signature: &str) -> bool {
    let signed = SignedBinary {
        signature,
        program: &[],
    };
    let read = |name| fs::read_to_string(Path::new(update::FOLDER).join(name)).unwrap_or_default();
    let refused = RefusedVersions::parse(&read("refused"));
    let is_unjudged = !Fingerprint::all_in(&read("judged")).contains(&signed.fingerprint());
    let release = signed.release();
    release.is_some_and(|release| is_new(&release, update::system(), &refused, is_unjudged))
}

/// Returns `true` if a release is newer than the running one and was not refused before, or is an
/// OS image that only PID 1 can distinguish from another with the same version (a namesake).
///
/// `system` is the version of the installed OS image, whose binary may be older than this one, or
/// `None` if the appliance accepts no OS images. `is_unjudged` is `true` if PID 1 distinguishes
/// namesakes and has not evaluated this signature.
fn is_new(
    release: &Release,
    system: Option<Version>,
    refused: &RefusedVersions,
    is_unjudged: bool,
) -> bool {
    let current = match release.is_system {
        true => system,
        false => Some(Version::own()),
    };
    let version = release.version;
    let has_namesake = current == Some(version) || refused.names(version);
    current.is_some_and(|current| version >= current)
        && refused.why(version.into()).is_none()
        && (!has_namesake || (release.is_system && is_unjudged))
}

async fn leave(signature: &str, program: &[u8]) {
    let Some(bundle) = (SignedBinary { signature, program }).join() else {
        return;
    };
    let total = u64::try_from(bundle.len()).unwrap_or(u64::MAX);
    let left = smol::unblock(move || Inbox::new(update::FOLDER).take(&bundle, 0, total)).await;
    if let Err(error) = left {
        log::warn!("update: cannot store the downloaded version: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_is_due_daily_from_the_configured_hour() {
        for (day, hour, from_hour, last_day, expected) in [
            (20, 2, 3, None, None),
            (20, 3, 3, None, Some(20)),
            (20, 4, 3, Some(20), None),
            (20, 23, 3, Some(20), None),
            (21, 0, 3, Some(20), None),
            (21, 3, 3, Some(20), Some(21)),
            (21, 0, 0, Some(20), Some(21)),
            // The last check failed.
            (20, 23, 23, None, Some(20)),
        ] {
            let now = Duration::from_secs((day * 24 + hour) * 3600);
            let due = due_day(now, from_hour, last_day);
            assert_eq!(due, expected, "day {day}, {hour} h, from {from_hour} h on");
        }
    }

    #[test]
    fn os_image_with_a_newer_kernel_is_new() {
        let version = |text: &str| {
            let text = text.replace("OWN", &Version::own().to_string());
            text.parse::<Version>().unwrap()
        };
        let mut refused = RefusedVersions::default();
        refused.add(version("98.0.0").into(), "it ended");
        refused.add(version("97.0.0+6.12.5").into(), "it ended");
        for (is_system, offered, system, expected) in [
            (false, "99.0.0", None, true),
            (false, "98.0.0", None, false),
            (false, "OWN", Some("0.0.1+6.12.4"), false),
            // The running binary, with another kernel.
            (true, "OWN+6.12.5", Some("OWN+6.12.4"), true),
            (true, "OWN+6.12.4", Some("OWN+6.12.4"), false),
            (true, "OWN+6.12.3", Some("OWN+6.12.4"), false),
            // The running binary was installed separately; the one in the OS image is older.
            (true, "OWN+6.12.4", Some("0.0.1+6.12.4"), true),
            (true, "97.0.0+6.12.5", Some("OWN+6.12.4"), false),
            (true, "97.0.0+6.12.6", Some("OWN+6.12.4"), true),
            // An appliance without boot slots, such as a Raspberry Pi without U-Boot, accepts no OS
            // images.
            (true, "99.0.0+7.3.4", None, false),
        ] {
            let release = Release {
                is_system,
                version: version(offered),
                ..Release::of_this_system()
            };
            let is_new = is_new(&release, system.map(version), &refused, false);
            assert_eq!(is_new, expected, "{offered} where {system:?} runs");
        }
    }

    #[test]
    fn same_version_is_new_until_pid_1_has_evaluated_it() {
        let refused = "97.0.0+6.1.2 #0123456789abcdef it ended\n98.0.0+6.1.2 it ended\n";
        let refused = RefusedVersions::parse(refused);
        let system = "96.0.0+6.1.2".parse().ok();
        for (is_system, offered, expected) in [
            (true, "96.0.0+6.1.2", [true, false]),
            (true, "97.0.0+6.1.2", [true, false]),
            // The refusal does not record which content failed.
            (true, "98.0.0+6.1.2", [false, false]),
            (true, "96.0.0+6.1.1", [false, false]),
            // Downloaded again too, in case it was confirmed and no longer boots.
            (true, "96.0.0+6.1.3", [true, true]),
            (false, env!("CARGO_PKG_VERSION"), [false, false]),
        ] {
            let release = Release {
                is_system,
                version: offered.parse().unwrap(),
                ..Release::of_this_system()
            };
            let is_new = |is_unjudged| is_new(&release, system, &refused, is_unjudged);
            assert_eq!([true, false].map(is_new), expected, "{offered}");
        }
    }
}
