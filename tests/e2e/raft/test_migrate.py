"""`pg-witness migrate` on a server whose Patroni has just been stopped, and what it advises."""

import json
import subprocess
import threading
import venv
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
import yaml
from framework.raft.harness import LIMIT_S, Cluster
from framework import paths
from framework.ports import free_port
from framework.prerequisites import require_free_port, require_namespaces
from framework.process import await_that

pytestmark = pytest.mark.ours


def migrate_a(cluster: Cluster, rest_api: str) -> list[str]:
    """The command on the server of the node `a`."""
    patroni = cluster.folder / "patroni.yml"
    raft = {"self_addr": cluster.a.address, "partner_addrs": [cluster.b.address, cluster.witness.address],
            "data_dir": str(cluster.a.data), "password": cluster.password}
    patroni.write_text(yaml.safe_dump({"scope": "stereo", "name": "a", "raft": raft,
                                       "restapi": {"listen": rest_api, "connect_address": rest_api}}))
    patroni.chmod(0o600)
    return [paths.pg_witness(), "migrate", "--config", str(cluster.folder / "none.json"), str(patroni)]


def test_waits_for_an_election(cluster):
    require_free_port(2379)
    # The Patroni that was stopped was the leader, and the others have none yet.
    stopped, other, witness = cluster.a, cluster.b, cluster.witness
    stopped.kill()
    other.kill()
    await_that(lambda: witness.utility("status")["leader"] is None, LIMIT_S, cluster.describe)
    command = migrate_a(cluster, f"127.0.0.1:{free_port()}")
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as migrate:
        other.start()
        told = migrate.communicate(timeout=60)[0]
    assert migrate.returncode == 0, told
    assert "\nnext  pg-witness migrate --write" in told
    assert "add this section to the template too" in told


@pytest.mark.sets("0.3.17")
def test_advises_only_what_is_missing(cluster, tmp_path):
    answers = {"/patroni": {"state": "running"}, "/config": {"ttl": 30}}

    class RestApi(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps(answers[self.path]).encode())

    python = tmp_path / "venv"
    venv.create(python, symlinks=True)
    (python / "bin/patroni").write_text(f"#!{python}/bin/python\n")
    packages: Path = next(python.glob("lib/*/site-packages"))

    with HTTPServer(("127.0.0.1", 0), RestApi) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        command = migrate_a(cluster, f"127.0.0.1:{server.server_port}")

        def advice(*options: str) -> list[bool]:
            told = subprocess.run([*command, *options], env={"PATH": f"{python}/bin"}, capture_output=True, text=True).stdout
            assert "Patroni: running, not paused" in told
            assert all(line.endswith(" pause --wait") for line in told.splitlines() if line.startswith("next")), told
            return ["apt install python3-etcd" in told, "-s failsafe_mode=true" in told]

        assert advice() == [True, True]
        assert advice("--back") == [False, False]
        (packages / "etcd.py").touch()
        assert advice() == [False, True]
        answers["/config"]["failsafe_mode"] = False
        assert advice() == [False, False]
        server.shutdown()


@pytest.mark.sets("0.3.17")
@pytest.mark.parametrize("mount, cause", [
    ('mount --bind "$0" "$0"', "it is a mount point"),
    ('mount --bind -o ro "${0%/*}" "${0%/*}"', "Read-only file system"),
])
def test_a_file_that_cannot_be_replaced_is_refused_before_any_step(cluster, mount, cause):
    require_namespaces()
    command = migrate_a(cluster, f"127.0.0.1:{free_port()}")
    done = subprocess.run(["unshare", "--mount", "sh", "-c", f'{mount} && exec "$@"', command[-1], *command],
                          capture_output=True, text=True)
    assert done.returncode == 1, done
    assert f"patroni.yml: cannot be written: {cause}" in done.stdout
    assert "systemctl stop" not in done.stdout


@pytest.mark.sets("0.3.17")
def test_a_configuration_directory_is_moved_and_restored(cluster, tmp_path):
    cluster.a.kill()
    *command, file = migrate_a(cluster, f"127.0.0.1:{free_port()}")
    directory = tmp_path / "patroni.d"
    directory.mkdir()
    Path(file).rename(directory / "10-base.yml")
    last = directory / "20-local.yml"
    last.write_text("scope: заказы\n")
    # The store's default port must be free, so the configuration names another.
    member = {"name": "a", "self_addr": cluster.a.address, "partner_addrs": [cluster.b.address],
              "password": cluster.password, "etcd3": {"listen": f"127.0.0.1:{free_port()}"}}
    Path(command[-1]).write_text(json.dumps({"data_dir": str(tmp_path / "state"), "clusters": [member]}))
    for options, added in (([], {"etcd3": {"hosts": member["etcd3"]["listen"]}}), (["--back"], {})):
        done = subprocess.run([*command, "--write", *options, directory], capture_output=True, text=True)
        assert done.returncode == 0, done
        assert yaml.safe_load(last.read_text()) == {"scope": "заказы", **added}


@pytest.mark.sets("0.3.17")
def test_a_new_port_gets_a_password_that_is_not_printed(cluster):
    require_free_port(2379)
    cluster.a.kill()
    command = migrate_a(cluster, f"127.0.0.1:{free_port()}")
    done = subprocess.run([*command, "--write"], capture_output=True, text=True)
    assert done.returncode == 0, done
    port = json.loads(Path(command[-2]).read_text())["clusters"][0]["etcd3"]
    section = yaml.safe_load(Path(command[-1]).read_text())["etcd3"]
    assert section == {"hosts": port["listen"], "username": port["user"], "password": port["password"]}
    assert port["password"] not in done.stdout + done.stderr
