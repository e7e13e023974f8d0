//! The printed steps for a witness that is an appliance or a container. Pure.

use super::args::{NewCluster, NewHost};
use super::files::RAFT_PORT;
use super::instructions::{block, certificates, open_firewall};
use super::platform::StaticAddress;
use crate::appliance::remote::keys::OPERATOR_KEY_FILE;
use crate::config::{CONFIG_DIRECTORY, Commands, DEFAULT_FILE};

/// The user of the container image.
const CONTAINER_USER: u32 = 65532;

/// The recommended appliance image, once it is unpacked.
const IMAGE: &str = "pg-witness-pi-lts.img";

/// Returns the steps from the generated directory to a running appliance.
pub(super) fn appliance(cluster: &NewCluster, network: Option<&StaticAddress>) -> String {
    let NewHost { name, address } = &cluster.witness;
    let directory = format!("{}/{name}", cluster.name);
    let mut text = String::new();
    if cluster.hosts().iter().any(|it| it.address.is_name()) {
        text += &format!(
            "\nSo that the appliance needs no DNS, write a line ADDRESS NAME for each host name into\n\
             {directory}/hosts.\n"
        );
    }
    text += &format!(
        "\nTo let the appliance accept the signed updates of releases, add the second line of the\n\
         release's minisign.pub to the list appliance.update_keys in {directory}/pg-witness.json.\n\
         This is optional, and downloads nothing; see pg-witness help card-publishing.\n"
    );
    let heading = format!(
        "For {name} ({address}), run these commands here as root. They erase the SD card /dev/sdX.\n\
         The image is for a Raspberry Pi 4 (recommended) or 3; pg-witness help card lists the others"
    );
    let commands = [
        Commands::check_for_an_appliance(&format!("{directory}/pg-witness.json")),
        format!("xz -dkf {IMAGE}.xz && dd if={IMAGE} of=/dev/sdX bs=4M conv=fsync"),
        format!(
            "udevadm settle && mount -L PGWITNESS /mnt && cp {directory}/* /mnt/ && umount /mnt"
        ),
    ];
    text += &block(&heading, &commands);
    text += "\nInsert the card, connect the network cable, and power on.\n";
    if network.is_none() {
        text += "Reserve the address in your DHCP server; the appliance's console shows its MAC address.\n";
    }
    if cluster.tls {
        text += "The appliance needs an NTP server to verify certificates.\n";
    }
    if cfg!(feature = "tls") {
        text += &format!(
            "Keep {directory} and {}/{OPERATOR_KEY_FILE}. To change the appliance later, edit that directory and\n\
             run pg-witness appliance configure {directory}\n",
            cluster.name
        );
    }
    text
}

/// Returns the commands that start the container on a host with Docker.
pub(super) fn container(cluster: &NewCluster) -> Vec<String> {
    let (host, version) = (&cluster.witness, env!("CARGO_PKG_VERSION"));
    let (install, name) = (format!("install -b -o {CONTAINER_USER} -m 600"), &host.name);
    let mut commands = vec![format!(
        "{install} -D {name}/pg-witness.json {DEFAULT_FILE}"
    )];
    if cluster.tls {
        let certificates = certificates(host);
        commands.push(format!(
            "{install} {certificates} {name}/token {CONFIG_DIRECTORY}/"
        ));
    }
    commands.extend(open_firewall(cluster, host, &[RAFT_PORT]));
    commands.extend([
        format!("docker load -i pg-witness-{version}-oci.tar"),
        format!(
            "docker run -d --name pg-witness --restart unless-stopped --network host \
             --read-only --cap-drop ALL --security-opt no-new-privileges \
             --log-opt max-size=10m --log-opt max-file=3 \
             -v pg-witness:/var/lib/pg-witness -v {CONFIG_DIRECTORY}:{CONFIG_DIRECTORY}:ro \
             pg-witness:{version}-$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/; s/armv7l/armv7/')"
        ),
    ]);
    commands
}
