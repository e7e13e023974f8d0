"""Finds a Rust that builds this project, or fetches the pinned release with rustup.

What is fetched has a folder of its own, beside what else is kept (`common.cache`): no shell profile
is changed, and nothing in ~/.cargo or ~/.rustup. A Rust that is already installed only gets missing targets."""

import contextlib
import fcntl
import os
import platform
import shutil
import subprocess
import tempfile
import tomllib
import urllib.request
from pathlib import Path

from .common import ROOT, Fault, Target, cache, output, run, say, sha256, versions

#: rustup's own variable for a mirror, with its default.
SOURCE = ("RUSTUP_UPDATE_ROOT", "https://static.rust-lang.org/rustup")


def path() -> str:
    """The PATH with which `cargo` builds this project: as it is, if it has a Rust that is new
    enough; else with rustup's usual folder, or with ours, in front."""
    usual = os.environ.get("PATH", os.defpath)
    rust = versions()["rust"]["version"]
    host = f"{platform.machine()}-unknown-linux-gnu"
    ours = cache() / "rust"
    fetched = with_folder(ours / f"toolchains/{rust}-{host}/bin", usual)
    known = (usual, with_folder(Path.home() / ".cargo/bin", usual), fetched)
    if found := next(filter(builds, known), None):
        return found
    with open(cache() / "rust.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        # Another may have fetched it meanwhile.
        if not builds(fetched):
            fetch(rust, host, ours)
    if not builds(fetched):
        raise Fault(f"the Rust in {ours} does not run: remove that folder, and try again")
    return fetched


def add_targets(targets: list[Target]) -> None:
    """Lets rustup download the standard library for each target that the `rustc` on the PATH lacks."""
    with open(cache() / "rust.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        missing = [target.triple for target in targets if not has_target(target.triple)]
        if not missing:
            return
        ours, rustup, environment = cache() / "rust", "rustup", dict(os.environ)
        if Path(shutil.which("rustc") or "").is_relative_to(ours):
            rustup = ours / "rustup/bin/rustup"
            environment |= {"RUSTUP_HOME": str(ours), "CARGO_HOME": str(ours / "rustup")}
        say(f"adding the standard library with rustup for {', '.join(missing)}")
        # If the download fails, rustup says why.
        with contextlib.suppress(FileNotFoundError):
            subprocess.run([rustup, "--quiet", "target", "add", *missing], check=False, stdout=subprocess.DEVNULL,
                           cwd=ROOT, env=environment)
        if not all(map(has_target, missing)):
            raise Fault(f"this Rust has no standard library for {', '.join(missing)}: install Rust with rustup "
                        f"(https://rustup.rs), and run `rustup target add {' '.join(missing)}`")


def has_target(triple: str) -> bool:
    return any(Path(output("rustc", "--print", "target-libdir", "--target", triple).strip()).glob("libstd-*.rlib"))


def with_folder(folder: Path, path: str) -> str:
    return f"{folder}{os.pathsep}{path}"


def builds(path: str) -> bool:
    """Whether `cargo` and a `rustc` that is new enough run with this PATH."""
    wanted = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["rust-version"]
    environment = {**os.environ, "PATH": path}
    found = []
    for program in ("cargo", "rustc"):
        with contextlib.suppress(OSError):
            found.append(subprocess.run([program, "--version"], env=environment, cwd=ROOT, text=True,
                                        stdout=subprocess.PIPE, stderr=subprocess.DEVNULL))
    # `rustc 1.100.1 (20ddd0171 2026-11-25)`
    return (len(found) == 2 and not any(done.returncode for done in found)
            and numbers(found[1].stdout.split()[1]) >= numbers(wanted))


def numbers(version: str) -> list[int]:
    return [int(part) for part in version.partition("-")[0].split(".")]


def fetch(rust: str, host: str, folder: Path) -> None:
    """Installs that release into the folder, by a rustup that is the pinned one."""
    pinned = versions()["rustup"]
    if host not in pinned["sha256"]:
        raise Fault(f"no Rust is pinned for {host}: install {rust} or newer (https://rustup.rs)")
    address = f"{os.environ.get(*SOURCE)}/archive/{pinned['version']}/{host}/rustup-init"
    say(f"fetching Rust {rust} into {folder}, once; no shell profile is changed")
    with tempfile.TemporaryDirectory() as scratch:
        installer = Path(scratch) / "rustup-init"
        try:
            with urllib.request.urlopen(address, timeout=60) as answer, open(installer, "wb") as file:
                shutil.copyfileobj(answer, file)
        except OSError as error:
            raise Fault(f"{address}: {error}; or install Rust {rust} or newer yourself") from None
        if (found := sha256(installer)) != pinned["sha256"][host]:
            raise Fault(f"{address} is not the pinned program: its SHA-256 is {found}")
        installer.chmod(0o755)
        # What it says is shown if it fails.
        run(installer, "-y", "--quiet", "--no-modify-path", "--profile", "minimal",
            "--component", "clippy", "--component", "rustfmt", "--default-toolchain", rust,
            stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True,
            env={**os.environ, "RUSTUP_HOME": str(folder), "CARGO_HOME": str(folder / "rustup"),
                 # Neither an older Rust of the system nor whose home it is matters.
                 "RUSTUP_INIT_SKIP_PATH_CHECK": "yes", "RUSTUP_INIT_SKIP_SUDO_CHECK": "yes"})
