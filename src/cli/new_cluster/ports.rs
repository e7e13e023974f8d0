//! The ports of a generated cluster.

pub(super) const RAFT_PORT: u16 = 2222;
pub(super) const ETCD3_PORT: u16 = 2379;
pub(super) const POSTGRESQL_PORT: u16 = 5432;
pub(super) const REST_API_PORT: u16 = 8008;
pub(super) const STATUS_PORT: u16 = 8272;
