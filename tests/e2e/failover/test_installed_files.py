"""Compares the files that the scripts of the previous release and of this version install on a server.

Each script runs on an empty host, from its first change on. Only the packages, the firewall and systemd are left out."""

import json
import re
import shlex

import yaml
from contract import built
from framework import paths
from framework.patroni import layouts
from framework.patroni.cluster import await_that
from framework.patroni.host import PATRONI_CONFIG, SCOPE, WITNESS_CONFIG, Host
from framework.patroni.options import LIGHT, NEWEST
from framework.patroni.scenario import scenario

from .test_rolling_upgrade import PREVIOUS

SYSTEMS = ("debian-12", "debian-13", "ubuntu-22.04", "ubuntu-24.04", "ubuntu-26.04", "rhel-9", "rhel-10")
PARAMETERS = "bootstrap.dcs.postgresql.parameters"

#: The reason for each difference, and the kinds of server that have it.
EXPLAINED = {
    "/etc/patroni/postgres": ("a held server does not start", "new converted standby replaced"),
    "/etc/patroni/pg_rewind": ("a rewind waits for a held server or a volume", "new converted standby replaced"),
    "/etc/patroni/pg_basebackup": ("a copy needs no free slot", "new converted standby replaced"),
    "/etc/patroni/commit-guard.so": ("logical replication waits too", "new converted standby replaced"),
    **{
        f"{prefix}{path}": (reason, "new converted standby replaced")
        for prefix in ("", "ownership of ")
        for path, reason in {
            f"/etc/pg-witness/{SCOPE}.seal": "the secret of the seal",
            "/etc/pg-witness/loopback.pem": "TLS on the etcd3 port",
            "/etc/patroni/loopback.crt": "TLS on the etcd3 port",
        }.items()
    },
    **dict.fromkeys(
        (WITNESS_CONFIG, "etcd3.protocol", "etcd3.cacert"), ("TLS on the etcd3 port", "new converted standby replaced")
    ),
    "comments": ("each comment stands above its own setting", "new converted"),
    "bootstrap.post_bootstrap": ("the command create-roles has the SQL", "new"),
    "bootstrap.dcs.pg_witness_catch_up.generated": ("the revision of the settings", "new converted"),
    "bootstrap.dcs.slots.pgwitness_rewind.type": ("wal_keep_size replaces the rewind slot", "new converted"),
    f"{PARAMETERS}.wal_keep_size": ("wal_keep_size replaces the rewind slot", "new converted"),
    f"{PARAMETERS}.max_replication_slots": ("room for ten consumers", "new"),
    f"{PARAMETERS}.max_wal_senders": ("room for ten consumers", "new"),
    "bootstrap.dcs.postgresql.pg_hba": ("the cluster's roles log in only from the servers", "new converted"),
    **{
        f"postgresql.authentication.superuser.{key}": ("postgres has no password", "new")
        for key in ("password", "sslmode", "sslrootcert")
    },
}

OMITTED = "admit await_apt install_all_locales dnf dnf_install systemctl await await_patroni await_takeover"
SECRETS = r"\b[0-9a-f]{32}\b|SCRAM-SHA-256\$[\w+/=$:]+|(?s:-----BEGIN.*END)"


def generate(host, binary, system, directory, arguments):
    """Runs a generator as if its host had this system. Returns the directory that it has written."""
    name, version = system.split("-")
    directory.mkdir(parents=True)
    script = f"""set -e; printf 'ID={name}\\nVERSION_ID={version}\\n' > /var/lib/os-release
        mount --bind /var/lib/os-release /etc/os-release; cd {directory}; {binary} {arguments}"""
    done = host.shell(shlex.join(["unshare", "--mount", "sh", "-c", script]), check=False)
    assert done.returncode == 0, done
    return next(directory.iterdir())


def flattened(value, path=""):
    if not isinstance(value, dict):
        return {path: value}
    return {key: it for name in value for key, it in flattened(value[name], f"{path}.{name}".lstrip(".")).items()}


