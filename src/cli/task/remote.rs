//! The shell scripts that a host reads on its standard input. Pure. Each value is quoted, and reaches a file or a
//! pipe through the shell's own `printf`, so that no secret is in the arguments of a process.

use super::driver::Request;
use super::plan::{Files, Host, Plan};
use crate::host::paths::TASKS_DIRECTORY;
use crate::util::text::shell_word;

/// The only remote command. Every login shell reads it alike.
pub(super) const SHELL: &str =
    r#"sh -c 'if [ "$(id -u)" = 0 ]; then exec sh -s; else exec sudo -n sh -s; fi'"#;

/// Precedes a script's output, because a login shell can print text too.
pub(super) const START: &str = "--- pg-witness ---\n";

/// The exit status of a step that is meant for the other server.
pub(super) const EXIT_NOT_HERE: i32 = 75;

/// Makes the binary of a package the first in `PATH`, without installing it. `/run` may forbid programs.
const UNPACK: &str = r#"if command -v dpkg-deb >/dev/null; then set -- pg-witness_*_"$(dpkg --print-architecture)".deb; else set -- pg-witness-*."$(uname -m)".rpm; fi
if [ -e "$1" ]; then
    unpacked=$(mktemp -d /var/lib/.pg-witness.XXXXXX)
    case $1 in *.deb) dpkg-deb -x "$1" "$unpacked" ;; *) rpm2archive - < "$1" | tar -xzC "$unpacked" ;; esac
    PATH=$unpacked/usr/bin:$PATH
fi
"#;

/// A shell runs no part of a group that a lost connection has cut off.
fn whole(commands: &str) -> String {
    format!("{{\nset -eu\numask 077\nprintf %s '{START}'\n{commands}\n}} </dev/null\n")
}

/// Enters a new directory with these files, which is deleted at the end, and does not survive a power cut.
fn in_scratch(files: &Files) -> String {
    let mut script = String::from(
        "scratch=$(mktemp -d /run/.pg-witness.XXXXXX)\ntrap 'rm -rf \"$scratch\" ${unpacked:+\"$unpacked\"}' EXIT\ntrap exit HUP PIPE TERM\ncd \"$scratch\"\n",
    );
    for (path, content) in &files.0 {
        let (path, content) = (shell_word(&format!("./{path}")), shell_word(content));
        script +=
            &format!("mkdir -p \"$(dirname {path})\"\nprintf %s {content} | base64 -d > {path}\n");
    }
    script
}

/// Prints the plan of a server's unfinished task, or nothing.
pub(super) fn read_plan() -> String {
    whole(&format!(
        "for file in {TASKS_DIRECTORY}/*/plan.json; do [ ! -e \"$file\" ] || exec cat \"$file\"; done"
    ))
}

/// Prints a new plan. `port` selects one of several instances for a conversion.
pub(super) fn compose(
    words: &[String],
    inputs: &str,
    packages: &Files,
    port: Option<&str>,
) -> String {
    let words = String::from_iter(words.iter().map(|it| format!(" {}", shell_word(it))));
    let port = port.map(|it| format!("export PGPORT={}\n", shell_word(it)));
    whole(&format!(
        "{}{UNPACK}{}pg-witness cluster --help >/dev/null 2>&1 ||\n\
         {{ echo 'This host lacks pg-witness, or has an older version. Install the package, or name its directory with --packages.' >&2; exit 1; }}\n\
         printf %s {} | pg-witness{words} --compose",
        in_scratch(packages),
        port.unwrap_or_default(),
        shell_word(inputs)
    ))
}

/// `owner` identifies this command, so that the hosts refuse it once another has taken over.
pub(super) fn script(
    plan: &Plan,
    host: &Host,
    request: Request<'_>,
    owner: &str,
    packages: &Files,
) -> String {
    let run = shell_word(&format!("{TASKS_DIRECTORY}/{}", plan.scope));
    let call = |step: &str| {
        format!(
            "[ -e {run} ] || {{ echo 'This task has ended.' >&2; exit 1; }}\nsh {run}/task.sh {} {owner}",
            shell_word(step)
        )
    };
    whole(&match request {
        Request::Inspect => format!("[ ! -e {run} ] || {{ cat {run}/id; ls {run}/done; }}"),
        Request::Begin => {
            let (mut files, directory) = (plan.files_of(host), plan.directory_of(host));
            files
                .0
                .extend(packages.0.clone().into_iter().filter(|_| host.is_new));
            let files = files
                .0
                .into_iter()
                .map(|(path, content)| (format!("{directory}/{path}"), content));
            // A conversion refuses a pg_hba.conf that is newer than these files.
            format!(
                "{}find . -type f -exec touch -d @{} {{}} +\nsh {}/task.sh begin {owner}",
                in_scratch(&Files(files.collect())),
                plan.composed_at,
                shell_word(&format!("./{directory}"))
            )
        }
        Request::Resume => call("begin"),
        Request::Perform(step) => call(step),
        Request::End => call("end"),
    })
}
