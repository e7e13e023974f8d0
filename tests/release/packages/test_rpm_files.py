"""The contents of the rpm, checked with rpm and rpmlint. No system is booted."""

import os
import subprocess

import pytest
from kit import deb, rpm
from kit.common import IMAGE, epoch, sha256, version

pytestmark = pytest.mark.timeout(1500)


def output(*words):
    return subprocess.run(words, check=True, capture_output=True, text=True).stdout


def query(file, form):
    return output("rpm", "--query", "--package", "--queryformat", form, file)


@pytest.fixture(scope="module")
def package(built, tmp_path_factory):
    return rpm.package(
        built("x86_64").read_bytes(), "x86_64", version(), "licences", epoch(), tmp_path_factory.mktemp("rpm")
    )


def lint(file):
    done = subprocess.run(
        ["rpmlint", "--strict", "--config", IMAGE / "rpm/rpmlint.toml", file],
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0 and "1 packages and 0 specfiles checked; 0 errors" in done.stdout, done


def test_rpmlint_accepts_the_package(package):
    lint(package)


def test_rpmlint_accepts_the_package_for_aarch64(made):
    (file,) = made("packages", "aarch64").glob("*.rpm")
    assert (file.name, query(file, "%{ARCH}")) == (f"pg-witness-{version()}-1.aarch64.rpm", "aarch64")
    lint(file)


def test_files_and_modes_equal_those_of_the_debian_package(package, built, tmp_path):
    deb.lay(tmp_path, built("x86_64").read_bytes(), f"{version()}-1", "licences", "")
    names = [
        str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*") if path.is_file() and not path.is_symlink()
    ]
    expected = {
        f"/{rpm.MOVED.get(name, name)} {(tmp_path / name).stat().st_mode:o} root {sha256(tmp_path / name)}"
        for name in names
        if name not in rpm.DEBIAN_ONLY
    }
    listed = query(package, "[%{FILENAMES} %{FILEMODES:octal} %{FILEUSERNAME} %{FILEDIGESTS}\n]").splitlines()
    assert len(expected) > 20 and expected <= set(listed)
    assert (
        "/usr/share/man/man7/pg-witness-card.7.gz pg-witness-appliance.7.gz"
        in query(package, "[%{FILENAMES} %{FILELINKTOS}\n]").splitlines()
    )
    assert "/etc/pg-witness/environment cn" in query(package, "[%{FILENAMES} %{FILEFLAGS:fflags}\n]").splitlines()


def test_directory_umask_and_macros_do_not_change_the_bytes(tmp_path, monkeypatch):
    def build(folder):
        folder.mkdir()
        return rpm.package(b"binary", "aarch64", "1.0.0-rc.1", "", 1_700_000_000, folder)

    first = build(tmp_path / "first")
    (tmp_path / ".rpmmacros").write_text("%vendor somebody\n")
    monkeypatch.setenv("HOME", str(tmp_path))
    umask = os.umask(0o077)
    try:
        second = build(tmp_path / "second")
    finally:
        os.umask(umask)
    assert first.read_bytes() == second.read_bytes()
    # A pre-release sorts before its release, and its file name has no tilde.
    assert (first.name, query(first, "%{VERSION}")) == ("pg-witness-1.0.0-rc.1-1.aarch64.rpm", "1.0.0~rc.1")
