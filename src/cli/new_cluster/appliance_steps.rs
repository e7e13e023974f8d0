//! The printed steps for a witness that is an appliance. Pure.

use super::args::NewCluster;
use super::host::NewHost;
use super::platform::StaticAddress;
use super::ports::STATUS_PORT;
use super::script::{self, IMAGE};
use super::text::block;
use crate::appliance::remote::keys::OPERATOR_KEY_FILE;

/// Returns the steps from the generated directory to a running appliance.
pub(super) fn text(cluster: &NewCluster, network: Option<&StaticAddress>) -> String {
    let NewHost { name, address, .. } = &cluster.witness;
    let directory = format!("{}/{name}", cluster.directory());
    let mut text = format!(
        "\nIf {address} is an appliance that already runs, skip its steps below, and run\n\
         pg-witness appliance add-site DIRECTORY {directory}, where DIRECTORY is your copy of its files.\n"
    );
    if cluster.hosts().iter().any(|it| it.address.is_name()) {
        text += &format!(
            "\nSo that the appliance needs no DNS, write a line ADDRESS NAME for each host name into\n\
             {directory}/hosts.\n"
        );
    }
    text += &format!(
        "\nTo let the appliance accept the signed updates of releases, add the second line of the\n\
         release's minisign.pub to the list appliance.update_keys in {directory}/pg-witness.json.\n\
         This is optional, and downloads nothing; see pg-witness help installing-an-update.\n"
    );
    if network.is_none() {
        text += &format!(
            "\nThe appliance uses DHCP. After its first boot, reserve {address} for the MAC address that your\n\
             router lists, and restart it. With --static-address, one boot is enough.\n"
        );
    }
    let heading = format!(
        "For {name} ({address}), download the image for a Raspberry Pi 4 or 3; pg-witness help appliance/installation says\n\
         from where, and lists the others. Then prepare a copy of it here"
    );
    text += &block(
        &heading,
        &[format!("sh {directory}/{} {IMAGE}", script::NAME)],
    );
    text += &format!(
        "\nWrite {directory}.img to an SD card of at least 32 GB, on any computer. In Raspberry Pi Imager, choose \"Use custom\".\n\
         On Linux, unmount the card /dev/sdX, and overwrite it: dd if={directory}.img of=/dev/sdX bs=4M conv=fsync\n\
         Insert the card, connect the network cable, and power on.\n"
    );
    let scheme = if cluster.tls { "https" } else { "http" };
    text += &format!(
        "To see its status page, open {scheme}://{}/ and enter the token from {directory}/token.\n",
        address.with_port(STATUS_PORT)
    );
    if cluster.tls {
        text += "The appliance needs an NTP server to verify certificates.\n";
    }
    text + &format!(
        "Keep {directory} and {}/{OPERATOR_KEY_FILE}. To change the appliance later, edit that directory and\n\
             run pg-witness appliance configure {directory}\n",
        cluster.directory()
    )
}
