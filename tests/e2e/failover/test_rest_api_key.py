"""With `--tls`, the Patronis present and trust only the cluster's key pair, whatever the operator's CA is like."""

from framework import clock, paths
from framework.certificates import Identity
from framework.patroni.administration import await_redundancy, await_status, cut_power, shell
from framework.patroni.cluster import APPLICATION_PASSWORD, await_that
from framework.patroni.host import SCOPE
from framework.patroni.named import WithTls
from framework.patroni.node import REST_PORT
from framework.patroni.options import LIGHT, Addon
from framework.patroni.proxies import Proxies, ProxyRunbook, reconfigure_haproxy
from framework.patroni.scenario import scenario
from framework.patroni.wire import MockServer, readable, secrets_of

from .test_cluster_key import assert_undisturbed
from .test_generated import outlast_dcs_outage
from .test_rolling_upgrade import ORDER, PreviousRelease, change_to

NEW = {**LIGHT, "fast_failover": True, "stall_failover": True}
#: Runs a program of Patroni with the flags of Python 3.13, for both ends of a connection.
STRICT = """#!{python}
import runpy, ssl
def wrap_socket(self, *args, original=ssl.SSLContext.wrap_socket, **keywords):
    self.verify_flags |= ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    return original(self, *args, **keywords)
ssl.SSLContext.wrap_socket = wrap_socket
runpy.run_path("{program}", run_name="__main__")
"""


class PlainCaAndStrictPython(Addon):
    """The CA lacks `keyUsage`, as after a plain `openssl req -x509`."""

    def prepare_host(self, member):
        s = self.cluster
        s.printed = s.printed.replace("-addext keyUsage=critical,keyCertSign", "")
        for name in ("patroni", "patronictl"):
            text = STRICT.format(python=paths.python(), program=paths.venv() / "bin" / name)
            member.host.shell(f"rm /usr/local/bin/{name}")
            member.host.install(f"/usr/local/bin/{name}", text, mode="755")


def assert_patronis_reach_each_other(s):
    for node in s.nodes.values():
        printed = shell(node, f"patronictl version {SCOPE}")
        assert printed.count(": Patroni ") == 2, printed


def assert_certificate_of_the_ca_gets_no_password(s):
    """The mock has the standby's own `server.crt`, so neither the CA nor the name can betray it."""
    primary, standby = s.primary(), s.standby()
    standby.patroni.kill()
    await_that(lambda: not shell(standby, f"ss -Hltn 'sport = :{REST_PORT}'"), 30, "the port to close")
    standby.postgres.kill()
    await_that(lambda: not shell(standby, "ss -Hltn 'sport = :5432'"), 30, "the port to close")
    files = s.generated / standby.name
    mock = MockServer(standby.machine, Identity(files / "server.crt", files / "server.key"))
    try:
        done = primary.host.shell(f"patronictl reload --force {SCOPE} {standby.name}", check=False)
    finally:
        mock.close()
    assert "CERTIFICATE_VERIFY_FAILED" in done.stdout + done.stderr
    # The test's applications do not verify the server.
    assert not readable(secrets_of(s) - {APPLICATION_PASSWORD}, mock.received)
    standby.patroni.start()
    await_redundancy(s)


@scenario(**NEW, addons=(PlainCaAndStrictPython, WithTls))
def test_patronis_reach_each_other_with_a_ca_that_python_rejects(s):
    assert "Key Usage" not in shell(s.primary(), "openssl x509 -in /etc/patroni/ca.crt -noout -text")
    assert_patronis_reach_each_other(s)
    await_status(s, r'"unchecked": ?\[\]', options="--json")
    await_status(s, "certificate", is_present=False, limit_s=1, options="-v")
    s.switch_over(s.primary(), s.standby())
    outlast_dcs_outage(s, s.primary())
    assert_certificate_of_the_ca_gets_no_password(s)


class CheckedRunbook(ProxyRunbook):
    """Checks the REST APIs after the commands of each host."""

    def execute(self, member, lines, is_repeated=False):
        output = super().execute(member, lines, is_repeated)
        assert_patronis_reach_each_other(self._cluster)
        await_status(self._cluster, r'"unchecked": ?\[\]', options="--json", limit_s=30)
        return output


@scenario(**NEW, addons=(WithTls, PreviousRelease, Proxies))
def test_upgrade_step_interrupts_neither_haproxy_nor_the_patronis(s):
    change_to(s, paths.pg_witness(), ORDER)
    assert_patronis_reach_each_other(s)
    book = CheckedRunbook(s, "manual-setup.md", "Giving the REST API the cluster's key")
    book.run(through=1)
    assert "verify required" in reconfigure_haproxy(s)
    await_that(
        lambda: "hard-stop" in s.haproxy.log.read_text() or "exited" in s.haproxy.log.read_text(), 30, "the reload"
    )
    s.proxied.await_writes(3)
    began = clock.now()
    s.begin()
    book.run()
    assert_undisturbed(s, "step_s", began)
    await_status(s, "certificate", is_present=False, limit_s=30, options="-v")
    assert_certificate_of_the_ca_gets_no_password(s)
    cut_power(s)
