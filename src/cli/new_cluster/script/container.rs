//! The script of a witness that runs in a container of Docker or Podman. Pure.

use super::{END_OF_CHECKS, Step, begin_witness, configure};
use crate::cli::new_cluster::args::NewCluster;

/// The user of the container image.
const CONTAINER_USER: &str = "65532";

pub(super) fn steps(cluster: &NewCluster) -> Vec<Step> {
    let version = env!("CARGO_PKG_VERSION");
    // The first line is for shellcheck.
    let engine = include_str!("container.sh").lines().skip(1);
    let load = format!("load_image ../pg-witness-{version}-oci.tar pg-witness:{version}");
    let mut start = configure(cluster, &cluster.witness, CONTAINER_USER, &[]);
    start.push(format!("start_container pg-witness:{version}"));
    let mut steps = begin_witness(cluster);
    steps.extend([
        Step("Select the engine.", engine.map(Into::into).collect()),
        Step("Load the image.", vec![END_OF_CHECKS.into(), load]),
        Step("Start the witness.", start),
    ]);
    steps
}
