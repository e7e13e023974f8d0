"""The Ansible role and the playbook for `pg-witness migrate`, run for real on a fresh Debian."""

import json
import re
import ssl

import pytest
from release.packages import rpm_host
import yaml
from release.packages.debian import CONFIG, Debian
from framework.raft.harness import Cluster
from framework import paths
from framework.certificates import Authority
from framework.paths import ROOT, VENVS
from framework.ports import free_port
from framework.process import await_that

pytestmark = pytest.mark.timeout(1500)

ANSIBLE = VENVS / "ansible"
ROLE = ROOT / "image/ansible/pg_witness"
PATRONI_FILE = "/etc/patroni/config.yml"

#: The libraries of this machine's PostgreSQL, within the container.
LIBRARIES = "/srv/libraries"
PATRONI_UNIT = f"""
[Service]
User=postgres
Environment=LD_LIBRARY_PATH={LIBRARIES} LC_ALL=C.UTF-8
ExecStart={paths.python()} {paths.venv(paths.NEWEST)}/bin/patroni {PATRONI_FILE}
KillMode=process
"""
PATRONICTL = f"""#!/bin/sh
LC_ALL=C.UTF-8 exec {paths.python()} {paths.venv(paths.NEWEST)}/bin/patronictl "$@"
"""


@pytest.fixture
def debian(engine):
    """It runs Ansible itself (`connection: local`), from the tests' environment."""
    shared = [f"{folder}:{folder}:ro" for folder in (VENVS, "/usr/lib/postgresql", "/usr/share/postgresql")]
    volumes = [f"--volume={volume}" for volume in (*shared, f"/usr/lib/x86_64-linux-gnu:{LIBRARIES}:ro")]
    with Debian(engine, "ansible", *volumes) as running:
        running("mkdir", "-p", "/root/play/systemd", "/root/play/ansible")
        running.put(ROLE, "/root/play/ansible/pg_witness")
        running.put(ROOT / "image/systemd/pg-witness.service", "/root/play/systemd/pg-witness.service")
        yield running


def run_playbook(debian, file, **variables):
    """Exit status and output."""
    done = debian("env", "LC_ALL=C.UTF-8", "ANSIBLE_PYTHON_INTERPRETER=/usr/bin/python3",
                  f"{ANSIBLE}/bin/ansible-playbook", "--diff", "--extra-vars", json.dumps(variables), file, check=False)
    return done.returncode, done.stdout + done.stderr


@pytest.mark.parametrize("source", ["package", "rpm", "program"])
def test_role(debian, built, made, tmp_path, source):
    facts = {}
    if source == "package":
        (file,) = made("packages", "x86_64").glob("*.deb")
    elif source == "rpm":
        (file,) = made("packages", "x86_64").glob("*.rpm")
        rpm_host.prepare(debian, tmp_path)
        source, facts = "package", rpm_host.FACTS
    else:
        file = built("x86_64")
    ca, port = Authority(tmp_path), free_port()

    def issue():
        """Puts a new certificate and its key on the controller, and returns the certificate."""
        identity = ca.issue("witness", "127.0.0.1")
        for part in identity:
            debian.put(part, f"/root/play/{part.name}")
        return identity.cert.read_text()

    def serves(certificate):
        return ssl.get_server_certificate(("127.0.0.1", port)) == certificate

    first = issue()
    settings = {
        f"pg_witness_{source}": debian.put(file, f"/root/play/{file.name}"),
        "pg_witness_clusters": [{"name": "orders", "self_addr": f"127.0.0.1:{free_port()}", "password": "secret-4711",
                                 "partner_addrs": ["127.0.0.1:1", "127.0.0.1:2"]}],
        "pg_witness_settings": {"http": {"listen": f"127.0.0.1:{port}", "cert_file": "/etc/pg-witness/witness.crt",
                                         "key_file": "/etc/pg-witness/witness.key"}},
        "pg_witness_files": {name: f"/root/play/{name}" for name in ("witness.crt", "witness.key")},
        "pg_witness_environment": {"PATRONI_LOG_LEVEL": "DEBUG"},
    }

    def play(**changed):
        """Runs the role: exit status, how many tasks changed something, and the output."""
        playbook = [{"hosts": "localhost", "connection": "local", "gather_facts": False,
                     "roles": [{"role": "pg_witness", **settings, **changed}]}]
        (tmp_path / "play.yml").write_text(json.dumps(playbook))
        debian.put(tmp_path / "play.yml", "/root/play/ansible/play.yml")
        status, said = run_playbook(debian, "/root/play/ansible/play.yml", **facts)
        assert "secret-4711" not in said and "PRIVATE KEY" not in said
        return status, int(re.search(r" changed=(\d+) ", said)[1]), said

    status, changes, said = play()
    assert status == 0 and changes > 0, said
    assert debian.unit("ActiveState", "UnitFileState") == ["active", "enabled"]
    assert "orders" in debian("pg-witness", "check-config", CONFIG).stdout
    assert debian("stat", "-c", "%U %a", CONFIG).stdout.split() == ["pg-witness", "600"]
    (pid,) = debian.unit("MainPID")

    # Nothing changed, and the witness was not restarted.
    status, changes, said = play()
    assert (status, changes) == (0, 0), said
    assert debian.unit("MainPID") == [pid]

    # A renewed certificate is served without a restart.
    assert serves(first)
    renewed = issue()
    status, _, said = play()
    assert status == 0, said
    await_that(lambda: serves(renewed), 30, debian.journal)
    assert debian.unit("MainPID") == [pid]

    # A configuration that is refused is not put in place, and the witness keeps running.
    status, _, said = play(pg_witness_clusters=[{"name": "orders", "self_adr": "127.0.0.1:2222"}])
    assert status != 0 and "self_adr" in said
    assert debian.unit("MainPID") == [pid]


