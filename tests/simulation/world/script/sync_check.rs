//! S30 (proven synchronous standby) with a sync check that cannot log in.

use pg_witness::config::ProbeConfig;

use super::releases::seconds;
use super::{Measured, Rows, World};
use crate::oracle::{Violation, ensure};
use crate::sync_pair::stored;

impl World {
    /// Measures the time from turning the check off until the `sync` key names the standby.
    pub(super) fn sync_check_fails(&mut self, mut rows: Rows) -> Result<Measured, Violation> {
        let minutes = rows.pick(&[2, 40]);
        self.start_pair(false);
        let row = self.begin_row(format!("{minutes} minutes"));
        let (pair, registry) = (self.registry.pair.clone(), self.registry.clone());
        let hosts = pair.hosts.get().unwrap();
        let is_named = || {
            let sync = registry
                .witness(hosts[0])
                .and_then(|it| stored(&it, "sync"));
            sync.is_some_and(|it| !it.0.contains(r#""sync_standby":null"#))
        };
        for _ in 0..minutes {
            let commits = pair.commits.get();
            self.pass(seconds(60))?;
            ensure(!is_named() && pair.commits.get() > commits, || {
                format!("S30: {row}: the standby is named without a proof, or commits have stopped")
            })?;
        }
        for n in 0..3 {
            let (_, status) = self.arming(n).unwrap_or_default();
            let words = ["answer: No", "sync check fails", "repairing-the-sync-check"];
            ensure(words.iter().all(|it| status.contains(it)), || {
                format!("S30: {row}: the verdict lacks the cause or the remedy: {status}")
            })?;
        }
        let prober = pair.prober(hosts[0]).unwrap();
        let turns_off = async move { prober.configure(&ProbeConfig::default()) };
        self.nodes.spawn(hosts[0], turns_off).detach();
        let time = self.time_until(seconds(30), |_| is_named())?;
        ensure(is_named(), || {
            format!("S30: {row}: the standby is refused although the check is off")
        })?;
        Ok(self.count_releases(row, time))
    }
}
