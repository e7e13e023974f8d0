"""The self-signed certificate of a cluster without `--tls`."""

import ssl

from framework.certificates import Authority
from framework.patroni import replacement
from framework.patroni.administration import await_redundancy, await_status, cut_power, shell, sql
from framework.patroni.cluster import APPLICATION_PASSWORD, await_that
from framework.patroni.options import LIGHT
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import scenario

CERTIFICATE = "/etc/patroni/self-signed.crt"


def is_encrypted(node, options):
    """Returns `t` or `f` for a new session of the application, or nothing if it cannot log in."""
    query = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
    login = f"host={node.machine.address} user=app password={APPLICATION_PASSWORD} {options}"
    return node.host.shell(f"psql -XAtc '{query}' '{login}'", check=False).stdout.strip()


def assert_replication_is_encrypted(s):
    assert sql(s.await_well(), "SELECT ssl FROM pg_stat_ssl JOIN pg_stat_replication USING (pid)") == "t"


def served(node):
    text = shell(node, f"openssl s_client -starttls postgres -connect {node.machine.address}:5432 | openssl x509")
    return ssl.PEM_cert_to_DER_cert(text)


@scenario(**LIGHT)
def test_sessions_and_replication_are_encrypted_also_with_a_successor(s):
    for node in s.nodes.values():
        modes = ("", "sslmode=require", "sslmode=disable")
        assert [is_encrypted(node, it) for it in modes] == ["t", "t", "f"]
        assert "P-256" in shell(node, f"openssl x509 -in {CERTIFICATE} -text -checkend {99 * 365 * 86400}")
    assert_replication_is_encrypted(s)
    await_status(s, r"Yes\. Healthy")
    await_status(s, "certificate", is_present=False, limit_s=1, options="-v")
    before = {served(node) for node in s.nodes.values()}
    old = cut_power(s)
    await_redundancy(s)
    assert {served(node) for node in s.nodes.values()} == before and len(before) == 2
    assert_replication_is_encrypted(s)

    old.crash()
    new, directory = replacement.replace(s, old, is_moved=False)
    assert "self-signed" not in (directory / old.name / "install.sh").read_text(), "the script requires a copy"
    assert served(new) not in before
    assert_replication_is_encrypted(s)


@scenario(**LIGHT)
def test_own_certificate_replaces_the_self_signed_one(s):
    authority = Authority(s.folder)
    for node in s.nodes.values():
        identity = authority.issue(node.name, node.machine.address)
        shell(node, f"cp {identity.cert} /var/lib/server.crt; cp {identity.key} /var/lib/server.key")
    book = Runbook(
        s,
        "security.md",
        "Using your own certificate",
        words={"server.crt": "/var/lib/server.crt", "server.key": "/var/lib/server.key"},
    )
    book.run()
    verified = f"sslmode=verify-full sslrootcert={authority.cert}"
    await_that(lambda: all(is_encrypted(it, verified) == "t" for it in s.nodes.values()), 30, "the new certificates")
    assert book.report()["writes_s"] == 0

    standby = s.standby()
    standby.stop()
    command = f"pg-witness replace-host {standby.name}"
    await_that(lambda: replacement.attempt(s, s.primary(), command).returncode == 0, 60, command, every_s=2)
    script = (s.folder / f"stereo-{standby.name}" / standby.name / "install.sh").read_text()
    assert "-r /etc/patroni/server.key" in script
    standby.start()
