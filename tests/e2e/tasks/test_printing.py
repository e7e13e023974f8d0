"""`pg-witness cluster` without any host."""

import os
import re
import subprocess

import pytest
from framework import paths

pytestmark = pytest.mark.ours

INSTALL = ["install", "orders", "pg1=10.0.1.1", "pg2=10.0.2.1", "witness=10.0.3.9"]


def cluster(folder, *words, **options):
    command = [os.path.abspath(paths.pg_witness()), "cluster", *words]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=60, check=False, **options)


def test_witness_gets_its_own_files_and_no_secret_of_a_server(tmp_path):
    done = cluster(tmp_path, *INSTALL, "--tls", "--print")
    assert done.returncode == 0, done
    assert [it.name for it in tmp_path.iterdir()] == ["orders"]
    server, witness = tmp_path / "orders/orders-pg1/host", tmp_path / "orders/orders-witness"
    secrets = re.findall(r'password: "(\w+)"', (server / "patroni.yml").read_text())
    secrets += [it.read_text() for it in (server / "cluster.key", server / "server.key", tmp_path / "orders/ca.key")]
    texts = [done.stdout, *(it.read_text() for it in witness.rglob("*") if it.is_file())]
    assert len(secrets) == 7 and not [it for it in secrets if any(it in text for text in texts)]
    assert (witness / "host/server.key").exists() and not (witness / "plan.json").exists()
    assert {it.stat().st_mode & 0o077 for it in (tmp_path / "orders").rglob("*")} == {0}
    assert "is never overwritten" in cluster(tmp_path, *INSTALL, "--print").stderr


def test_operator_keeps_the_files_of_an_appliance_which_is_no_host_of_the_task(tmp_path):
    output = cluster(tmp_path, *INSTALL, "--witness", "appliance", "--print").stdout
    (script,) = re.findall(r"sh (\S+/install.sh) pg-witness-pi", output)
    assert (tmp_path / script).exists() and (tmp_path / "orders/operator.key").exists()
    assert "On witness" not in output and not (tmp_path / "orders/orders-witness").exists()


def test_destination_and_reply_of_ssh_stay_text(tmp_path):
    ssh = tmp_path / "ssh"
    ssh.write_text("#!/bin/sh\nprintf '%s\\n' \"$@\" > arguments\nprintf 'a\\033[2J\\nAll is well.' >&2\nexit 255\n")
    ssh.chmod(0o755)
    done = cluster(tmp_path, "upgrade", "18", "--server=-oProxyCommand=x", env={"PATH": f"{tmp_path}:/usr/bin:/bin"})
    assert done.returncode == 1 and done.stderr.endswith("    | a\\u{1b}[2J\n    | All is well.\n"), done
    arguments = (tmp_path / "arguments").read_text().splitlines()
    assert arguments[-3:-1] == ["--", "-oProxyCommand=x"] and arguments[0] == "-akxT"
    assert not [it for it in arguments if "HostKey" in it or "KnownHosts" in it]
