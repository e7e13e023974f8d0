//! Finds the configuration on a card that lacks it in the expected place. A file counts by its content,
//! so any name, directory and FAT partition is covered.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};

use pg_witness::appliance::remote::REPORT_FILE;
use pg_witness::config::shown;

use crate::disks::ImagedDisk;
use crate::{FILE, mounts, system};

/// The configuration in a new image.
const TEMPLATE: &str = include_str!("../../../card/pg-witness.json");

/// The files of the image that mention settings.
const OWN_FILES: [&str; 2] = [REPORT_FILE, "pg-witness.example.txt"];

/// These limits keep the search far below the watchdog's timeout.
const ENTRIES_MAX: usize = 300;
const READ_BYTES_MAX: u64 = 8 << 10;

/// Returns the cause and the remedy if `pg-witness.json` is absent, or is still that of the image.
pub(super) fn missing_file(disk: &ImagedDisk) -> Option<String> {
    let text = mounts::read_aside(&disk.boot, |it| Ok(beginning(&it.join(FILE)))).ok()?;
    if text.is_some_and(|it| it != TEMPLATE) {
        return None;
    }
    let drives = [
        (Some(disk.boot.clone()), "PGWITNESS"),
        (disk.partition(system::RESERVE), "PGW-RESERVE"),
    ];
    let found = drives.into_iter().find_map(|(device, label)| {
        let path = mounts::read_aside(&device?, |it| Ok(find(it))).ok()??;
        Some(format!(
            "The configuration has a wrong name or place: it is {} on the drive {label}. It must replace {FILE} at the top of the drive PGWITNESS, with the witness's other files beside it. Windows can hide an extension such as .txt.",
            shown(&path.to_string_lossy())
        ))
    });
    Some(found.unwrap_or_else(|| {
        format!(
            "The card has no configuration. Copy the witness's files from pg-witness new-cluster, including {FILE}, to the top of the drive PGWITNESS. Or write the image that the witness's install.sh prepares."
        )
    }))
}

/// Returns the relative path of a witness's configuration below `root`. A server's has `etcd3`.
fn find(root: &Path) -> Option<PathBuf> {
    let mut queue = VecDeque::from([PathBuf::new()]);
    for _ in 0..ENTRIES_MAX {
        let path = queue.pop_front()?;
        let text = beginning(&root.join(&path)).unwrap_or_default();
        if text.contains("self_addr") && text.contains("clusters") && !text.contains("etcd3") {
            return Some(path);
        }
        let entries = fs::read_dir(root.join(&path))
            .into_iter()
            .flatten()
            .flatten();
        let names = entries
            .take(ENTRIES_MAX)
            .filter_map(|it| it.file_name().into_string().ok());
        // A deleted file is in a hidden directory.
        let names = names.filter(|it| !it.starts_with(['.', '$']) && !OWN_FILES.contains(&&**it));
        queue.extend(names.map(|it| path.join(it)));
    }
    None
}

/// Returns the beginning of a file.
fn beginning(file: &Path) -> Option<String> {
    let mut bytes = Vec::new();
    File::open(file)
        .ok()?
        .take(READ_BYTES_MAX)
        .read_to_end(&mut bytes)
        .ok()?;
    Some(pg_witness::util::text::decode_lossy(&bytes).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configuration_is_found_by_its_content() {
        const WITNESS: &str = r#"{"clusters": [{"self_addr": "a:1"}]}"#;
        let marked = format!("\u{feff}{WITNESS}");
        for (path, text, is_found) in [
            ("pg-witness (1).json", WITNESS, true),
            ("orders/witness/pg-witness.json", WITNESS, true),
            ("config.txt", &marked, true),
            (
                "orders/pg1/pg-witness.json",
                &format!("{WITNESS} etcd3"),
                false,
            ),
            (".Trashes/pg-witness.json", WITNESS, false),
            ("pg-witness.example.txt", WITNESS, false),
            (FILE, TEMPLATE, false),
        ] {
            let card = tempfile::tempdir().unwrap();
            let file = card.path().join(path);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
            assert_eq!(find(card.path()), is_found.then(|| path.into()));
        }
    }
}
