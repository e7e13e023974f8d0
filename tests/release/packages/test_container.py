"""The container image in a real engine, with every restriction that it can have."""

import ctypes
import json
import os
import platform
import ssl
import subprocess
import time

import pytest
from release.packages.engine import HELD, ComposedWitness, ContainedWitness
from framework.raft.harness import Cluster
from framework.certificates import Authority, https_server
from framework.paths import ROOT
from framework.ports import free_port
from framework.process import await_that
from release.packages.test_programs import lead_lose_and_return

from kit.artifacts import container
from kit.common import version
from kit.debian import Archive, unpack

pytestmark = pytest.mark.timeout(1500)

BUNDLE = "/etc/ssl/certs/ca-certificates.crt"


@pytest.fixture(scope="module")
def image(built, engine, tmp_path_factory):
    """The image for this machine, loaded. `image/container` makes it the same way."""
    names = {"x86_64": "amd64", "aarch64": "arm64"}
    loaded = engine.load(container({name: built(name) for name in names}, tmp_path_factory.mktemp("container")))
    assert loaded == [f"pg-witness:{version()}{suffix}" for suffix in ("-amd64", "", "-arm64")]
    return f"pg-witness:{version()}-{names[platform.machine()]}"


@pytest.fixture
def cluster(tmp_path, engine, image):
    with Cluster(tmp_path, password="secret") as cluster:
        ContainedWitness(cluster, engine, image)
        yield cluster.start()
    # What this cluster was must not be remembered in the next one.
    engine("volume", "rm", "contained")


def landlock():
    """The version of this kernel's Landlock, by `landlock_create_ruleset(2)`; less than 1 if it has none."""
    return ctypes.CDLL(None).syscall(444, None, 0, 1)


def test_votes_and_keeps_its_state(cluster, engine):
    """It is nobody, owns nothing but its volume, and is what holds a majority."""
    lead_lose_and_return(cluster)

    told = engine("inspect", "contained", "--format", "{{.Config.User}} {{.Config.StopSignal}}").stdout
    assert told.split() == ["65532:65532", "SIGTERM"]

    # Stopped in good order, well within the engine's patience, and a voter still.
    witness = cluster.witness
    assert witness.process.terminate() == 0
    witness.process = None
    witness.start()
    cluster.settle()
    assert "state found, term" in witness.output() and "a voter" in witness.output()
    assert f"sandbox: {'complete' if landlock() >= 3 else 'not complete: landlock: '}" in witness.output()


def test_health_does_not_ask_for_a_quorum(cluster):
    """An orchestrator must not start a witness again in the middle of a failover."""
    witness = cluster.witness.process
    await_that(lambda: witness.health() == "healthy", 30, witness.output)
    cluster.a.kill()
    cluster.b.kill()
    await_that(lambda: (cluster.witness.status() or {}).get("connected") == set(), 30, witness.output)
    until = time.monotonic() + 10
    while time.monotonic() < until:
        assert witness.health() == "healthy"
        time.sleep(0.5)


@pytest.mark.parametrize("words", [
    pytest.param(["--init"], id="as the image says"),
    pytest.param(["--env", "PG_WITNESS_DEMO="], id="as PID 1")])
def test_refuses_to_run_without_a_configuration(engine, image, words):
    """Two rules, each alone: a demonstration would look like a voter."""
    done = engine("run", "--rm", "--read-only", "--network", "none", *words, image, check=False)
    assert done.returncode == 78
    for variable in ("PATRONI_RAFT_SELF_ADDR", "PATRONI_RAFT_PARTNER_ADDRS", "PATRONI_RAFT_DATA_DIR"):
        assert variable in done.stderr


def test_the_ca_bundle_has_the_public_authorities(engine, image, tmp_path):
    name = engine("create", image).stdout.strip()
    engine("cp", f"{name}:{BUNDLE}", tmp_path / "bundle")
    engine("rm", "--volumes", name)
    trusted = ssl.create_default_context(cafile=tmp_path / "bundle").get_ca_certs()
    assert len(trusted) > 100 and any("ISRG Root X1" in str(it["subject"]) for it in trusted)


