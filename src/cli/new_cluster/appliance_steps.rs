//! The printed steps for a witness that is an appliance. Pure.

use super::args::{NewCluster, NewHost};
use super::platform::StaticAddress;
use super::text::block;
use crate::appliance::remote::keys::OPERATOR_KEY_FILE;
use crate::config::Commands;

/// The recommended appliance image, once it is unpacked.
const IMAGE: &str = "pg-witness-pi-lts.img";

/// Returns the steps from the generated directory to a running appliance.
pub(super) fn text(cluster: &NewCluster, network: Option<&StaticAddress>) -> String {
    let NewHost { name, address, .. } = &cluster.witness;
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
         This is optional, and downloads nothing; see pg-witness help appliance-updates.\n"
    );
    let heading = format!(
        "For {name} ({address}), run these commands here as root. They erase the SD card /dev/sdX; unmount it first.\n\
         The image is for a Raspberry Pi 4 (recommended) or 3; pg-witness help appliance lists the others"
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
