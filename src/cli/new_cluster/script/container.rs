//! The script of a witness that runs in a container. Pure.

use super::{Step, check_witness, configure};
use crate::cli::new_cluster::args::NewCluster;
use crate::config::CONFIG_DIRECTORY;

/// The user of the container image.
const CONTAINER_USER: &str = "65532";

pub(super) fn steps(cluster: &NewCluster) -> Vec<Step> {
    let version = env!("CARGO_PKG_VERSION");
    let image = format!("../pg-witness-{version}-oci.tar");
    let load = vec![
        format!("require_present 'Copy the container image beside this directory' {image}"),
        format!("docker load -i {image}"),
        // On 32-bit Raspberry Pi OS, uname reports the architecture of the 64-bit kernel.
        "architecture=$(docker version -f '{{.Server.Arch}}' | sed 's/arm$/armv7/')".into(),
    ];
    let mut start = configure(cluster, &cluster.witness, CONTAINER_USER, &[]);
    start.push(format!(
        "docker start pg-witness 2>/dev/null || docker run -d --name pg-witness --restart unless-stopped \\\n    \
         --network host --read-only --cap-drop ALL --security-opt no-new-privileges \\\n    \
         --log-opt max-size=10m --log-opt max-file=3 \\\n    \
         -v pg-witness:/var/lib/pg-witness -v {CONFIG_DIRECTORY}:{CONFIG_DIRECTORY}:ro \"pg-witness:{version}-$architecture\""
    ));
    start.push("await 60 docker exec pg-witness /pg-witness alive || refuse 'the witness does not run; see docker logs pg-witness'".into());
    vec![
        check_witness(cluster),
        Step("Load the image.", load),
        Step("Start the witness.", start),
    ]
}
