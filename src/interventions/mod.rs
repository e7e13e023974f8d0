//! The rules by which pg-witness overrides Patroni. Without them, it would store Patroni's keys as etcd does.
//!
//! The table lists every way in which we move or withhold the leader key, or change what Patroni is told.
//! All rules need `etcd3:`. `src/SAFETY.md` has the safety rules, and `util::bugs` the planted bugs.
//!
//! | rule | enabled by | acts when | effect | safety rule | planted bugs |
//! |---|---|---|---|---|---|
//! | [`fast_failover`] | `fast_failover` | the primary's host is unreachable, or its Patroni and PostgreSQL have exited | rewrites `sync`, and writes the standby's name into the leader key, or deletes that key | S26 | `release-without-rewrite`, `release-ignores-renewal`, `release-without-settling` |
//! | [`isolated_primary`] | `fast_failover` | the primary's host reaches neither other host | refuses to renew Patroni's lease | S26 | none, because safety does not depend on it |
//! | [`fast_failover::lost_standby`] | `fast_failover` | the synchronous standby's host is unreachable | deletes that standby's member key | S26 | `removal-without-witness` |
//! | [`wake`] | `synchronous_mode: true` | `sync` disagrees with the member keys | shows the primary's Patroni a `config` with final spaces | S19 | none, because safety does not depend on it |
//! | [`stall_failover`] | `stall_timeout` | the primary cannot commit for that time | rewrites `sync`, and writes the standby's name into the leader key | S29 | those of fast failover |
//! | [`sync_check`] | `probe.sync_check` | Patroni names a first synchronous standby before commits wait for it | refuses that write of `sync` | S30 | `sync-without-proof` |
//! | [`commit_mark`] | `probe.sync_check` | a server without the latest mark asks to lead | refuses that request, and deletes that server's leader key | S33 | `mark-ignored`, `refusal-forgotten` |
//! | [`hold`] | `probe.sync_check` | an operator lets a server lead without the mark | keeps the other server from being started or rewound | S34 | `last-copy-rewound` |
//! | [`old_primary`] | always | a server that may lack commits claims the free leader key, or one that `recover` has not chosen | refuses the key | S27, S28 | `old-primary-retakes-key` |
//! | [`old_primary::held_key`] | always | Patroni overwrites another server's leader key without a condition | refuses that write | S19 | none |
//! | [`old_primary::replaced_group`] | always | the Raft group that has replaced ours has another primary | shows a free leader key, and refuses every write | S28 | none |
//! | [`seal`](crate::seal) | the file `CLUSTER.seal` | `config`, `members/*` or `failsafe` has a value that no server has written | hides that value, and restores the last verified `config` | S35 | `seal-not-verified` |
//!
//! Apart from these rules and Patroni's own writes, the leader key changes only when its `ttl` expires (S8), or
//! when an operator runs `dcs delete` or `recover`. `cli::watch_shutdown` can request or abort a shutdown that Patroni has
//! decided on, but touches no key.
//!
//! In each directory, `mod.rs` has the pure rule and the other files any I/O. `api::etcd3` turns a refusal into
//! etcd's response. `failover::arming` decides whether fast and stall failover are armed, and when a stall
//! has lasted long enough, because the status reports both. [`key_transfer`] has the writes that they share. The seal is a
//! lower module, because the status and the probes also use it.

pub(crate) mod commit_mark;
mod fast_failover;
mod hold;
mod isolated_primary;
mod key_transfer;
pub(crate) mod old_primary;
mod stall_failover;
mod sync_change;
mod sync_check;
mod task;
mod wake;

pub use self::task::Interventions;
pub use self::wake::Wakes;
