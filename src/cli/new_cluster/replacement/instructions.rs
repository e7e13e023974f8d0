//! The output of `replace-host`. Pure. Only shell commands are indented.

use super::{Replacement, UPDATE_SCRIPT};
use crate::cli::new_cluster::instructions::{UPDATES, create_certificate, installation};
use crate::cli::new_cluster::platform::Platform;
use crate::cli::new_cluster::text::{block, only_if};
use crate::config::Commands;

const LOST_WITH_A_SERVER: &str = "
The new server gets this server's configuration, so check its files for tags, zones and further addresses.
Only the old server had its applications, scheduled jobs, backup configuration, mounts, firewall rules for
clients, proxies, tunnels, and overrides of Patroni's unit, such as the watchdog. Set those up again.
";

const LOST_WITH_THE_WITNESS: &str = "
Only the old witness knew its notifications, its status page's settings, its zone and Raft timers, any other
clusters, and an appliance's WireGuard and update keys. Add them to witness/pg-witness.json before you continue.
";

const APPLIANCE_UPDATE: &str = "
If the witness is an appliance, it runs no script. Correct partner_addrs in your copy of its directory, and
send that with pg-witness appliance configure. Finally, give your applications and proxies the new address.
";

impl Replacement {
    pub(in crate::cli::new_cluster) fn instructions(&self) -> String {
        let Self {
            cluster, old, new, ..
        } = self;
        let (directory, name) = (cluster.directory(), &new.name);
        let mut text = format!(
            "Created the directory {directory} to replace {name} ({}). Its files contain passwords.\n\
             The cluster is unchanged.\n\n\
             The old host does not respond, but it may only be unreachable. Disable it permanently before you continue:\n\
             remove its disk, or delete its virtual machine. See pg-witness help replace-a-host.\n",
            old.address
        );
        text += if self.is_of_server() {
            LOST_WITH_A_SERVER
        } else {
            LOST_WITH_THE_WITNESS
        };
        text += only_if(self.is_of_server(), UPDATES);
        if cluster.tls {
            let heading = format!(
                "The new host needs server.crt and server.key. Put your own into {directory}/{name}, or create them\n\
                 with the CA's key of the first installation, here {}/ca.key",
                cluster.name
            );
            let ca_file = format!("{directory}/{name}/ca.crt");
            text += &block(&heading, &[create_certificate(cluster, new, &ca_file)]);
        }
        if !matches!(cluster.platform, Platform::Appliance(_)) {
            text += &format!(
                "\nCopy {directory}/{name} to the new host, with the pg-witness package or image beside it, and run its script as root.\n"
            );
        }
        text += &installation(cluster, new);
        if cluster.moved().is_some() {
            let heading = "Then here, replace the old address in the Raft group, in pg_hba and in partner_addrs";
            text += &block(heading, &[format!("sh {directory}/{UPDATE_SCRIPT}")]);
            for third in cluster.partners(new).skip(1) {
                let heading = format!(
                    "Then copy that script to {}, and run it there",
                    third.address
                );
                text += &block(&heading, &[format!("sh {UPDATE_SCRIPT}")]);
            }
            text += only_if(self.is_of_server(), APPLIANCE_UPDATE);
        }
        text + &block(
            "Then here, until it reports Yes",
            &[Commands::status_of_the_package()],
        )
    }
}
