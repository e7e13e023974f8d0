//! The files of a server that the commands install.

/// The directory of Patroni's file, its certificates and the wrappers.
pub const PATRONI_DIRECTORY: &str = "/etc/patroni";

/// The script through which Patroni starts PostgreSQL.
pub const POSTGRES_WRAPPER: &str = "/etc/patroni/postgres";

/// Lists the addresses and tablespaces without which PostgreSQL may start.
pub const NOT_REQUIRED: &str = "/etc/patroni/not-required";

/// The commit guard. No package owns it, so it outlasts a downgrade or a removal.
pub const GUARD_MODULE: &str = "/etc/patroni/commit-guard.so";

/// Sets `session_preload_libraries` for a server that has started without the guard. The wrapper empties it.
pub const GUARD_SESSION_FILE: &str = "/etc/patroni/commit-guard.conf";

/// The settings for this host's memory. A rewind or a new copy would replace a file in the data directory.
pub const MEMORY_FILE: &str = "/etc/patroni/memory.conf";

/// The parent of a directory for each cluster with an unfinished task of `pg-witness cluster`.
pub const TASKS_DIRECTORY: &str = "/var/lib/pg-witness-task";

/// Patroni's copy of the certificate in [`LOOPBACK_KEY_PAIR`](crate::config::LOOPBACK_KEY_PAIR).
pub const LOOPBACK_CERTIFICATE: &str = "/etc/patroni/loopback.crt";
