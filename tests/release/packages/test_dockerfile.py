"""Builds `image/Dockerfile` with the manual's command, and compares the result with a release's image."""

import json
import os
import re
import subprocess
import tarfile
from pathlib import Path
from typing import Any

import pytest
from framework.paths import ROOT
from framework.raft.harness import Cluster
from kit.artifacts import container
from kit.common import output, version, versions

from release.packages.debian import Debian
from release.packages.engine import ContainedWitness, Engine
from release.packages.test_programs import lead_lose_and_return

pytestmark = pytest.mark.timeout(3600)

DOCKERFILE = (ROOT / "image/Dockerfile").read_text()
TAG = f"pg-witness:{version()}"
BUILT = "pg-witness-tests:dockerfile"


def create_base_image(engine: Engine) -> None:
    """Creates the equivalent of the official Rust image from this host's toolchain, so that no registry is needed."""
    ((name, rust),) = re.findall(r"FROM (\S+/rust:([\d.]+)-slim-bookworm) ", DOCKERFILE)
    assert versions()["rust"]["version"].startswith(f"{rust}.")
    subprocess.run(["cargo", "fetch", "--locked", "--quiet"], cwd=ROOT, check=True)
    toolchain = Path(output("rustc", "--print", "sysroot").strip())
    registry = Path(os.environ.get("CARGO_HOME") or Path.home() / ".cargo") / "registry"
    with Debian(engine, "rust", release=12) as debian:
        debian.install_from_archive("ca-certificates", "gcc", "libc6-dev")
        debian("mkdir", "-p", "/root/.cargo/registry")
        for part in ("bin", "lib"):
            debian.put(toolchain / part, "/usr/local/")
        for part in ("index", "cache"):
            debian.put(registry / part, "/root/.cargo/registry/")
        engine("commit", "--change", "ENV CARGO_NET_OFFLINE=true", debian.name, name, limit_s=900)


@pytest.fixture(scope="module")
def image(engine: Engine) -> str:
    create_base_image(engine)
    (line,) = re.findall(r"(?m)^    (docker build .*)", (ROOT / "src/manual/installing.md").read_text())
    assert line in DOCKERFILE
    subprocess.run(line.split(), cwd=ROOT, env={**os.environ, "DOCKER_HOST": f"unix://{engine.socket}"}, check=True)
    engine("tag", TAG, BUILT)
    return BUILT


def properties(engine: Engine, image: str, directory: Path) -> dict[str, Any]:
    """Returns the image's settings, and the owner, mode and link target of the files that a container relies on."""
    config = json.loads(engine("inspect", "--format", "{{json .Config}}", image).stdout)
    keys = ("User", "Volumes", "Entrypoint", "Cmd", "WorkingDir", "Env", "StopSignal", "Healthcheck")
    found = {key: config[key] for key in keys}
    name = engine("create", image).stdout.strip()
    engine("export", "--output", directory / "files.tar", name)
    engine("rm", "--volumes", name)
    with tarfile.open(directory / "files.tar") as files:
        for path in ("pg-witness", "usr/bin/pg-witness", "var/lib/pg-witness", "etc/ssl/certs/ca-certificates.crt"):
            file = files.getmember(path)
            found[path] = (file.uid, file.gid, file.mode, file.linkname)
    return found


def test_image_matches_the_releases(built, engine, image, tmp_path):
    engine.load(container({"x86_64": built("x86_64")}, tmp_path))
    assert properties(engine, image, tmp_path) == properties(engine, TAG, tmp_path)


def test_image_votes(engine, image, tmp_path):
    with Cluster(tmp_path, password="secret") as cluster:
        ContainedWitness(cluster, engine, image)
        lead_lose_and_return(cluster.start())
    engine("volume", "rm", "contained")
