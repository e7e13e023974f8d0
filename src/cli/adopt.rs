//! `pg-witness adopt --accept-loss CLUSTER`: lets a witness vote that lost its
//! state, when nobody can prove that nothing is lost (S7).

use super::configured::with_cluster;
use super::failure::Failure;
use crate::config::Config;
use crate::disk;
use crate::driver::derive_keys;
use crate::driver::offline::{self, Adopted};

/// Adopts what the log of the cluster `name` holds now.
pub fn main(config: &Config, name: &str) -> Result<(), Failure> {
    let adopted = with_cluster(config, name, async |cluster, worker| {
        let adopted = async {
            // This witness itself, if it runs, is named by the error of its folder.
            if !disk::is_in_use(&cluster.data_dir) {
                let keys = derive_keys(cluster.password.clone()).await;
                offline::ensure_address_is_free(cluster, &keys).await?;
            }
            offline::adopt(cluster, worker).await
        };
        adopted.await.map_err(|error| error.to_string())
    })?;
    match adopted {
        Adopted::Now(last) => println!(
            "{name}: adopted a log that ends with entry {last}. Start the witness: it votes now. \
             DCS writes that only the lost state or an unreachable server held are lost."
        ),
        Adopted::Already(last) => println!(
            "{name}: this witness is a voter already, and its log ends with entry {last}. Nothing \
             was lost, and its state is unchanged."
        ),
    }
    Ok(())
}
