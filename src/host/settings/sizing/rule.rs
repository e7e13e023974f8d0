//! The formula of each setting that depends on a host's size. Pure. All sizes are in MB.

use crate::config::ConfigError;
use crate::host::Document;
use crate::patroni::settings::values::megabytes;
use crate::util::json::Object;

/// The connections of applications before the sizing, and at least afterwards.
const CONNECTIONS_MIN: i64 = 100;

/// The slots that only `pg_rewind` and the checks can use.
pub const RESERVED_CONNECTIONS: i64 = 15;

/// The values that `new-cluster` writes. They suit any host, and only they are replaced by the sizing.
pub const UNSIZED_CONNECTIONS: i64 = CONNECTIONS_MIN + RESERVED_CONNECTIONS;
pub const UNSIZED_WAL_KEEP: &str = "1GB";
pub const UNSIZED_SLOT_LIMIT: &str = "4GB";

/// PostgreSQL's default of `max_wal_size`.
const DEFAULT_WAL: i64 = 1024;

const BOOTSTRAP: &str = "bootstrap.dcs.postgresql.parameters";

/// The file system of `pg_wal`.
#[derive(Debug, Clone, Copy)]
pub struct Disk {
    pub size: i64,
    pub free: i64,
    /// The size of `pg_wal`, if the server has a database.
    pub wal: Option<i64>,
}

impl Disk {
    /// Returns the size to which the WAL can grow, with a quarter of the free space to spare.
    fn wal_room(self) -> i64 {
        self.wal.map_or(self.size, |it| it + self.free * 3 / 4)
    }

    fn max_wal_gb(self) -> i64 {
        (self.size / 16 / 1024).clamp(1, 4)
    }

    /// Returns `max_slot_wal_keep_size`. The server keeps `least` in any case.
    fn slot_limit(self, least: i64) -> i64 {
        (self.size / 4).min(self.wal_room()).max(least)
    }
}

/// Returns the `wal_keep_size` with which `pg_rewind` finds the last common checkpoint.
pub fn wal_keep_size(present: i64, max_wal_size: i64) -> i64 {
    present.max(max_wal_size)
}

/// Returns the `wal_keep_size` that can replace the rewind slot, or the reason why the slot must stay. `chosen` is
/// the value in the dynamic configuration, and `present` the one in effect.
pub fn in_place_of_slot(
    chosen: Option<i64>,
    present: i64,
    max_wal: i64,
    disk: Disk,
) -> Result<i64, &'static str> {
    let wanted = wal_keep_size(present, max_wal);
    match chosen {
        Some(size) if size < max_wal => Err("your wal_keep_size is below max_wal_size"),
        Some(size) => Ok(size),
        None if disk.wal_room() < wanted + max_wal => {
            Err("this disk has too little free space for wal_keep_size")
        }
        None => Ok(wanted),
    }
}

/// Returns the lines of the memory file.
pub(super) fn memory_settings(memory: i64) -> [String; 3] {
    [
        ("shared_buffers", ((memory - 512) / 4).clamp(128, 8192)),
        ("effective_cache_size", memory * 3 / 4),
        ("maintenance_work_mem", (memory / 16).clamp(64, 1024)),
    ]
    .map(|(name, size)| format!("{name} = {size}MB"))
}

/// Sets the limits for both servers in Patroni's file, unless the operator has chosen them. Returns those
/// that the file then has. A converted server has brought its own, except for that of the slots.
pub(super) fn limit_bootstrap(
    file: &mut Document,
    memory: i64,
    disk: Disk,
) -> Result<Vec<String>, ConfigError> {
    let names = [
        "max_connections",
        "max_wal_size",
        "wal_keep_size",
        "max_slot_wal_keep_size",
    ];
    let keys = names.map(|it| format!("{BOOTSTRAP}.{it}"));
    let [connections, max_wal, wal_keep, slot_limit] = &keys;
    if file.has("bootstrap.initdb") {
        if file
            .get(connections)
            .is_none_or(|it| *it == UNSIZED_CONNECTIONS)
        {
            let reserves = file.has(&format!("{BOOTSTRAP}.reserved_connections"));
            let reserved = if reserves { RESERVED_CONNECTIONS } else { 0 };
            file.set(
                connections,
                (memory / 32).clamp(CONNECTIONS_MIN, 500) + reserved,
            )?;
        }
        let sized = format!("{}GB", disk.max_wal_gb()).into();
        let chosen = file.get(max_wal).cloned().unwrap_or(sized);
        file.set(max_wal, chosen.clone())?;
        if file.get(wal_keep).is_none_or(|it| it == UNSIZED_WAL_KEEP) {
            file.set(wal_keep, chosen)?;
        }
    }
    if file.text(slot_limit) == Some(UNSIZED_SLOT_LIMIT) {
        let kept = [max_wal, wal_keep].map(|it| size(file, it).unwrap_or_default());
        let least = wal_keep_size(kept[1], kept[0]);
        file.set(slot_limit, format!("{}MB", disk.slot_limit(least)))?;
    }
    let values = names.iter().zip(&keys);
    let values = values.filter_map(|(name, key)| Some(format!("{name} = {}", file.get(key)?)));
    Ok(values.map(|it| it.replace('"', "")).collect())
}

