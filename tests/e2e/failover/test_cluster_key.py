"""The runbooks that change the cluster's key and its CA, while clients write."""

import re
import socket
import ssl

from framework import clock, generated, paths
from framework.patroni import judgement, replacement, services
from framework.patroni.administration import await_status, cut_power, shell
from framework.patroni.cluster import await_that
from framework.patroni.named import WithTls
from framework.patroni.node import REST_PORT, unverified_tls
from framework.patroni.options import LIGHT
from framework.patroni.proxies import Proxies, ProxyRunbook
from framework.patroni.runbook import EXAMPLE_ADDRESSES
from framework.patroni.scenario import scenario

from .test_catch_up import upgrade
from .test_replicas import Replica
from .test_rolling_upgrade import OldestRelease
from .test_securing import (
    FINISHED,
    INSTALL,
    NEW,
    OLD,
    assert_only_the_servers_have_the_key,
    assert_undisturbed,
    copy_key,
    secure,
)

CHANGING = ("maintenance.md", "Changing the cluster's key")


def is_accepted(s, node, pair):
    """Returns True if the REST API accepts this client certificate."""

    def ask():
        tls = unverified_tls()
        tls.load_cert_chain(*pair)
        try:
            with tls.wrap_socket(socket.create_connection((node.machine.address, REST_PORT), 10)) as connection:
                connection.sendall(b"GET /patroni HTTP/1.0\r\n\r\n")
                return connection.recv(4) == b"HTTP"
        except (ssl.SSLError, ConnectionError):
            return False

    return s.outside.do(ask)


def assert_old_key_is_useless(s, nodes):
    old = [s.generated / f"pg1/cluster.{it}" for it in ("crt", "key")]
    for node in nodes:
        assert not is_accepted(s, node, old)
        assert is_accepted(s, node, [s.primary().host.path(f"/etc/patroni/{it.name}") for it in old])
        assert_lacks(node.host, old[0].read_text())


def assert_lacks(host, certificate):
    directories = "/etc/patroni /etc/pg-witness /etc/postgresql /etc/haproxy"
    assert not host.shell(f"grep -rlF '{certificate.splitlines()[1]}' {directories}", check=False).stdout


@scenario(**NEW, addons=(Proxies,), ends_degraded=True)
def test_key_is_changed_with_a_replica_and_a_failover_after_each_run(s):
    first, second, replica = s.primary(), s.standby(), Replica(s)
    replica.book("A replica without Patroni").run()
    files = [it.config.read_text() for it in (first, second)]
    book = ProxyRunbook(s, *CHANGING, pg3=replica.node)
    book.words["next.crt"] = str(s.folder / "next.crt")
    book.run(through=1)
    copy_key(first, second)
    (s.folder / "next.crt").write_text(first.host.path("/etc/patroni/next.crt").read_text())
    book.run(through=3)
    book.skip(through=4)
    for number, node in enumerate((second, first, second, first)):
        s.await_well()
        began = clock.now()
        s.begin()
        printed = services.run(s, node, INSTALL)
        assert_undisturbed(s, f"run_{number}_s", began)
        await_status(s, "change of the cluster's key is unfinished", FINISHED not in printed)
        cut_power(s)
    book.run()
    s.await_well()
    assert FINISHED in printed and [it.config.read_text() for it in (first, second)] == files
    assert_old_key_is_useless(s, (first, second))
    assert_only_the_servers_have_the_key(s)
    assert_lacks(replica.node.host, (s.generated / "pg1/cluster.crt").read_text())
    shell(replica.node, f"pg_ctlcluster {paths.POSTGRES_MAJOR} replica restart")
    replica.await_current()
    assert not judgement.lost_writes(s)


