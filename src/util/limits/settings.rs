//! Limits for the configuration and the appliance.

use super::EVENTS_MAX;

/// Largest configuration file or variable, in bytes: 1 KiB for each of [`CLUSTERS_MAX`] clusters.
pub const CONFIG_BYTES_MAX: usize = 1 << 20;

/// Deepest nesting of a configuration, aliases included.
pub const CONFIG_DEPTH_MAX: usize = 64;

/// Most keys and values of a YAML configuration, including the copies that anchors and aliases make.
pub const CONFIG_VALUES_MAX: usize = 65_536;

/// Most bytes of text that YAML anchors and aliases may copy.
pub const CONFIG_COPIED_MAX: usize = 1 << 20;

/// Most elements that are read of one JSON list. Each setting has a lower limit of its own.
pub const CONFIG_LIST_MAX: usize = 4096;

/// Most files read from a configuration folder.
pub const CONFIG_FILES_MAX: usize = 64;

/// Most clusters one process serves.
pub const CLUSTERS_MAX: usize = 1024;

/// Most partners of one cluster.
pub const PARTNERS_MAX: usize = 64;

/// Longest cluster name, in bytes.
pub const CLUSTER_NAME_BYTES_MAX: usize = 64;

/// Largest password file, in bytes.
pub const PASSWORD_BYTES_MAX: usize = 4096;

/// Longest time that may be configured, in seconds: a day.
pub const SECONDS_MAX: f64 = 86_400.0;

/// Longest name of a host, in bytes: DNS' own, and room for an IPv6 zone.
pub const HOST_BYTES_MAX: usize = 255;

/// Name or time servers in one list, and addresses taken of one DHCP option.
pub const SERVERS_MAX: usize = 8;

/// Most events of PID 1 that are shown with the witness's events: half of all that are kept.
pub const BOARD_EVENTS_MAX: usize = EVENTS_MAX / 2;

/// Longest name of a zone, in bytes.
pub const ZONE_BYTES_MAX: usize = 64;

/// Largest update that a board takes, with its signature, in bytes: the binary has up to 8 MB, and an
/// OS image 20 to 30 MB.
pub const PROGRAM_BYTES_MAX: usize = 40 << 20;

/// Most files that `appliance configure` sends.
pub const REMOTE_FILES_MAX: usize = 64;

/// Largest total size of those files, in bytes.
pub const REMOTE_BYTES_MAX: usize = 2 << 20;

/// Largest request to an appliance, in bytes: the files, with their names and a signature.
pub const REMOTE_REQUEST_BYTES_MAX: usize = REMOTE_BYTES_MAX + (64 << 10);

/// Largest part of an update in one request, in bytes: encrypted, it fits
/// [`HELLO_BYTES_MAX`](super::HELLO_BYTES_MAX).
pub const PROGRAM_PART_BYTES: usize = 8 << 10;

/// Most secrets in the file of the seal, and most tags that are read from one seal.
pub const SEAL_SECRETS_MAX: usize = 8;