/// Returns a warning with its remedy if another server has sized the WAL for a much larger disk.
pub(super) fn disk_warning(dynamic: &Document, disk: Disk) -> Option<String> {
    let [keep, slots, max_wal] = ["wal_keep_size", "max_slot_wal_keep_size", "max_wal_size"]
        .map(|it| size(dynamic, &format!("postgresql.parameters.{it}")).unwrap_or(DEFAULT_WAL));
    let (wal, own) = (keep.max(slots) + max_wal, disk.max_wal_gb() * 1024);
    let (size, own_slots) = (disk.size, disk.slot_limit(own));
    (wal > size / 2 && wal > own_slots + own).then(|| {
        format!(
            "the cluster's settings allow {wal} MB of WAL, and this server's disk has only {size} MB. To lower them, run:\n    \
             patronictl edit-config --force -p max_wal_size={own}MB -p wal_keep_size={own}MB -p max_slot_wal_keep_size={own_slots}MB"
        )
    })
}

/// Returns the value of a parameter whose own unit is the megabyte.
pub fn size(file: &Document, key: &str) -> Option<i64> {
    let json = format!(r#"{{"size": {}}}"#, file.get(key)?);
    megabytes(&Object::parse(&json)?, &["size"]).map(i64::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    const EMPTY: Disk = Disk {
        size: 100_000,
        free: 99_000,
        wal: None,
    };

    fn limits(initdb: &str, parameters: &str, disk: Disk) -> String {
        let text = format!(
            "bootstrap: {{{initdb} dcs: {{postgresql: {{parameters: {{{parameters}}}}}}}}}"
        );
        let mut file = Document::parse("file", &text).unwrap();
        let first = limit_bootstrap(&mut file, 8192, disk).unwrap();
        assert_eq!(limit_bootstrap(&mut file, 8192, disk).unwrap(), first);
        Vec::from_iter(first.iter().filter_map(|it| it.split(' ').nth(2))).join(" ")
    }

    #[test]
    fn generated_limits_are_sized_and_edited_ones_stay() {
        let generated = "max_connections: 115, reserved_connections: 15, wal_keep_size: 1GB, max_slot_wal_keep_size: 4GB";
        for (old, new, expected) in [
            ("", "", "271 4GB 4GB 25000MB"),
            (
                "max_connections: 115, reserved_connections: 15,",
                "",
                "256 4GB 4GB 25000MB",
            ),
            ("115", "80", "80 4GB 4GB 25000MB"),
            ("size: 4GB", "size: 4096MB", "271 4GB 4GB 4096MB"),
            ("size: 4GB", "size: -1", "271 4GB 4GB -1"),
            ("1GB", "3GB", "271 4GB 3GB 25000MB"),
            ("1GB", "1GB, max_wal_size: 30GB", "271 30GB 30GB 30720MB"),
        ] {
            let parameters = generated.replacen(old, new, 1);
            assert_eq!(limits("initdb: [],", &parameters, EMPTY), expected, "{new}");
        }
    }

    #[test]
    fn slots_of_a_converted_server_fit_into_its_free_space() {
        let carried = "max_connections: 115, wal_keep_size: 1024MB, max_slot_wal_keep_size: 4GB";
        for (free, wal, limit) in [
            (60_000, 1000, 25_000),
            (20_000, 1000, 16_000),
            (4000, 20_000, 23_000),
            (1000, 16, 1024),
        ] {
            let wal = Some(wal);
            let found = limits("", carried, Disk { free, wal, ..EMPTY });
            assert_eq!(found, format!("115 1024MB {limit}MB"));
        }
    }
}