@scenario(**LIGHT, ends_degraded=True)
def test_replica_with_patroni_takes_turns_or_follows_later(s):
    primary, standby, replica = s.primary(), s.standby(), Replica(s)
    replica.start_with_patroni()
    # The manual copies no file of pg-witness to this host.
    shell(replica.node, "rm /etc/pg-witness/cluster.crt")
    s.begin()
    shell(primary, "pg-witness cluster-key create")
    for node in (standby, replica.node):
        copy_key(primary, node)
    assert all(FINISHED not in services.run(s, it, INSTALL) for it in (standby, primary, standby, primary))
    assert all(it.settings()["restapi"]["keyfile"].endswith("cluster.key") for it in (primary, standby))
    printed = [services.run(s, it, INSTALL) for it in (replica.node, standby, primary) * 2]
    assert FINISHED in printed[-1]
    assert_old_key_is_useless(s, (primary, standby, replica.node))
    replica.await_current()

    replica.node.patroni.stop()
    await_that(lambda: "pg3" not in s.patronictl("list"), 60, s.describe)
    shell(primary, "pg-witness cluster-key create")
    copy_key(primary, standby)
    assert FINISHED in [services.run(s, it, INSTALL) for it in (standby, primary) * 2][-1]
    replica.node.patroni.start()
    copy_key(primary, replica.node, "cluster")
    await_that(lambda: re.search("pg3.*running", s.patronictl("list")), 60, s.describe)
    assert FINISHED in services.run(s, replica.node, INSTALL)
    replica.await_current()
    await_status(s, "is unfinished", False)
    assert not judgement.lost_writes(s)


@scenario(**NEW, addons=(WithTls, Proxies))
def test_key_and_ca_are_changed_with_tls(s):
    primary, standby, began = s.primary(), s.standby(), clock.now()
    book = ProxyRunbook(s, *CHANGING)
    book.run(through=1)
    copy_key(primary, standby)
    book.skip(through=3)
    assert FINISHED in book.run(through=4)
    assert_old_key_is_useless(s, (primary, standby))

    proxies, old_ca = s.addon(Proxies), (s.generated / "ca.crt").read_text()
    book = ProxyRunbook(s, "maintenance.md", "Changing the CA", CA_HOST=proxies)
    book.words["-o pg-witness"] = f"-o {primary.account}"
    book.words |= {"orders": str(s.generated), "/O=orders": "/O=x", "cp both.crt": f"cp {s.generated}/both.crt"}
    book.run(through=2)
    proxies.reload("haproxy", primary)
    for name, member in s.members.items():
        book.hosts["HOST"] = member
        book.words |= {
            f"IP:{EXAMPLE_ADDRESSES['pg1']}": f"DNS:{generated.host_name(name)}",
            **{it: f"{s.generated}/{name}/{it}" for it in ("server.crt", "server.key")},
        }
        book.follow_link("maintenance.md", "Renewing the certificates", [1, 2] if member is s.witness else None)
    book.words["cp both.crt"] = f"cp {s.generated}/ca.crt"
    for node in (primary, standby):
        url = f"https://{generated.host_name(node.name)}:{REST_PORT}/"
        command = f"curl -s --cacert {s.generated}/ca.crt {url}"
        await_that(lambda command=command: s.client_host.shell(command, check=False).returncode == 0, 30, url)
    book.follow_link("maintenance.md", "Changing the CA", [2])
    proxies.reload("haproxy", primary)
    s.proxied.await_writes(30)
    assert_undisturbed(s, "change_s", began)
    for host in (s.client_host, *(it.host for it in s.members.values())):
        host.shell("rm -f /etc/*/server.crt~")
        assert_lacks(host, old_ca)
    cut_power(s)


@scenario(**OLD)
def test_secured_cluster_replaces_a_stolen_server_and_its_key(s):
    primary, stolen = upgrade(s)
    secure(s)
    for kind in ("crt", "key"):
        (s.generated / f"pg1/cluster.{kind}").write_text(stolen.host.path(f"/etc/patroni/cluster.{kind}").read_text())
    stolen.crash()
    # The successor gets this version's binary.
    s.addons.remove(s.addon(OldestRelease))
    new, directory = replacement.replace(s, stolen, is_moved=False)
    replacement.change_password(s, directory)
    replacement.assert_only_the_new_password_works(s, directory)
    s.await_well()
    book, began = ProxyRunbook(s, *CHANGING), clock.now()
    book.run(through=1)
    copy_key(primary, new)
    book.skip(through=3)
    assert FINISHED in book.run(through=4)
    assert_undisturbed(s, "change_s", began)
    assert_old_key_is_useless(s, (primary, new))
    cut_power(s)
