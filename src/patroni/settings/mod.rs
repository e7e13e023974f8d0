//! Settings that affect a failover, from Patroni's dynamic configuration or from a server.

pub mod catch_up;
mod disposable_slots;
mod fast_failover;
mod local_login;
mod postgresql;
pub mod pre_promote;
mod recovery;
mod timers;
pub(crate) mod values;

pub use self::disposable_slots::DisposableSlots;
pub use self::fast_failover::{FastFailoverSetting, StallTimeout};
pub use self::local_login::{IDENT_MAP, LocalLogin};
pub(super) use self::postgresql::PRIMARY_PARAMETERS;
pub use self::postgresql::{PostgresSettings, SynchronousCommit};
pub use self::recovery::{REWIND_SLOT, RecoverySettings};
pub use self::timers::Timers;
