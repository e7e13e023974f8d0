"""An operator's own certificate for PostgreSQL."""

import json
import subprocess

from framework.certificates import Authority
from framework.patroni import faults, replacement
from framework.patroni.cluster import APPLICATION_PASSWORD, await_that
from framework.patroni.host import WITNESS_CONFIG
from framework.patroni.options import LIGHT
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import scenario

RECOMMENDED = {**LIGHT, "fast_failover": True, "stall_failover": True}
FILES = {name: f"/var/lib/{name}" for name in ("server.crt", "server.key")}


def is_encrypted(s, node, options):
    """Returns `t` or `f` for a new session of the application, or nothing if it cannot log in."""
    query = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
    login = f"host={node.machine.address} dbname={s.database} user={s.role} password={APPLICATION_PASSWORD} {options}"
    return node.host.shell(f"psql -XAtc '{query}' '{login}'", check=False).stdout.strip()


def await_presented(s, trusted, sslmode="verify-full"):
    """Waits until a client that trusts only the file `trusted` can log in to each server."""
    options = f"sslmode={sslmode} sslrootcert={trusted}"
    await_that(lambda: all(is_encrypted(s, it, options) == "t" for it in s.nodes.values()), 30, "the certificates")


def await_new_connections(s, sslmode):
    """Ends replication and the sessions of the checks, and waits until they work again with this `sslmode`."""
    primary, standby = s.primary(), s.standby()
    conninfo = "SELECT conninfo FROM pg_stat_wal_receiver WHERE status = 'streaming'"
    await_that(lambda: f"sslmode={sslmode} " in s.query(standby, conninfo), 60, lambda: s.query(standby, conninfo))
    ours = "FROM pg_stat_activity WHERE usename = 'write_check' OR backend_type = 'walsender'"
    for node in (primary, standby):
        s.query(node, f"SELECT pg_terminate_backend(pid, 5000) {ours}")
    encrypted = "SELECT ssl FROM pg_stat_replication JOIN pg_stat_ssl USING (pid) WHERE sync_state = 'sync'"
    await_that(lambda: s.query(primary, encrypted) == "t", 60, s.describe)
    for node in (primary, standby):
        assert json.loads(node.host.path(WITNESS_CONFIG).read_text())["probe"]["sslmode"] == sslmode
        check = node.host.shell("pg-witness check-config --online", check=False)
        assert check.returncode == 0, check

    def statuses():
        return [it.host.shell("pg-witness status", check=False).stdout for it in s.members.values()]

    await_that(
        lambda: all("Yes. Healthy" in it and "check commits" in it for it in statuses()), 90, statuses, every_s=1
    )


def fail_over_and_rewind(s):
    old = s.await_well()
    new = s.other(old)
    # The old primary needs WAL that the standby lacks.
    old.isolate("unplug")
    old.host.shell("runuser -u postgres -- psql -c 'SET synchronous_commit = local' -c 'CREATE TABLE diverged ()'")
    rewinds = old.log.read_text().count("pg_rewind exit code=0")
    with faults.POWER_CUT(s, old):
        old.rejoin()
        assert s.await_failover(old) is new
    s.await_well()
    assert old.log.read_text().count("pg_rewind exit code=0") > rewinds


def self_signed(directory):
    """Returns the files of a new certificate that names no server."""
    files = directory / "self.crt", directory / "self.key"
    request = "openssl req -x509 -newkey rsa:2048 -noenc -days 365 -subj /CN=database"
    subprocess.run([*request.split(), "-out", files[0], "-keyout", files[1]], check=True, capture_output=True)
    return files


@scenario(**RECOMMENDED, sslmode=["verify-full", "require"])
def test_own_certificate_survives_its_renewal_and_a_failover(s, sslmode):
    authority = Authority(s.folder)

    def issue():
        """Gives the operator new certificates. Returns the arguments of `await_presented`."""
        shared = self_signed(s.folder)
        for node in s.nodes.values():
            pair = shared if sslmode == "require" else authority.issue(node.name, node.machine.address)
            node.host.shell("; ".join(f"cp {file} {target}" for file, target in zip(pair, FILES.values())))
        return (shared[0], "verify-ca") if sslmode == "require" else (authority.cert,)

    def runbook():
        words = {**FILES, "issuer.crt": str(s.folder / "issuer.crt")}
        # The installed copies keep their names.
        words |= {it: it for it in ("/etc/pg-witness/issuer.crt", *(f"/etc/patroni/{name}" for name in words))}
        return Runbook(s, "security.md", "Using your own certificate", words=words)

    (s.folder / "issuer.crt").write_text(authority.cert.read_text())
    primary, trusted, book = s.primary(), issue(), runbook()
    book.run(through=2)
    await_new_connections(s, "require")
    book.run(through=3)
    await_presented(s, *trusted)
    await_new_connections(s, "require")
    if sslmode != "require":
        book.run()
        await_new_connections(s, sslmode)
    assert s.primary() is primary and not s.was_demoted()

    trusted = issue()
    runbook().run(through=1)
    await_presented(s, *trusted)
    fail_over_and_rewind(s)
    await_new_connections(s, sslmode)

    standby = s.standby()
    standby.stop()
    command = f"pg-witness replace-host {standby.name}"
    await_that(lambda: replacement.attempt(s, s.primary(), command).returncode == 0, 60, command, every_s=2)
    script = (s.folder / f"stereo-{standby.name}" / standby.name / "install.sh").read_text()
    assert "-r /etc/patroni/server.key" in script and "/etc/patroni/*.crt" not in script
    assert ("require_certificate /etc/patroni/server.crt ./issuer.crt" in script) == (sslmode == "verify-full")
    standby.start()
