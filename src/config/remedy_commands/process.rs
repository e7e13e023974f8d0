//! How a shell with an empty environment addresses the running process: by the name or path of its
//! binary, and by its systemd unit or container engine.

use std::path::Path;

use crate::appliance::host;
use crate::config::Env;
use crate::util::container;
use crate::util::text::shell_word;

/// The name of the installed binary.
pub const NAME: &str = env!("CARGO_PKG_NAME");

/// The directories that a shell searches when `PATH` is unset. The `PATH` of this process says
/// nothing about the operator's shell.
const DEFAULT_PATH: [&str; 3] = ["/usr/local/bin", "/usr/bin", "/bin"];

/// The running process, as far as a command for it depends on it.
#[derive(Debug, Clone, Default)]
pub struct Process {
    /// The binary's name or quoted path.
    pub program: String,
    /// The system unit whose main process this is.
    pub unit: Option<String>,
    /// The engine that runs this process from the container image.
    pub engine: Option<&'static str>,
}

impl Process {
    /// Returns the description of the current process.
    pub fn this(env: &Env) -> Self {
        let group = host::control_group();
        let group = group.as_deref().and_then(unit);
        let exec_pid = env.text("SYSTEMD_EXEC_PID").ok().flatten();
        // Children of a service inherit the variable, so it must name this process.
        let is_service = exec_pid == Some(std::process::id().to_string().as_str());
        Self {
            program: program(std::env::current_exe().ok().as_deref()),
            unit: group.filter(|_| is_service).map(str::to_owned),
            engine: container::engine(),
        }
    }
}

/// Returns the binary's name if every shell finds it, and its quoted path otherwise.
fn program(exe: Option<&Path>) -> String {
    let Some(exe) = exe.filter(|exe| exe.is_absolute()) else {
        return NAME.into();
    };
    let exe = exe.to_string_lossy();
    // Linux appends this marker once an upgrade has replaced the binary.
    let exe = exe.strip_suffix(" (deleted)").unwrap_or(&exe);
    let is_in = |directory| Path::new(directory).join(NAME) == Path::new(exe);
    if DEFAULT_PATH.into_iter().any(is_in) {
        NAME.into()
    } else {
        shell_word(exe)
    }
}

/// Returns the service that a cgroup path names. A user's own service is left out, because
/// `systemctl` reaches it only from that user's session.
fn unit(group: &str) -> Option<&str> {
    let (parents, last) = group.rsplit_once('/')?;
    let is_of_user = parents.split('/').any(|it| it.starts_with("user@"));
    last.strip_suffix(".service").filter(|_| !is_of_user)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_system_service_is_stopped_with_systemctl() {
        assert_eq!(unit("/system.slice/pg-witness.service"), Some("pg-witness"));
        assert_eq!(unit("/system.slice/a/b@c.service"), Some("b@c"));
        assert_eq!(unit("/user.slice/session-3.scope"), None);
        assert_eq!(
            unit("/user.slice/user@1000.service/app.slice/pg-witness.service"),
            None
        );
        assert_eq!(unit(""), None);
    }

    #[test]
    fn binary_outside_the_default_path_is_called_by_its_path() {
        for (exe, called) in [
            ("/usr/bin/pg-witness", "pg-witness"),
            ("/usr/bin/pg-witness (deleted)", "pg-witness"),
            ("/opt/bin/pg-witness", "/opt/bin/pg-witness"),
            ("/opt/bin/pg-witness (deleted)", "/opt/bin/pg-witness"),
            ("/srv/my tools/pg-witness", "'/srv/my tools/pg-witness'"),
            ("/usr/bin/pg-witness-0.2", "/usr/bin/pg-witness-0.2"),
        ] {
            assert_eq!(program(Some(Path::new(exe))), called);
        }
    }
}
