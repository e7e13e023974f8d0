"""What is published: complete, listed, described, and the same from any folder."""

import hashlib
import json
import os
import re
import shutil
import subprocess
import tomllib
from pathlib import Path

import pytest
from framework.paths import ROOT
from framework.raft.harness import Cluster
from release.packages.test_programs import lead_lose_and_return

from kit import sign, symbols
from release import BYTES_MAX
from kit.common import TARGETS, cache, version

pytestmark = pytest.mark.timeout(3600)


def assert_symbols_fit(binary):
    def read(*command):
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout

    debug = symbols.of(binary)
    entries = [re.search(r"Entry point address: +(\w+)", read("readelf", "-h", file))[1] for file in (binary, debug)]
    assert entries[0] == entries[1]
    lines = read("readelf", "--wide", "--debug-dump=decodedline", debug)
    assert re.search(r"^\S*main\.rs +\d+ +0x", lines, re.M)
    assert "pg_witness" in read("readelf", "--wide", "--syms", debug)
    assert str(ROOT) not in lines and str(Path.home()) + "/" not in lines


@pytest.fixture(scope="module")
def keys(tmp_path_factory):
    """The files of a key pair of minisign's, secret and public. Without a password nobody is asked for it."""
    folder = tmp_path_factory.mktemp("keys")
    secret, public = folder / "secret", folder / "public"
    subprocess.run(["minisign", "-G", "-W", "-s", secret, "-p", public], check=True, capture_output=True)
    return secret, public


@pytest.fixture(scope="module")
def released(tmp_path_factory, keys):
    folder = tmp_path_factory.mktemp("release")
    subprocess.run([ROOT / "image/release", folder, "--sign", keys[0]], check=True)
    return folder


def test_everything_is_listed_with_its_checksum(released):
    subprocess.run(["sha256sum", "--check", "--strict", "--quiet", "SHA256SUMS"], cwd=released, check=True)
    there = {file.name for file in released.iterdir()}
    listed = {line.split("  ")[1] for line in (released / "SHA256SUMS").read_text().splitlines()}
    assert listed == there - {"SHA256SUMS", "SHA256SUMS.minisig"}
    manifest = json.loads((released / "manifest.json").read_text())
    assert {file["file"] for file in manifest["files"]} == listed - {"manifest.json"}
    assert manifest["version"] == version()
    for file in manifest["files"]:
        data = (released / file["file"]).read_bytes()
        assert (len(data), hashlib.sha256(data).hexdigest()) == (file["size"], file["sha256"])
    programs = [file for file in manifest["files"] if file["kind"] == "program"]
    assert {file["target"] for file in programs} == {target.triple for target in TARGETS.values()}
    assert all(file["static"] and file["stripped"] and file["size"] <= BYTES_MAX for file in programs)
    assert {file["file"] for file in manifest["files"] if file["kind"] == "rpm"} == {
        f"pg-witness-{version()}-1.{name}.rpm" for name in ("x86_64", "aarch64")}


@pytest.mark.parametrize("name", TARGETS)
def test_the_symbols_name_the_source_line_of_an_address(released, name):
    assert_symbols_fit(released / f"pg-witness-{version()}-{name}")


@pytest.mark.parametrize("name", TARGETS)
def test_the_released_binary_votes(released, as_witness, tmp_path, name):
    """Unlike those of `image/build`, these binaries are compiled with symbols and stripped afterwards."""
    as_witness(name, released / f"pg-witness-{version()}-{name}")
    with Cluster(tmp_path, password="secret") as cluster:
        cluster.start()
        lead_lose_and_return(cluster)


def test_the_programs_of_boards_and_the_checksums_are_signed(released, keys):
    comments = {
        f"pg-witness-{version()}-x86_64": sign.comment(version(), "x86_64"),
        f"pg-witness-{version()}-aarch64": sign.comment(version(), "aarch64"),
        "SHA256SUMS": f"pg-witness {version()}, all files",
    }
    assert {file.stem for file in released.glob("*.minisig")} == set(comments)
    for name, comment in comments.items():
        done = subprocess.run(["minisign", "-V", "-Q", "-p", keys[1], "-m", released / name],
                              capture_output=True, text=True)
        assert (done.returncode, done.stdout.strip()) == (0, comment), done.stderr


