//! Restricts the running witness, so that an attacker who compromises it over the network gains
//! little. It cannot execute binaries, writes only to its state directories, and makes no system
//! call that only an administrator needs. A service manager or a container may restrict it further.
//!
//! * `prctl(2)`: `execve` grants no privileges, and other processes cannot read our memory;
//! * Landlock: files can be written only below the state directories, and the memory of other
//!   processes cannot be read;
//! * seccomp: the calls in [`REFUSED`] fail with "Operation not permitted". This is a deny list,
//!   because a C library that uses a new call must not make the witness lose its vote.

use std::io;
use std::path::PathBuf;

use landlock::{
    ABI, AccessFs, Ruleset, RulesetAttr as _, RulesetCreatedAttr as _, RulesetError, RulesetStatus,
    path_beneath_rules,
};
use libc::c_long;
use rustix::process::{DumpableBehavior, set_dumpable_behavior};
use rustix::thread::set_no_new_privs;
use seccompiler::{apply_filter_all_threads, sock_filter};

use super::Refusal;
use crate::appliance::host;
use crate::config::{Channel, ClusterConfig, Config, Source, appliance};
use crate::disk::create_folder;

/// System calls that execute a binary. The witness needs them only for `on_change`.
const PROGRAMS: [c_long; 2] = [libc::SYS_execve, libc::SYS_execveat];

/// Calls that the witness never makes.
const REFUSED: [c_long; 32] = [
    // Other processes.
    libc::SYS_ptrace,
    libc::SYS_process_vm_readv,
    libc::SYS_process_vm_writev,
    // File systems and namespaces.
    libc::SYS_mount,
    libc::SYS_umount2,
    libc::SYS_pivot_root,
    libc::SYS_chroot,
    libc::SYS_unshare,
    libc::SYS_setns,
    libc::SYS_swapon,
    libc::SYS_swapoff,
    libc::SYS_quotactl,
    libc::SYS_open_by_handle_at,
    libc::SYS_fanotify_init,
    // The kernel itself, and its interfaces that often have vulnerabilities.
    libc::SYS_init_module,
    libc::SYS_finit_module,
    libc::SYS_delete_module,
    libc::SYS_kexec_load,
    libc::SYS_reboot,
    libc::SYS_bpf,
    libc::SYS_perf_event_open,
    libc::SYS_userfaultfd,
    libc::SYS_io_uring_setup,
    libc::SYS_add_key,
    libc::SYS_request_key,
    libc::SYS_keyctl,
    // Settings of the host.
    libc::SYS_clock_settime,
    libc::SYS_settimeofday,
    libc::SYS_sethostname,
    libc::SYS_setdomainname,
    libc::SYS_acct,
    libc::SYS_personality,
];

/// The permissions that the process retains.
#[derive(Debug)]
pub struct Sandbox {
    writable: Vec<PathBuf>,
    runs_programs: bool,
}

impl Sandbox {
    /// Restricts this process permanently. It must still have a single thread. A restriction that
    /// the kernel does not support is logged, and is not an error.
    pub fn enter(config: &Config) -> Self {
        let mut writable = state_folders(config);
        // An appliance stores received updates on its data partition, wherever `data_dir` is.
        writable.extend(host::is_board().then(|| appliance::DATA.into()));
        let sandbox = Self {
            writable,
            runs_programs: runs_programs(config),
        };
        let missing = [
            set_no_new_privs(true)
                .err()
                .map(|error| format!("no_new_privs: {error}")),
            set_dumpable_behavior(DumpableBehavior::NotDumpable)
                .err()
                .map(|error| format!("cannot disable core dumps: {error}")),
            sandbox.restrict_files().err(),
            refuse_calls(sandbox.runs_programs)
                .err()
                .map(|error| format!("seccomp: {error}")),
        ];
        match missing.into_iter().flatten().collect::<Vec<_>>().join("; ") {
            missing if missing.is_empty() => log::info!("sandbox: complete"),
            missing => log::info!(
                "sandbox: not complete: {missing}; the witness works normally, with fewer restrictions"
            ),
        }
        sandbox
    }

    /// Returns the settings of a new configuration that need a permission which the process has dropped.
    pub(super) fn refusals(&self, config: &Config) -> Vec<Refusal> {
        if self.runs_programs {
            return Vec::new();
        }
        if runs_programs(config) {
            let why = "notify.on_change cannot be enabled by a reload; restart pg-witness".into();
            return vec![Refusal { cluster: None, why }];
        }
        let refusal = |cluster: &ClusterConfig| {
            let folder = state_folder(config, cluster);
            let is_writable = self.writable.iter().any(|it| folder.starts_with(it));
            (!is_writable).then(|| Refusal {
                cluster: Some(cluster.name.clone()),
                why: format!(
                    "the new data directory {} cannot be used after a reload; restart pg-witness",
                    folder.display()
                ),
            })
        };
        config.clusters.iter().filter_map(refusal).collect()
    }

