use super::*;
use crate::config::{self, Env};
use crate::disk::directory::HARD_STATE;

const GENERATED: &str = "/var/lib/pg-witness/orders";

/// An appliance in a temporary directory. The content of `hard-state` stands for the last vote.
struct Card {
    root: tempfile::TempDir,
    clusters: Vec<ClusterConfig>,
}

impl Card {
    fn new(data_dirs: &[&str]) -> Self {
        let mut card = Self {
            root: tempfile::tempdir().unwrap(),
            clusters: Vec::new(),
        };
        fs::create_dir_all(card.path("/data")).unwrap();
        card.configure(data_dirs);
        card.reboot();
        card
    }

    fn configure(&mut self, data_dirs: &[&str]) {
        let clusters = (1..).zip(data_dirs).map(|(n, data_dir)| {
            format!(
                r#"{{"name": "c{n}", "self_addr": "10.0.0.9:{n}", "partner_addrs": ["10.0.0.1:{n}"],
                    "data_dir": "{data_dir}"}}"#
            )
        });
        let text = format!(
            r#"{{"clusters": [{}]}}"#,
            Vec::from_iter(clusters).join(",")
        );
        let config = config::load_unwritten(&self.path("/boot/c.json"), &text, &Env::default());
        self.clusters = config.unwrap().clusters;
    }

    fn path(&self, path: impl AsRef<Path>) -> PathBuf {
        Appliance {
            root: self.root.path(),
        }
        .resolve(path)
    }

    /// Erases the RAM.
    fn reboot(&self) {
        for entry in fs::read_dir(self.root.path()).unwrap() {
            let path = entry.unwrap().path();
            if !path.ends_with("data") {
                let removed = fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path));
                removed.unwrap();
            }
        }
        fs::create_dir(self.path("/tmp")).unwrap();
    }

    /// Returns the configured directories.
    fn in_ram(&self) -> Vec<PathBuf> {
        let directories = self.clusters.iter();
        directories.map(|it| self.path(&it.data_dir)).collect()
    }

    /// Returns the directories that the witness uses, which a reload must not change.
    fn start(&self) -> Vec<PathBuf> {
        let appliance = Appliance {
            root: self.root.path(),
        };
        let [mut started, mut reloaded] = [self.clusters.clone(), self.clusters.clone()];
        appliance.relocate(&mut started).unwrap();
        appliance.redirect(&mut reloaded);
        assert_eq!(started, reloaded);
        started.iter().map(|it| self.path(&it.data_dir)).collect()
    }
}

/// Stores `new` as the vote of every cluster. Returns the previous vote, which is the same for all.
fn vote(directories: &[PathBuf], new: &str) -> Option<String> {
    let replace = |directory: &PathBuf| {
        create_folder(directory).unwrap();
        let previous = fs::read_to_string(directory.join(HARD_STATE)).ok();
        fs::write(directory.join(HARD_STATE), new).unwrap();
        previous
    };
    let mut previous: Vec<_> = directories.iter().map(replace).collect();
    previous.dedup();
    assert_eq!(previous.len(), 1, "{directories:?}: {previous:?}");
    previous.remove(0)
}

#[test]
fn only_a_directory_in_ram_is_relocated() {
    for (data_dir, expected) in [
        (GENERATED, Some("var/lib/pg-witness/orders")),
        ("state/./orders", Some("state/orders")),
        ("/data/../../run/orders", Some("run/orders")),
        ("/database", Some("database")),
        (".", Some("")),
        ("/data/orders", None),
        ("data/orders", None),
        ("/boot/orders", None),
    ] {
        let expected = expected.map(|it| Path::new("/data/relocated/root").join(it));
        assert_eq!(location_on_appliance(Path::new(data_dir)), expected);
    }
}

#[test]
fn vote_survives_a_restart_and_a_reboot() {
    for data_dirs in [
        &[GENERATED][..],
        &[
            GENERATED,
            "/var/lib/pg-witness/billing",
            "/srv/x",
            "/data/x",
        ],
        &["/state", "/state/nested", "relative"],
        &["/tmp/orders", "/run/a/b"],
        &["/tmp"],
        &["."],
    ] {
        let card = Card::new(data_dirs);
        assert_eq!(vote(&card.start(), "1"), None);
        assert_eq!(vote(&card.start(), "2").unwrap(), "1");
        card.reboot();
        assert_eq!(vote(&card.start(), "3").unwrap(), "2");
    }
}

#[test]
fn link_of_version_0_9_leads_to_the_same_state() {
    let card = Card::new(&[GENERATED]);
    let var = card.path(STORED).join("var");
    create_folder(&var).unwrap();
    std::os::unix::fs::symlink(var, card.path("/var")).unwrap();
    vote(&card.in_ram(), "1");
    assert_eq!(vote(&card.start(), "2").unwrap(), "1");
    assert_eq!(vote(&card.in_ram(), "3").unwrap(), "2");
}

#[test]
fn vote_in_ram_outdates_the_stored_state() {
    let card = Card::new(&[GENERATED]);
    vote(&card.start(), "1");
    vote(&card.in_ram(), "2");
    assert_eq!(vote(&card.start(), "3").unwrap(), "2");
    card.reboot();
    assert_eq!(vote(&card.start(), "4"), None);
}

#[test]
fn reverted_edit_of_data_dir_does_not_revive_old_state() {
    let mut card = Card::new(&[GENERATED]);
    for data_dir in [GENERATED, "/data/c1", GENERATED, "/data/c1", GENERATED] {
        card.configure(&[data_dir]);
        card.reboot();
        assert_eq!(vote(&card.start(), data_dir), None);
    }
    card.configure(&["/data/relocated/root/var/lib/pg-witness/orders"]);
    card.reboot();
    assert_eq!(vote(&card.start(), "next").unwrap(), GENERATED);
}

#[test]
fn state_stays_in_ram_if_it_cannot_be_stored() {
    let card = Card::new(&[GENERATED]);
    // A directory cannot be created below a file.
    fs::write(card.path("/data/relocated"), "").unwrap();
    assert_eq!(card.start(), card.in_ram());
}

#[test]
fn tmpfs_is_volatile_and_so_are_its_future_subdirectories() {
    assert!(is_volatile(Path::new("/dev/shm/missing/orders")));
    assert!(!is_volatile(Path::new("/proc/missing/orders")));
}