def _patroni(self_addr, partner_addrs):
    """Patroni's configuration for a PostgreSQL of its own."""
    address, rest = f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}"
    return {
        "scope": "orders", "name": "server",
        "bootstrap": {"dcs": {"loop_wait": 2, "ttl": 20, "retry_timeout": 5}, "initdb": [{"encoding": "UTF8"}]},
        "restapi": {"listen": rest, "connect_address": rest},
        "raft": {"self_addr": self_addr, "partner_addrs": partner_addrs, "password": "secret-4711",
                 "data_dir": "/home/postgres/raft"},
        "postgresql": {
            "listen": address, "connect_address": address, "data_dir": "/home/postgres/data",
            "bin_dir": str(paths.POSTGRES_BIN), "parameters": {"unix_socket_directories": "/tmp"},
            "authentication": {"superuser": {"username": "postgres", "password": "secret-4712"},
                               "replication": {"username": "replicator", "password": "secret-4713"}}},
    }


@pytest.mark.parametrize("suffix", ["deb", "rpm"])
def test_migration(debian, made, tmp_path, suffix):
    (package,) = made("packages", "x86_64").glob(f"*.{suffix}")
    facts = {}
    if suffix == "rpm":
        rpm_host.prepare(debian, tmp_path)
        facts = rpm_host.FACTS
    (tmp_path / "hosts").write_text("[patroni]\nlocalhost ansible_connection=local\n")
    with Cluster(tmp_path, password="secret-4711") as cluster:
        # The Patroni on the server stands where the harness has its witness.
        configuration = _patroni(cluster.witness.address, [cluster.a.address, cluster.b.address])
        (tmp_path / "config.yml").write_text(yaml.safe_dump(configuration))
        (tmp_path / "patroni.service").write_text(PATRONI_UNIT)
        (tmp_path / "patronictl").write_text(PATRONICTL)
        debian("useradd", "--create-home", "postgres")
        # Else a patronictl of root's makes the folder, for root.
        debian("mkdir", "-p", "/etc/patroni", "/etc/ansible", "/home/postgres/raft")
        debian("chown", "postgres:", "/home/postgres/raft")
        for file, place in [("config.yml", PATRONI_FILE), ("patroni.service", "/etc/systemd/system/"),
                            ("patronictl", "/usr/local/bin/"), ("hosts", "/etc/ansible/")]:
            debian.put(tmp_path / file, place)
        debian("chown", "postgres:", PATRONI_FILE)
        debian("chmod", "600", PATRONI_FILE)
        debian("chmod", "755", "/usr/local/bin/patronictl")
        cluster.a.start()
        cluster.b.start()
        debian("systemctl", "start", "patroni")

        def postmaster():
            """The process that must live through all of it."""
            return debian("head", "-n1", "/home/postgres/data/postmaster.pid", check=False).stdout.strip()

        def is_primary():
            listed = debian("patronictl", "-c", PATRONI_FILE, "list", check=False).stdout
            return "Leader" in listed and "running" in listed and "Maintenance" not in listed

        await_that(is_primary, 120, lambda: debian("journalctl", "-u", "patroni", "--no-pager").stdout[-3000:])
        before = postmaster()
        playbook = debian.put(ROOT / "image/ansible/migrate.yml", "/root/play/migrate.yml")
        for direction, section in [("", "etcd3"), ("--back", "raft")]:
            status, said = run_playbook(debian, playbook, direction=direction,
                                        package=debian.put(package, f"/root/{package.name}"), **facts)
            assert status == 0, said
            assert ("\netcd3:" in debian("cat", PATRONI_FILE).stdout) == (section == "etcd3")
            served = debian("systemctl", "is-active", "pg-witness", check=False).stdout.strip()
            assert served == ("active" if section == "etcd3" else "inactive")
            # So Patroni ends first at a shutdown, and can give up its leader key.
            assert "patroni.service" in debian("systemctl", "show", "pg-witness", "--property=Before").stdout
            assert postmaster() == before