def test_the_manual_names_what_is_there(released):
    """Its pages on downloads, with the version that is released."""
    section = (ROOT / "src/manual/installing.md").read_text()
    pattern = r"pg-witness[-_]\d[\w.-]*?(?:-(?:x86_64|aarch64|armv7|armv6)|\.deb|\.rpm|\.tar|\.json)(?![\w.])"
    named = set(re.findall(pattern, section))
    there = {file.name for file in released.iterdir()}
    assert len(named) == 11 and named <= there, named - there
    # The container platforms, as the archive has them.
    archive = f"{released}/pg-witness-{version()}-oci.tar"
    told = subprocess.run(["tar", "-xOf", archive, "manifest.json"], capture_output=True, check=True).stdout
    tags = {tag for image in json.loads(told) for tag in image["RepoTags"]}
    assert tags == {f"pg-witness:{version()}{suffix}" for suffix in ("", "-amd64", "-arm64", "-armv7")}
    assert f":-pg-witness:{version()}}}" in (released / "compose.yml").read_text()


def test_materials_and_licences(released):
    told = json.loads((released / f"pg-witness-{version()}.cdx.json").read_text())
    assert (told["bomFormat"], told["specVersion"]) == ("CycloneDX", "1.5")
    parts = {part["name"] for part in told["components"]}
    assert {"openraft", "rustls", "ring", "smol", "rustix", "musl", "rust-std", "libunwind"} <= parts
    # What only compiles or tests is no part of the program.
    assert not parts & {"tokio", "proptest", "tempfile", "serde_derive", "syn", "cc"}
    assert all(part["licenses"] for part in told["components"])
    known = {part["bom-ref"] for part in [*told["components"], told["metadata"]["component"]]}
    assert all(on in known for entry in told["dependencies"] for on in entry["dependsOn"])
    list_ = (released / "THIRD-PARTY.txt").read_text()
    # Crates of our own have neither a checksum nor another's licence.
    locked = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    ours = {package["name"] for package in locked if "source" not in package}
    assert all(f"\n{part['name']} {part['version']}: " in list_
               for part in told["components"] if part["name"] not in ours)
    assert "Rich Felker, et al." in list_
    # ring's own licence, and that of code which it has copied.
    assert "Brian Smith" in list_ and "fiat-crypto" in list_


def copy_of_the_source(to):
    files = subprocess.run(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], cwd=ROOT,
                           capture_output=True, text=True, check=True).stdout.split("\0")
    for file in filter(None, files):
        if (ROOT / file).is_file():
            (to / file).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / file, to / file)


@pytest.mark.parametrize("board", ["x86_64", "aarch64"])
def test_two_builds_are_the_same(tmp_path, board):
    """In two folders, with two homes of cargo and two caches, std included."""
    made = []
    for place in ("one", "another/place/of/other/length"):
        folder = tmp_path / place
        copy_of_the_source(folder / "source")
        debs = folder / "cache/debs"
        # Fetched once; they are looked at again.
        shutil.copytree(cache() / "debs", debs) if (cache() / "debs").exists() else debs.mkdir(parents=True)
        # Where crates come from is the machine's, not ours.
        (folder / "cargo").mkdir()
        ours = Path(os.environ.get("CARGO_HOME") or Path.home() / ".cargo") / "config.toml"
        if ours.exists():
            shutil.copy2(ours, folder / "cargo")
        environment = {
            **os.environ, "SOURCE_DATE_EPOCH": "1700000000", "CARGO_HOME": str(folder / "cargo"),
            "CARGO_TARGET_DIR": str(folder / "target"), "PG_WITNESS_CACHE": str(folder / "cache"),
        }
        for script in ("container", "packages"):
            subprocess.run([folder / "source/image" / script, board, "--to", folder / "made"],
                           cwd=folder, env=environment, check=True)
        program = folder / "target" / TARGETS[board].triple / "release/pg-witness"
        made.append({file.name: file.read_bytes() for file in [program, *(folder / "made").iterdir()]})
        shutil.rmtree(folder)
    first, second = made
    assert first.keys() == second.keys() and len(first) == 4
    assert [name for name in first if first[name] != second[name]] == []
