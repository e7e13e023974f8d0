"""`image/rust` on a machine without Rust, with a stand-in for rustup's server."""

import contextlib
import hashlib
import os
import platform
import re
import subprocess
import sys

import pytest
from framework.paths import ROOT

from kit import common, rust

HOST = f"{platform.machine()}-unknown-linux-gnu"
#: What the pinned rustup-init does, as far as it matters here.
INSTALLER = """#!/bin/sh
bin=$RUSTUP_HOME/toolchains/1.100.1-%s/bin
mkdir -p "$bin" "$CARGO_HOME"
echo "$@" >"$CARGO_HOME/arguments"
for program in cargo rustc; do
    printf '#!/bin/sh\\necho %%s 1.100.1\\n' $program >"$bin/$program"
    chmod +x "$bin/$program"
done
""" % HOST


@pytest.fixture
def bare(tmp_path, monkeypatch):
    """A machine without Rust. Returns its home."""
    installer = tmp_path / f"server/archive/1.0/{HOST}/rustup-init"
    installer.parent.mkdir(parents=True)
    installer.write_text(INSTALLER)
    pinned = {"rust": {"version": "1.100.1"},
              "rustup": {"version": "1.0", "sha256": {HOST: hashlib.sha256(INSTALLER.encode()).hexdigest()}}}
    home = tmp_path / "home"
    home.mkdir()
    (home / ".profile").write_text("# mine\n")
    monkeypatch.setattr(rust, "versions", lambda: pinned)
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.setenv("PATH", "/usr/bin:/bin")
    monkeypatch.setenv("PG_WITNESS_CACHE", str(home / "cache"))
    monkeypatch.setenv("RUSTUP_UPDATE_ROOT", f"file://{tmp_path}/server")
    return home


def test_it_is_fetched_once_into_a_folder_of_its_own(bare, capfd):
    path = rust.path()
    assert "no shell profile is changed" in capfd.readouterr().err
    assert path == f"{bare}/cache/rust/toolchains/1.100.1-{HOST}/bin:/usr/bin:/bin"
    assert "--no-modify-path" in (bare / "cache/rust/rustup/arguments").read_text()
    assert sorted(file.name for file in bare.iterdir()) == [".profile", "cache"]
    assert rust.path() == path and capfd.readouterr().err == ""


@pytest.mark.parametrize("version, used", [("1.100.0", True), ("1.101.0-nightly", True), ("1.99.1", False)])
def test_one_that_is_there_and_new_enough_is_used(bare, version, used):
    folder = bare / ".cargo/bin"
    folder.mkdir(parents=True)
    for program in ("cargo", "rustc"):
        (folder / program).write_text(f"#!/bin/sh\necho {program} {version}\n")
        (folder / program).chmod(0o755)
    assert (rust.path() == f"{folder}:/usr/bin:/bin") is used
    assert (bare / "cache/rust").exists() is not used


@pytest.mark.parametrize("download", ["touch $RUSTUP_HOME/std/libstd-0.rlib", "exit 1"])
def test_a_missing_target_is_added_or_named(bare, monkeypatch, download):
    monkeypatch.setenv("PATH", rust.path())
    ours = bare / "cache/rust"
    (ours / "std").mkdir()
    (ours / f"toolchains/1.100.1-{HOST}/bin/rustc").write_text(f"#!/bin/sh\necho {ours}/std\n")
    rustup = ours / "rustup/bin/rustup"
    rustup.parent.mkdir()
    rustup.write_text(f'#!/bin/sh\necho "$@" >$RUSTUP_HOME/asked\n{download}\n')
    rustup.chmod(0o755)
    with pytest.raises(common.Fault, match="rustup target add") if download == "exit 1" else contextlib.nullcontext():
        rust.add_targets([common.target("aarch64")])
    assert (ours / "asked").read_text() == "--quiet target add aarch64-unknown-linux-musl\n"


def test_another_program_than_the_pinned_one_is_not_run(bare):
    pinned = rust.versions()
    pinned["rustup"]["sha256"][HOST] = "0" * 64
    with pytest.raises(common.Fault, match="is not the pinned program"):
        rust.path()
    assert not (bare / "cache/rust").exists()


def test_without_a_server_it_says_what_to_do(bare, monkeypatch):
    monkeypatch.setenv("RUSTUP_UPDATE_ROOT", f"file://{bare}/none")
    with pytest.raises(common.Fault, match="install Rust 1.100.1 or newer yourself"):
        rust.path()


def test_the_pinned_release_builds_this_project():
    wanted = subprocess.run(["sed", "-n", 's/^rust-version = "\\(.*\\)"/\\1/p', ROOT / "Cargo.toml"],
                            stdout=subprocess.PIPE, text=True, check=True).stdout
    assert rust.numbers(common.versions()["rust"]["version"]) >= rust.numbers(wanted)


def test_cargo_finds_the_package_that_the_manual_installs(tmp_path):
    (line,) = re.findall(r"cargo install --locked --git [^`]*", (ROOT / "src/manual/installing.md").read_text())
    words = [*line.replace("URL", ROOT.as_uri()).split(), "--root", tmp_path]
    with subprocess.Popen(words, env={**os.environ, "CARGO_HOME": str(tmp_path), "CARGO_NET_OFFLINE": "false"},
                          stderr=subprocess.PIPE, text=True) as cargo:
        said = next((line for line in cargo.stderr if re.search("Installing|error", line)), "")
        # The rest is a build like any other.
        cargo.kill()
    assert "Installing pg-witness v" in said


def test_each_tool_names_the_python_that_it_needs():
    old = ("import runpy, sys; sys.version_info = (3, 9); sys.modules['tomllib'] = None; "
           "del sys.argv[0]; runpy.run_path(sys.argv[0])")
    tools = [file for file in (ROOT / "image").iterdir() if file.is_file() and os.access(file, os.X_OK)]
    assert tools
    for tool in tools:
        done = subprocess.run([sys.executable, "-c", old, tool, "--help"], cwd=tool.parent, capture_output=True, text=True)
        assert done.returncode == 1 and done.stderr.endswith(f"python3.11 {tool} --help\n"), done.stderr