    /// Applies Landlock, unless `on_change` runs commands, which may need to write any file.
    fn restrict_files(&self) -> Result<(), String> {
        if self.runs_programs {
            return Err(
                "landlock: file access is unrestricted, because notify.on_change runs commands"
                    .into(),
            );
        }
        match restrict_files(&self.writable) {
            Ok(RulesetStatus::FullyEnforced) => Ok(()),
            Ok(RulesetStatus::PartiallyEnforced) => {
                Err("landlock: before Linux 6.2 other files can still be truncated".into())
            }
            Ok(RulesetStatus::NotEnforced) => Err("landlock: not supported by this kernel".into()),
            Err(error) => Err(format!("landlock: {error}")),
        }
    }
}

/// Returns a cluster's data directory. With pg-witness's own configuration format, returns its parent,
/// because a reload may add a cluster there.
fn state_folder(config: &Config, cluster: &ClusterConfig) -> PathBuf {
    let is_own = matches!(config.source, Source::Own(_));
    // The parent of `orders` is an empty path.
    let folder = std::path::absolute(&cluster.data_dir);
    let folder = folder.unwrap_or_else(|_| cluster.data_dir.clone());
    let parent = folder.parent().filter(|_| is_own);
    parent.unwrap_or(&folder).to_path_buf()
}

fn state_folders(config: &Config) -> Vec<PathBuf> {
    let folders = config.clusters.iter().map(|it| state_folder(config, it));
    let mut folders: Vec<PathBuf> = folders.collect();
    folders.sort();
    folders.dedup();
    folders
}

fn runs_programs(config: &Config) -> bool {
    let mut targets = config.notify.targets.iter();
    targets.any(|target| matches!(target.channel, Channel::Command(_)))
}

fn restrict_files(writable: &[PathBuf]) -> Result<RulesetStatus, RulesetError> {
    let abi = ABI::V3;
    let written = AccessFs::from_write(abi);
    for folder in writable {
        // A rule needs an existing directory. If it cannot be created, the cluster reports the
        // error.
        let _ = create_folder(folder);
    }
    let status = Ruleset::default()
        .handle_access(written | AccessFs::Execute)?
        .create()?
        .add_rules(path_beneath_rules(writable, written))?
        .restrict_self()?;
    Ok(status.ruleset)
}

/// Installs the filter in all threads.
fn refuse_calls(runs_programs: bool) -> io::Result<()> {
    let programs = if runs_programs { &[][..] } else { &PROGRAMS };
    let filter = filter(REFUSED.iter().chain(programs));
    apply_filter_all_threads(&filter).map_err(|error| match error {
        seccompiler::Error::Prctl(error) | seccompiler::Error::Seccomp(error) => error,
        other => io::Error::other(other),
    })
}

/// The kernel's identifier for the instruction set of this binary (`linux/audit.h`).
const ARCHITECTURE: Option<u32> = match std::env::consts::ARCH.as_bytes() {
    b"x86_64" => Some(0xc000_003e),
    b"aarch64" => Some(0xc000_00b7),
    b"arm" => Some(0x4000_0028),
    b"riscv64" => Some(0xc000_00f3),
    _ => None,
};