def install(machine, binary, directory):
    """Returns the owner, mode and content of each installed file, and each key of the two configuration files."""
    text = (directory / "install.sh").read_text()
    steps = text[text.index("# Install the software") :].replace("add pg-witness ", "add daemon ")
    steps = re.sub(r"(?m)^(ln -sb /opt|check_disk).*", "", steps.replace("/opt/patroni/bin/patroni --version", "true"))
    host = Host(machine, directory, NEWEST)
    try:
        done = host.shell(
            f"""set -eu; install {binary} /usr/local/bin/pg-witness; mount -t tmpfs tmpfs /root
            ln -s postgresql /var/lib/pgsql; rm -rf /etc/postgresql/*; touch /var/lib/before; cd {directory}; . ./functions.sh
            [ ! -e takeover.sh ] || mkdir -p {layouts.DATA}/pg_wal
            for it in {OMITTED}; do eval "$it() {{ :; }}"; done; package=none is_first_run=false\n{steps}
            find /etc -type f -cnewer /var/lib/before -printf '%p %u %g %m\\n' > /var/lib/installed""",
            check=False,
        )
        assert done.returncode == 0, done.stderr
        found = {}
        for path, *ownership in map(str.split, host.path("/var/lib/installed").read_text().splitlines()):
            content = re.sub(SECRETS, "SECRET", host.path(path).read_text(errors="replace"))
            found[f"ownership of {path}"] = ownership
            if path == PATRONI_CONFIG:
                found |= flattened(yaml.safe_load(content)) | {"comments": sorted(re.findall("#.*", content))}
            else:
                found[path] = json.loads(content) if path == WITNESS_CONFIG else content
        return found
    finally:
        host.close()


@scenario(**LIGHT, formed=False, ends_degraded=True)
def test_each_difference_from_the_previous_release_is_explained(s):
    spare, binaries = s.network.machine("spare", 40), {"old": built.program(PREVIOUS), "new": paths.pg_witness()}
    hosts = " ".join(f"{name}={address}" for name, address in s.first_addresses.items())

    def compare(host, arguments, servers):
        for system in SYSTEMS:
            directories = {
                version: generate(host, binary, system, s.folder / "-".join([*servers, system, version]), arguments)
                for version, binary in binaries.items()
            }
            for kind, name in servers.items():
                old, new = (install(spare, binaries[it], directories[it] / name) for it in binaries)
                differences = {it: (old.get(it), new.get(it)) for it in old | new if old.get(it) != new.get(it)}
                explained = {it for it, (_, kinds) in EXPLAINED.items() if kind in kinds.split()}
                assert set(differences) == explained, (
                    system,
                    kind,
                    {it: differences.get(it) for it in explained ^ set(differences)},
                )
                assert len(new) > 50
        # The scripts that the previous release has written also run with this version's binary.
        mixed = install(spare, binaries["new"], directories["old"] / name)
        assert {it for it in old if old[it] != mixed[it]} == {"/etc/patroni/postgres", "/etc/patroni/commit-guard.so"}

    for node in s.nodes.values():
        node.host.shell("install -d -o postgres /var/lib/pgsql")
    compare(s.nodes["pg1"].host, f"new-cluster {SCOPE} {hosts}", {"new": "pg1"})
    first = layouts.start_single_server(s, paths.POSTGRES_BIN)
    compare(first.host, f"new-cluster {SCOPE} {hosts} --existing", {"converted": "pg1", "standby": "pg2"})

    layouts.convert(s)
    lost = s.standby()
    survivor = s.other(lost).host
    # The previous release does not know the port's key pair, and would ask for copies of it.
    survivor.shell(f"pg-witness config remove {PATRONI_CONFIG} etcd3.protocol etcd3.cacert")
    survivor.shell(f"pg-witness config remove {WITNESS_CONFIG} clusters.0.etcd3.cert_file")
    lost.isolate("unplug")
    replace = f"replace-host {lost.name}"
    await_that(
        lambda: survivor.shell(f"cd /var/lib; pg-witness {replace}", check=False).returncode == 0, 90, s.describe
    )
    compare(survivor, replace, {"replaced": lost.name})
