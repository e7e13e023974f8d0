"""No other host on the network learns a password or a row, or stops writes with silent connections."""

import socket
import time
from contextlib import ExitStack

from framework import clock
from framework.certificates import Authority
from framework.patroni import replacement
from framework.patroni.administration import README, await_redundancy, await_status, cut_power, shell, sql
from framework.patroni.cluster import APPLICATION_PASSWORD, await_that
from framework.patroni.named import WithTls
from framework.patroni.node import POSTGRES_PORT, RAFT_PORT, REST_PORT
from framework.patroni.options import LIGHT, OLDEST, RELEASES
from framework.patroni.scenario import scenario
from framework.patroni.wire import Capture, MockServer, readable, secrets_of

ROW, CONTROL = "a row that nobody may read", "a query without TLS"


def write_row(s):
    """Writes a row that the replication, a rewind and a base backup all have to send."""
    s.query(s.primary(), f"CREATE TABLE IF NOT EXISTS rows (it text); INSERT INTO rows VALUES ('{ROW}')")


@scenario(**README, formed=False, tier="default")
def test_no_password_and_no_row_crosses_the_network(s):
    capture = Capture(s.network)
    s.held.append(capture)
    s.start()
    s.begin()
    await_redundancy(s)
    await_status(s, r'"unchecked": ?\[\]', options="--json")
    described = shell(s.primary(), "openssl x509 -in /etc/patroni/cluster.crt -noout -text")
    assert all(it in described for it in ("P-256", "00:00:00 1970", "00:00:00 9999")) and "Alternative" not in described
    await_status(s, "certificate", is_present=False, limit_s=1, options="-v")
    write_row(s)
    s.switch_over(s.primary(), s.standby())

    primary = s.primary()
    primary.store.stop()
    await_that(lambda: "failsafe mode is enabled" in primary.log.read_text(), 60, s.describe)
    primary.store.start()
    await_redundancy(s)

    write_row(s)
    old = cut_power(s, before_return=lambda: write_row(s))
    await_redundancy(s)
    assert "pg_rewind exit code=0" in old.log.read_text()

    old.crash()
    new, _ = replacement.replace(s, old, is_moved=True)
    assert sql(new, "SELECT count(*) FROM rows", database=s.database) == "3"

    # Only the test's own record admits a client without TLS.
    login = f"host={s.primary().machine.address} sslmode=disable"
    refused = s.client_host.shell(f"psql '{login} user=app password={APPLICATION_PASSWORD}'", check=False)
    assert "no encryption" in refused.stderr
    s.client_host.shell(f"psql '{login} user=postgres' -c '-- {CONTROL}'")
    await_that(lambda: readable([CONTROL], capture.data()), 10, "the capture to contain an unencrypted query")
    assert capture.dropped() == 0 and all(capture.sent[it] > 100_000 for it in (RAFT_PORT, POSTGRES_PORT, REST_PORT))
    assert len(secrets_of(s)) == 8
    assert not readable([*secrets_of(s), ROW, "SCRAM-SHA-256$4096"], capture.data())


@scenario(**LIGHT, mock=["with TLS", "without TLS"])
@scenario(**LIGHT, mock="with another CA", addons=(WithTls,))
def test_mock_in_the_place_of_a_server_receives_no_password(s, mock):
    primary, standby, secrets = s.primary(), s.standby(), secrets_of(s)
    identity = Authority(s.folder).issue("mock", *s.first_addresses.values()) if mock != "without TLS" else None
    # These applications do not verify the server.
    applications = [it for it in s.applications() if it.process]
    for application in applications:
        application.stop()

    def impersonate(node, port, act):
        node.patroni.kill()
        node.postgres.kill()
        listeners = f"ss -Hltn 'sport = :{POSTGRES_PORT} or sport = :{REST_PORT}'"
        await_that(lambda: not node.host.shell(listeners).stdout, 30, "the ports to close")
        server, peer = MockServer(node.machine, identity), s.other(node)
        try:
            login = s.conninfo([node.machine.address], channel_binding="require")
            assert "channel binding" in s.client_host.shell(f"psql '{login}'", check=False).stderr
            act()
            # The checks of pg-witness connect too.
            await_that(lambda: server.connections[peer.machine.address, port] >= 8, 60, s.describe)
        finally:
            server.close()
        assert not readable(secrets, server.received)

    def send_the_rest_password():
        primary.host.shell(f"patronictl reload --force stereo {standby.name}", check=False)
        primary.store.stop()
        await_that(lambda: f"Request failed to {standby.name}: POST" in primary.log.read_text(), 60, s.describe)
        primary.store.start()

    def await_replication():
        failures = ("certificate verify failed", "does not support SSL")
        await_that(lambda: any(it in standby.log.read_text() for it in failures), 60, s.describe)

    impersonate(standby, REST_PORT, send_the_rest_password)
    standby.patroni.start()
    primary = s.await_well()
    standby = s.other(primary)

    s.patronictl("pause", "--wait")
    standby.log.write_text("")
    impersonate(primary, POSTGRES_PORT, await_replication)
    primary.patroni.start()
    shell(standby, "patronictl resume")
    for application in applications:
        application.start()


@scenario(**LIGHT, patroni=list(RELEASES))
def test_silent_connections_to_the_rest_api_stop_no_writes(s):
    primary, other = s.primary(), s.network.machine("other", 30)
    await_status(s, r"Yes\.")
    began = clock.now()
    with ExitStack() as held:
        # Patroni 4.1 closes a silent connection after 2 s, so the host opens them again.
        for _ in range(3):
            for _ in range(600):
                held.enter_context(other.do(lambda: socket.create_connection((primary.machine.address, REST_PORT), 5)))
                # That release has a fixed backlog of five connections, so the test must not outpace it.
                time.sleep(0.01 if s.options.patroni == OLDEST else 0)
            s.endure(4)
            held.close()
    s.proxied.await_writes(3)
    assert f"primary/{primary.name} is DOWN" not in s.haproxy.log.read_text() and not s.proxied.log.read_text()
    print(f"longest time without a write: {s.proxied.longest_silence_s(began):.1f} s")
    s.await_unchanged(primary)
