//! Adapts advice to pg-witness's container image. The image has no shell, so the operator runs each
//! command on the host, where the files have other paths.

use std::path::Path;

/// The name that `new-cluster` and the manual give the container.
pub const NAME: &str = "pg-witness";

/// The path of the binary in the image. Another container has a shell, and needs no special advice.
const BINARY: &str = "/pg-witness";

/// Each engine, and the file that it creates in a container.
const ENGINES: [(&str, &str); 2] = [("podman", "/run/.containerenv"), ("docker", "/.dockerenv")];

/// Returns the command of the engine, if Docker or Podman runs this process from the image.
pub fn engine() -> Option<&'static str> {
    // Some runtimes of Kubernetes create the same files.
    let is_pod = std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();
    if is_pod || std::env::current_exe().ok()? != Path::new(BINARY) {
        return None;
    }
    let mut engines = ENGINES.into_iter();
    engines.find_map(|(name, file)| Path::new(file).exists().then_some(name))
}

/// Returns the `command` for `path`. In the image, it refers to the host's path.
pub fn on_host(path: &Path, command: impl FnOnce(&str) -> String) -> String {
    if engine().is_none() {
        return command(&path.to_string_lossy());
    }
    let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let path = std::path::absolute(path).unwrap_or_else(|_| path.into());
    let target = mount_point(&path, &mounts).to_string_lossy();
    // A container cannot determine the source of a mount.
    let command = command(&path.to_string_lossy().replacen(&*target, "SOURCE", 1));
    format!("{command} (on the container's host, with the path SOURCE mounted at {target})")
}

/// Returns the innermost mount that contains `path`, or `path` itself if it has yet to be mounted.
fn mount_point<'a>(path: &'a Path, mounts: &str) -> &'a Path {
    let is_mounted = |candidate: &&Path| {
        let mut targets = mounts.lines().filter_map(|line| line.split(' ').nth(1));
        targets.any(|it| it != "/" && Path::new(&it.replace(r"\040", " ")) == *candidate)
    };
    path.ancestors().find(is_mounted).unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_belongs_to_the_innermost_mount() {
        let mounts = "overlay / overlay rw\nsda /a ext4 rw\nsda /a/b\\040c ext4 ro\n";
        for (path, target) in [
            ("/a", "/a"),
            ("/a/b", "/a"),
            ("/a/b c/d", "/a/b c"),
            ("/ab/c", "/ab/c"),
        ] {
            assert_eq!(mount_point(Path::new(path), mounts), Path::new(target));
        }
    }
}
