//! The roles and passwords of a generated cluster.

use zeroize::Zeroizing;

use crate::host::key_pair::KeyPair;

/// The role in the probe's startup packet. PostgreSQL reserves names that begin with `pg_`.
pub(super) const PROBE_ROLE: &str = "pg_witness_probe";

/// The role with which the servers run the sync check and the write check.
pub(super) const WRITE_CHECK_ROLE: &str = "write_check";

/// The role of `pg_rewind`, which would otherwise need the superuser's password.
pub(super) const REWIND_ROLE: &str = "patroni_rewind";

/// The secrets of a cluster, which must need no escaping. The witness host gets only `raft` and
/// `status_token`.
#[derive(Default)]
pub(super) struct ClusterSecrets {
    pub(super) raft: Zeroizing<String>,
    pub(super) rewind: RolePassword,
    pub(super) replication: RolePassword,
    pub(super) rest_api: Zeroizing<String>,
    pub(super) etcd3: Zeroizing<String>,
    pub(super) status_token: Zeroizing<String>,
    pub(super) write_check: RolePassword,
    pub(super) key_pair: KeyPair,
}

#[derive(Default)]
pub(super) struct RolePassword {
    pub(super) plain: Zeroizing<String>,
    /// The SCRAM verifier, which keeps the password out of command lines and logs.
    pub(super) verifier: String,
}