/// Builds the filter as a BPF program (`seccomp(2)`).
fn filter<'a>(refused: impl Iterator<Item = &'a c_long>) -> Vec<sock_filter> {
    // BPF opcodes: load a word of `seccomp_data`, compare, and return.
    const LOAD: u16 = 0x20;
    const IS: u16 = 0x15;
    const IS_AT_LEAST: u16 = 0x35;
    const END: u16 = 0x06;
    const CALL: u32 = 0;
    const CALLERS_ARCHITECTURE: u32 = 4;
    const ALLOW: u32 = 0x7fff_0000;
    const NOT_PERMITTED: u32 = 0x0005_0001;
    let step = |code, k, yes, no| sock_filter {
        code,
        k,
        jt: yes,
        jf: no,
    };
    let refuse = step(END, NOT_PERMITTED, 0, 0);
    let mut program = Vec::new();
    if let Some(ours) = ARCHITECTURE {
        // Other architectures number their system calls differently.
        program.push(step(LOAD, CALLERS_ARCHITECTURE, 0, 0));
        program.extend([step(IS, ours, 1, 0), refuse.clone()]);
    }
    program.push(step(LOAD, CALL, 0, 0));
    if cfg!(target_arch = "x86_64") {
        // Refuse the system calls of the x32 ABI too.
        program.extend([step(IS_AT_LEAST, 0x4000_0000, 0, 1), refuse.clone()]);
    }
    for call in refused.filter_map(|call| u32::try_from(*call).ok()) {
        program.extend([step(IS, call, 0, 1), refuse.clone()]);
    }
    program.push(step(END, ALLOW, 0, 0));
    program
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::io::Write as _;
    use std::os::unix::process::parent_id;
    use std::process::Command;

    use super::*;
    use crate::config::{ConfigSource, Env};

    /// The configuration of a cluster with its state below this folder.
    fn config(data_dir: &str) -> Config {
        let text = format!(
            r#"{{"data_dir": "{data_dir}", "clusters": [{{"name": "a", "self_addr": "10.0.0.1:1",
            "partner_addrs": ["10.0.0.2:1"]}}]}}"#
        );
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("config");
        fs::write(&file, text).unwrap();
        let source = ConfigSource::named(Some(file));
        crate::config::load(&source, &Env::default()).unwrap()
    }

    #[test]
    fn filtered_system_call_fails_with_eperm() {
        // Here the filter applies only to this thread and its children.
        let thread = std::thread::spawn(|| {
            let run = || Command::new("true").status().map(|status| status.success());
            assert!(run().unwrap());
            let filter = filter(REFUSED.iter().chain(&PROGRAMS));
            if let Err(error) = seccompiler::apply_filter(&filter) {
                panic!("{error}");
            }
            let refused = run().unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::PermissionDenied, "{refused}");
            // Other system calls still work.
            assert!(
                fs::read_to_string("/proc/thread-self/status")
                    .unwrap()
                    .contains("Seccomp:\t2")
            );
            std::thread::spawn(|| ()).join().unwrap();
        });
        thread.join().unwrap();
    }

    /// The child process of the next test. Like the witness, it stays in the sandbox until it
    /// exits.
    #[test]
    fn other_process() {
        let Ok(folder) = std::env::var("PG_WITNESS_TEST_SANDBOX") else {
            return;
        };
        let state = format!("{folder}/state");
        fs::create_dir(&state).unwrap();
        let [log, new, theirs] = ["state/log", "new", "theirs"].map(|it| format!("{folder}/{it}"));
        // Root may read the environment of any process through another capability (CAP_PERFMON),
        // and other users may not open the memory of a process that they have not started.
        let file = match rustix::process::geteuid().is_root() {
            true => "mem",
            false => "environ",
        };
        let memory = format!("/proc/{}/{file}", parent_id());
        let attempts = || {
            let created = fs::write(&new, "").and_then(|()| fs::remove_file(&new));
            let started = Command::new("true").status().map(drop);
            [
                ("write its state", true, fs::write(&log, "")),
                ("read a file elsewhere", true, fs::read(&theirs).map(drop)),
                ("write a file elsewhere", false, fs::write(&theirs, "")),
                ("create a file elsewhere", false, created),
                ("read a process", false, File::open(&memory).map(drop)),
                ("start a program", false, started),
            ]
        };
        for (what, _, done) in attempts() {
            assert!(done.is_ok(), "before: {what}: {done:?}");
        }
        Sandbox::enter(&config(&state));
        for (what, is_allowed, done) in attempts() {
            let refused = done.err().map(|error| error.kind());
            let expected = (!is_allowed).then_some(io::ErrorKind::PermissionDenied);
            assert_eq!(refused, expected, "{what}");
        }
    }

    #[test]
    #[ignore = "needs Landlock"]
    fn in_the_sandbox_the_state_alone_can_be_written() {
        // This restricts its own thread alone.
        let thread = std::thread::spawn(|| restrict_files(&[]).unwrap());
        if thread.join().unwrap() == RulesetStatus::NotEnforced {
            let is_ci = std::env::var("CI").is_ok_and(|it| it == "true");
            assert!(!is_ci, "with CI=true, the kernel must have Landlock");
            // Bypasses libtest, which shows a test's output only if it fails.
            let _ = writeln!(io::stderr(), "skipped: this kernel has no Landlock");
            return;
        }
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("theirs"), "").unwrap();
        let other = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "daemon::sandbox::tests::other_process"])
            .env("PG_WITNESS_TEST_SANDBOX", folder.path())
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&other.stdout);
        assert!(said.contains("1 passed"), "{said}");
    }

    #[test]
    fn reload_cannot_widen_the_sandbox() {
        let sandbox = Sandbox {
            writable: vec!["/var/lib/pg-witness".into()],
            runs_programs: false,
        };
        for known in ["/var/lib/pg-witness", "/var/lib/pg-witness/more"] {
            assert!(sandbox.refusals(&config(known)).is_empty());
        }
        let refused = sandbox.refusals(&config("/srv")).remove(0).why;
        assert!(
            refused.starts_with("the new data directory /srv cannot"),
            "{refused}"
        );
    }
}