def test_a_server_is_verified_with_the_bundle_or_with_one_that_is_mounted(engine, image, tmp_path):
    ca, port = Authority(tmp_path), free_port()
    variables = ["PATRONI_RAFT_SELF_ADDR=127.0.0.1:1", "PATRONI_RAFT_PARTNER_ADDRS=127.0.0.1:2",
                 "PATRONI_RAFT_DATA_DIR=/var/lib/pg-witness", f"PG_WITNESS_NOTIFY_HTTP_URL=https://127.0.0.1:{port}/"]
    run = ["run", "--rm", *HELD, *(f"--env={variable}" for variable in variables)]
    with https_server("127.0.0.1", port, ca.issue("hook", "127.0.0.1"), tmp_path) as log:
        refused = engine(*run, image, "notify", "--test", check=False)
        assert refused.returncode == 1 and "not issued by a trusted CA" in refused.stdout + refused.stderr, refused
        engine(*run, f"--volume={ca.cert}:{BUNDLE}:ro", image, "notify", "--test")
        assert '"event":"test"' in log.read_text()


def test_compose_file(tmp_path, engine, image):
    """It comes up, is held as the file says, and votes."""
    with Cluster(tmp_path, password="secret") as cluster:
        witness = ComposedWitness(cluster, engine, image)
        lead_lose_and_return(cluster.start())
        log = engine("inspect", witness.process.name, "--format", "{{json .HostConfig.LogConfig.Config}}").stdout
        assert json.loads(log) == {"max-file": "3", "max-size": "10m"}
        held = ("{{.HostConfig.ReadonlyRootfs}} {{.HostConfig.CapDrop}} "
                "{{.HostConfig.NetworkMode}} {{.HostConfig.RestartPolicy.Name}}")
        told = engine("inspect", witness.process.name, "--format", held).stdout
        assert told.split() == ["true", "[ALL]", "host", "unless-stopped"]
        pid = engine("inspect", witness.process.name, "--format", "{{.State.Pid}}").stdout.strip()
        with open(f"/proc/{pid}/status") as status:
            assert "NoNewPrivs:\t1\n" in status.read()
    engine("volume", "rm", "composed_state")


@pytest.mark.parametrize("missing", ["PATRONI_RAFT_SELF_ADDR", "PATRONI_RAFT_PARTNER_ADDRS", "PATRONI_RAFT_PASSWORD"])
def test_compose_refuses_to_start_unconfigured(missing):
    given = {"PATRONI_RAFT_SELF_ADDR": "10.0.3.9:2222", "PATRONI_RAFT_PARTNER_ADDRS": "10.0.1.1:2222",
             "PATRONI_RAFT_PASSWORD": ""}
    compose = ["docker-compose", "--file", ROOT / "image/compose.yml", "config"]
    subprocess.run(compose, env={**os.environ, **given}, check=True, capture_output=True)
    del given[missing]
    done = subprocess.run(compose, env={**os.environ, **given}, capture_output=True, text=True)
    assert done.returncode != 0 and missing in done.stderr and "set it to" in done.stderr


def test_quadlet_file(tmp_path):
    """Podman's own generator (Debian 13 has it) makes a unit of it."""
    archive = Archive("trixie", "amd64")
    archive.update()
    archive.download("podman", None, tmp_path)
    (package,) = tmp_path.glob("podman_*.deb")
    unpack(package, tmp_path)
    done = subprocess.run([tmp_path / "usr/libexec/podman/quadlet", "-dryrun"], capture_output=True, text=True,
                          env={**os.environ, "QUADLET_UNIT_DIRS": str(ROOT / "image")})
    assert done.returncode == 0, done.stderr
    (start,) = (line for line in done.stdout.splitlines() if line.startswith("ExecStart="))
    for words in ("--network host", "--read-only", "--cap-drop all", "--security-opt=no-new-privileges",
                  "--env-file /etc/pg-witness.env", f"pg-witness:{version()}"):
        assert words in start, start
