"""An operator's own certificate for PostgreSQL."""

from framework.certificates import Authority
from framework.patroni import replacement
from framework.patroni.administration import shell
from framework.patroni.cluster import APPLICATION_PASSWORD, await_that
from framework.patroni.options import LIGHT
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import scenario


def is_encrypted(node, options):
    """Returns `t` or `f` for a new session of the application, or nothing if it cannot log in."""
    query = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
    login = f"host={node.machine.address} user=app password={APPLICATION_PASSWORD} {options}"
    return node.host.shell(f"psql -XAtc '{query}' '{login}'", check=False).stdout.strip()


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
