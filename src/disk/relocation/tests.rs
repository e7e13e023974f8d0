use super::*;
use crate::config::{self, Env};
use crate::disk::directory::HARD_STATE;

const GENERATED: &str = "/var/lib/pg-witness/orders";

/// An appliance in a temporary directory. The content of `hard-state` stands for the last vote.
struct Appliance {
    root: tempfile::TempDir,
    clusters: Vec<ClusterConfig>,
}

impl Appliance {
    fn new(data_dirs: &[&str]) -> Self {
        let mut appliance = Self {
            root: tempfile::tempdir().unwrap(),
            clusters: Vec::new(),
        };
        fs::create_dir_all(appliance.path("/data/update")).unwrap();
        appliance.configure(data_dirs);
        appliance.reboot();
        appliance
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
        Relocation::new(self.root.path(), &[]).resolve(path)
    }

    /// Erases the RAM. PID 1 rolls back a binary that was on trial.
    fn reboot(&self) {
        for entry in fs::read_dir(self.root.path()).unwrap() {
            let path = entry.unwrap().path();
            if !path.ends_with("data") {
                let removed = fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path));
                removed.unwrap();
            }
        }
        fs::create_dir(self.path("/tmp")).unwrap();
        self.end_trial();
    }

    fn begin_trial(&self) {
        fs::write(self.path("/data/update/trying"), "").unwrap();
    }

    fn end_trial(&self) {
        ignore_missing(fs::remove_file(self.path("/data/update/trying"))).unwrap();
    }

    /// Returns the directories that an older binary uses.
    fn start_old(&self) -> Vec<PathBuf> {
        let directories = self.clusters.iter();
        directories.map(|it| self.path(&it.data_dir)).collect()
    }

    /// Returns the directories that this binary uses.
    fn start_new(&self) -> Vec<PathBuf> {
        let mut clusters = self.clusters.clone();
        let relocation = Relocation::new(self.root.path(), &clusters);
        relocation.run(&mut clusters).unwrap();
        let resolve = |it: ClusterConfig| {
            if it.data_dir.starts_with(self.root.path()) {
                it.data_dir
            } else {
                self.path(it.data_dir)
            }
        };
        clusters.into_iter().map(resolve).collect()
    }

    /// Executes the first `count` steps. Returns `false` if there are fewer.
    fn start_new_and_stop_after(&self, count: usize) -> bool {
        let relocation = Relocation::new(self.root.path(), &self.clusters);
        let steps = plan::steps(relocation.found());
        for step in steps.iter().take(count) {
            relocation.execute(*step).unwrap();
        }
        count <= steps.len()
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
fn vote_survives_the_move_and_a_reboot() {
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
        let appliance = Appliance::new(data_dirs);
        vote(&appliance.start_old(), "1");
        appliance.begin_trial();
        assert_eq!(vote(&appliance.start_new(), "2").unwrap(), "1");
        appliance.end_trial();
        assert_eq!(vote(&appliance.start_new(), "3").unwrap(), "2");
        appliance.reboot();
        assert_eq!(vote(&appliance.start_new(), "4").unwrap(), "3");
        // An update of the OS image.
        appliance.reboot();
        appliance.begin_trial();
        assert_eq!(vote(&appliance.start_new(), "5").unwrap(), "4");
    }
}

#[test]
fn older_binary_continues_with_the_same_state_after_a_rollback() {
    for data_dirs in [&[GENERATED, "/var/lib/b/c"][..], &["/state"], &["/tmp/a/b"]] {
        let appliance = Appliance::new(data_dirs);
        vote(&appliance.start_old(), "1");
        appliance.begin_trial();
        vote(&appliance.start_new(), "2");
        assert_eq!(vote(&appliance.start_old(), "3").unwrap(), "2");
        assert_eq!(vote(&appliance.start_new(), "4").unwrap(), "3");
    }
}

#[test]
fn older_binary_finds_lost_state_where_no_link_is_possible() {
    for data_dir in ["/tmp/orders", "/tmp", "."] {
        let appliance = Appliance::new(&[data_dir]);
        vote(&appliance.start_old(), "1");
        appliance.begin_trial();
        vote(&appliance.start_new(), "2");
        assert!(appliance.start_old()[0].join(LOST).is_dir());
        assert_eq!(vote(&appliance.start_old(), "3"), None);
        assert_eq!(vote(&appliance.start_new(), "4").unwrap(), "3");
    }
}

#[test]
fn interrupted_move_never_leaves_an_outdated_vote() {
    let both = [false, true];
    for (loses_power, next_is_os_image) in both.into_iter().flat_map(|a| both.map(|b| (a, b))) {
        for count in 1.. {
            let appliance = Appliance::new(&[GENERATED]);
            // Stored state that is confirmed, and outdated by the time of the move.
            vote(&appliance.start_new(), "0");
            appliance.reboot();
            vote(&appliance.start_old(), "1");
            appliance.begin_trial();
            if !appliance.start_new_and_stop_after(count) {
                break;
            }
            if loses_power {
                appliance.reboot();
            }
            let before = vote(&appliance.start_old(), "2");
            assert!(matches!(before.as_deref(), None | Some("1")), "{count}");
            if next_is_os_image {
                appliance.reboot();
            }
            appliance.begin_trial();
            let expected = (!next_is_os_image).then(|| "2".to_owned());
            assert_eq!(vote(&appliance.start_new(), "3"), expected, "{count}");
        }
    }
}

#[test]
fn state_of_an_os_image_that_was_rolled_back_is_not_used_by_the_next() {
    let appliance = Appliance::new(&[GENERATED]);
    appliance.begin_trial();
    vote(&appliance.start_new(), "1");
    appliance.reboot();
    vote(&appliance.start_old(), "2");
    appliance.reboot();
    appliance.begin_trial();
    let directories = appliance.start_new();
    assert_eq!(vote(&directories, "3"), None);
    assert!(directories[0].join(LOST).is_dir());
}

#[test]
fn reverted_edit_of_data_dir_does_not_revive_old_state() {
    let mut appliance = Appliance::new(&[GENERATED]);
    for data_dir in [GENERATED, "/data/c1", GENERATED, "/data/c1", GENERATED] {
        appliance.configure(&[data_dir]);
        appliance.reboot();
        assert_eq!(vote(&appliance.start_new(), data_dir), None);
    }
    appliance.configure(&["/data/relocated/root/var/lib/pg-witness/orders"]);
    appliance.reboot();
    assert_eq!(vote(&appliance.start_new(), "next").unwrap(), GENERATED);
}

#[test]
fn state_stays_in_ram_if_it_cannot_be_stored() {
    let appliance = Appliance::new(&[GENERATED]);
    vote(&appliance.start_old(), "1");
    // A directory cannot be created below a file.
    fs::write(appliance.path(DIRECTORY), "").unwrap();
    assert_eq!(vote(&appliance.start_new(), "2").unwrap(), "1");
    assert!(!appliance.path("/var").is_symlink());
}

#[test]
fn tmpfs_is_volatile_and_so_are_its_future_subdirectories() {
    assert!(is_volatile(Path::new("/dev/shm/missing/orders")));
    assert!(!is_volatile(Path::new("/proc/missing/orders")));
}
