//! The output of `replace-host`. Pure. Only shell commands are indented.

use super::Replacement;
use super::copies::SYNCHRONIZED_SLOTS;
use super::scripts::{PASSWORD_SCRIPT, UPDATE_SCRIPT};
use crate::cli::new_cluster::instructions::{
    UPDATES, create_certificate, enable_watchdog, installation, untested,
};
use crate::cli::new_cluster::platform::Platform;
use crate::cli::new_cluster::text::{block, only_if};
use crate::config::{Commands, DEFAULT_PATRONI_FILE};

const DISABLE: &str = "
Disable the old host permanently: remove its disk, or delete its virtual machine. It does not respond, but it
may only be unreachable, and its return can lose commits. See pg-witness help replace-a-host.
";

const SAME_ADDRESS: &str = "
A new address is safer. At the old one, a returning server can confirm commits in its successor's place.
";

const LOST_WITH_A_SERVER: &str = "
Set up again what only the old server had: its backup configuration and schedule (see pg-witness help backups),
mounts, other scheduled jobs, applications, tunnels, and firewall rules for clients.
If others can read the old server's disk, see pg-witness help changing-the-clusters-key.
";

const LOST_WITH_THE_WITNESS: &str = "
Only the old witness knew its notifications, its status page's settings, its zone and Raft timers, and an
appliance's other clusters, WireGuard and update keys. Add them to witness/pg-witness.json. If the witness served
several clusters, repeat this command in each; see pg-witness help many-sites.
";

const LAST_RESTARTS: &str = "
The hosts then restart pg-witness by themselves, one at a time, and the alarm ends. Delete the script afterwards.
";

const APPLIANCE_UPDATE: &str = "
If the witness is an appliance, correct partner_addrs in your copy of its directory instead, and send that with
pg-witness appliance configure.
";

impl Replacement {
    pub(in crate::cli::new_cluster) fn instructions(&self) -> String {
        let mut text = format!(
            "Created the directory {} to replace {} ({}). Its files contain passwords.\n\
             The cluster is unchanged. Run the following commands as root.\n",
            self.cluster.directory(),
            self.new.name,
            self.old.address
        );
        text += only_if(self.is_of_server(), &untested(&self.cluster));
        let keeps_address = self.cluster.moved().is_none();
        text += only_if(self.is_of_server() && keeps_address, SAME_ADDRESS);
        let mut steps = vec![DISABLE.to_owned()];
        steps.extend(self.installation());
        steps.extend(self.new_address());
        steps.push(block(
            "Here, wait for a Yes. The alarm about the replacement remains until the end of the next step",
            &[Commands::status_of_the_package() + " --wait 3600"],
        ));
        steps.push(self.new_password());
        if self.is_of_server() {
            steps.extend(self.completion_of_server());
        }
        for (number, step) in (1..).zip(steps) {
            text += &format!("\n{number}. {}", step.trim_start());
        }
        text + only_if(self.is_of_server(), UPDATES)
    }

    fn installation(&self) -> Vec<String> {
        let Self { cluster, new, .. } = self;
        let directory = format!("{}/{}", cluster.directory(), new.name);
        let mut steps = vec![if self.is_of_server() {
            format!(
                "The files in {directory} are copies of this server's. Check their tags, zones and further addresses.\n"
            )
        } else {
            LOST_WITH_THE_WITNESS.into()
        }];
        if cluster.tls {
            let heading = format!(
                "The new host needs server.crt and server.key. Put your own into {directory}, or create them\n\
                 with the CA's key of the first installation, here {}/ca.key",
                cluster.name
            );
            let ca_file = format!("{directory}/ca.crt");
            steps.push(block(
                &heading,
                &[create_certificate(cluster, new, &ca_file)],
            ));
        }
        if self.is_of_server() {
            steps.push(block(
                "If the old server had a watchdog, run this on the new host",
                &enable_watchdog(),
            ));
        }
        let copy = format!(
            "Copy {directory} to the new host, with the pg-witness package or image beside it."
        );
        steps
            .push(only_if(!self.is_of_appliance(), &copy).to_owned() + &installation(cluster, new));
        steps
    }

    fn new_address(&self) -> Vec<String> {
        let cluster = &self.cluster;
        let Some(third) = cluster.moved().and(cluster.partners(&self.new).nth(1)) else {
            return Vec::new();
        };
        let here =
            "Here, replace the old address in the Raft group, in pg_hba and in partner_addrs";
        let there = format!("Copy that script to {}, and run it there", third.address);
        let mut steps = vec![
            block(
                here,
                &[format!("sh {}/{UPDATE_SCRIPT}", cluster.directory())],
            ),
            block(&there, &[format!("sh {UPDATE_SCRIPT}")])
                + only_if(self.is_of_server(), APPLIANCE_UPDATE),
        ];
        if self.is_of_server() {
            steps.push(format!(
                "Give your applications and proxies the address {}, or they fail at the next failover.\n\
                 For each host with HAProxy, follow pg-witness help reconfiguring-haproxy.\n",
                self.new.address
            ));
        }
        steps
    }

    fn new_password(&self) -> String {
        let (directory, run) = (self.cluster.directory(), format!("sh {PASSWORD_SCRIPT}"));
        let (hosts, order) = if self.is_of_appliance() {
            ("both servers", "on the standby, and then on the primary")
        } else {
            (
                "all three hosts",
                "on the standby, then on the primary, and then on the witness",
            )
        };
        let heading = format!(
            "Shut out the old host with a new Raft password. Writes continue. Copy {directory}/{PASSWORD_SCRIPT} to\n\
             {hosts}, and run it {order}"
        );
        let mut change = block(&heading, std::slice::from_ref(&run));
        if self.is_of_appliance() {
            let command = format!(
                "sh {directory}/{PASSWORD_SCRIPT} --appliance {directory}/{}",
                self.new.name
            );
            change += &block("Then here, send the password to the appliance", &[command]);
        } else if self.is_of_server() {
            change += &format!(
                "\nFor an appliance, run {run} --appliance DIRECTORY where you keep its directory. It needs no restart.\n"
            );
        }
        change + LAST_RESTARTS
    }

    fn completion_of_server(&self) -> Vec<String> {
        let (scope, name) = (&self.cluster.name, &self.new.name);
        let mut steps = Vec::new();
        if let Some(slot) = self.synchronized_slot() {
            let edit =
                format!("pg-witness config set {DEFAULT_PATRONI_FILE} {SYNCHRONIZED_SLOTS}={slot}");
            let heading = "Here, let logical consumers wait for the new server";
            steps.push(block(heading, &[edit, "systemctl reload patroni".into()]));
        }
        steps.push(LOST_WITH_A_SERVER.into());
        steps.push(block(
            "Prove the new server with a switchover, which interrupts all sessions. Run this here, and then check\n\
             your applications and take a backup",
            &[format!("patronictl -c {DEFAULT_PATRONI_FILE} switchover {scope} --candidate {name} --force")],
        ));
        steps
    }

    fn is_of_appliance(&self) -> bool {
        matches!(self.cluster.platform, Platform::Appliance(_))
    }
}
