"""The runbooks that change the cluster's key and its CA, while clients write."""

import re
import socket
import ssl
from itertools import count

from framework import clock, generated, paths
from framework.patroni import judgement, layouts, replacement, services
from framework.patroni.administration import await_redundancy, await_status, cut_power, shell, sql
from framework.patroni.cluster import await_that
from framework.patroni.host import PATRONI_CONFIG
from framework.patroni.named import WithTls
from framework.patroni.node import REST_PORT, unverified_tls
from framework.patroni.options import LIGHT
from framework.patroni.proxies import Proxies, ProxyRunbook
from framework.patroni.runbook import EXAMPLE_ADDRESSES
from framework.patroni.scenario import scenario

from .test_encryption import await_new_connections, await_presented, self_signed
from .test_generated import outlast_dcs_outage
from .test_replicas import Replica
from .test_rolling_upgrade import ORDER, PreviousRelease, change_to
from .test_seal import SECRET

CHANGING = ("maintenance.md", "Changing the cluster's key")
CREATE, INSTALL = "pg-witness cluster-key create", "pg-witness cluster-key install"
FINISHED = "All members have finished"
CERTIFICATE = "/etc/patroni/cluster.crt"
NEW = {**LIGHT, "fast_failover": True, "stall_failover": True}
#: Kills its process group after each patronictl that differs in its words or in Patroni's file from all earlier ones.
INTERRUPTER = f"""#!/bin/sh
PATH=${{PATH#*:}}
patronictl "$@"
status=$? call=$(echo "$*" | cat - {PATRONI_CONFIG} | cksum)
grep -qsxF "$call" /var/lib/calls || {{ echo "$call" >> /var/lib/calls; kill -KILL 0; }}
exit $status
"""


def copy_key(source, target, stem="next"):
    """Copies the files as scp by root does."""
    for kind in ("crt", "key"):
        target.host.install(f"/etc/patroni/next.{kind}", source.host.path(f"/etc/patroni/{stem}.{kind}").read_text())


def pauses_s(s, since):
    """Returns the longest time between two commits of the direct client, and of HAProxy's. Both sleep 0.2 s."""
    s.proxied.await_writes(3)
    return [round(it.longest_silence_s(since), 2) for it in (s.application, s.proxied)]


def assert_undisturbed(s, name, since):
    s.seen[name] = pauses_s(s, since)
    print(name, s.seen[name])
    assert max(s.seen[name]) < 1.2 and not s.was_demoted()


def refusal(s, node, command):
    before = node.config.read_text()
    done = services.attempt(s, node, command)
    assert done.returncode == 1 and node.config.read_text() == before, done
    return done.stderr


def assert_only_the_servers_have_the_key(s):
    keys = {it.host.path("/etc/patroni/cluster.key").read_text() for it in s.nodes.values()}
    (key,) = keys
    assert not s.witness.host.shell(
        f"grep -rlF '{key.splitlines()[1]}' /etc/pg-witness /var/lib/pg-witness", False
    ).stdout
    for node in s.nodes.values():
        assert shell(node, "stat -c %U:%a /etc/patroni/*.key | uniq") == "postgres:600"
        assert not list(node.host.path("/etc/patroni").glob("[nb]*"))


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
    secrets = {
        it.host.path(SECRET).read_text() for it in s.nodes.values() if it.store and it.host.path(SECRET).exists()
    }
    for old_secret in s.generated.glob("pg1/*.seal"):
        (secret,) = secrets
        assert len(secret.split()) == 1 and secret != old_secret.read_text()
        assert not any("hiding a key" in it.store.log.read_text() for it in s.nodes.values() if it.store)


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


@scenario(**NEW, addons=(Proxies,))
def test_change_finishes_after_a_single_failover_at_each_step(s):
    """The promoted server keeps the `primary_conninfo` of its stage, because no second failover restarts it."""
    certificates = {s.primary().host.path(CERTIFICATE).read_text()}
    for runs_before in (3, 2, 1):
        first, second = s.primary(), s.standby()
        files = [it.config.read_text() for it in (first, second)]
        shell(first, CREATE)
        copy_key(first, second)
        for number, node in enumerate((second, first) * 2):
            if number == runs_before:
                cut_power(s)
                await_redundancy(s)
                assert "Finish that change" in refusal(s, node, CREATE)
            printed = services.run(s, node, INSTALL)
        assert FINISHED in printed and [it.config.read_text() for it in (first, second)] == files
        assert_only_the_servers_have_the_key(s)
        certificates.add(first.host.path(CERTIFICATE).read_text())
    assert len(certificates) == 4


@scenario(**LIGHT, ends_degraded=True)
def test_replica_with_patroni_takes_turns_or_follows_later(s):
    primary, standby, replica = s.primary(), s.standby(), Replica(s)
    replica.start_with_patroni()
    # The manual copies no file of pg-witness to this host.
    shell(replica.node, "rm /etc/pg-witness/cluster.crt /etc/pg-witness/*.seal")
    s.begin()
    shell(primary, CREATE)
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
    shell(primary, CREATE)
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
    for name, member in s.members.items():
        book.hosts["HOST"] = member
        book.words |= {
            f"IP:{EXAMPLE_ADDRESSES['pg1']}": f"DNS:{generated.host_name(name)}",
            **{it: f"{s.generated}/{name}/{it}" for it in ("server.crt", "server.key")},
        }
        book.follow_link("maintenance.md", "Renewing the certificates", [1, 2] if member is s.witness else None)
    book.words["cp both.crt"] = f"cp {s.generated}/ca.crt"
    for node in (primary, standby):
        login = f"host={generated.host_name(node.name)} sslmode=verify-full sslrootcert={s.generated}/ca.crt"
        await_that(lambda it=login: s.client_host.shell(f"pg_isready -d '{it}'", False).returncode == 0, 30, login)
    book.follow_link("maintenance.md", "Changing the CA", [2])
    s.proxied.await_writes(30)
    assert_undisturbed(s, "change_s", began)
    for host in (s.client_host, *(it.host for it in s.members.values())):
        host.shell("rm -f /etc/*/server.crt~")
        assert_lacks(host, old_ca)
    cut_power(s)


@scenario(**NEW, addons=(Proxies,))
def test_stolen_server_and_its_key_are_replaced(s):
    primary, stolen = s.primary(), s.standby()
    stolen.crash()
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


@scenario(**NEW, addons=(PreviousRelease, Proxies))
def test_change_that_the_previous_release_has_begun_is_finished_and_keeps_failsafe_mode(s):
    primary, standby = s.primary(), s.standby()
    shell(primary, CREATE)
    copy_key(primary, standby)
    services.run(s, standby, INSTALL)
    change_to(s, paths.pg_witness(), ORDER)
    for node in (primary, standby, primary):
        outlast_dcs_outage(s, primary)
        await_redundancy(s)
        printed = services.run(s, node, INSTALL)
    assert FINISHED in printed
    assert_old_key_is_useless(s, (primary, standby))


@scenario(**NEW, formed=False)
def test_converted_cluster_keeps_its_own_certificate(s):
    certificate, key = self_signed(s.folder)
    for node in s.nodes.values():
        node.host.shell("install -d -m 755 /etc/ssl/db")
        node.host.install("/etc/ssl/db/crt", certificate.read_text(), "postgres")
        node.host.install("/etc/ssl/db/key", key.read_text(), "postgres")
    settings = ["ssl = on", "ssl_cert_file = '/etc/ssl/db/crt'", "ssl_key_file = '/etc/ssl/db/key'"]
    layouts.start_converted(s, paths.POSTGRES_BIN, *settings)
    primary, standby = s.primary(), s.standby()
    files = [it.config.read_text() for it in (primary, standby)]
    shell(primary, CREATE)
    copy_key(primary, standby)
    printed = "".join(services.run(s, it, INSTALL) for it in (standby, primary) * 2)
    assert printed.count("Kept: your certificate") == 2 and FINISHED in printed
    assert [it.config.read_text() for it in (primary, standby)] == files
    assert_old_key_is_useless(s, (primary, standby))
    await_presented(s, certificate, "verify-ca")
    await_new_connections(s, "require")


@scenario(**NEW, addons=(Proxies,))
def test_mistakes_and_interruptions_change_nothing_else(s):
    primary, standby, began = s.primary(), s.standby(), clock.now()
    files = [it.config.read_text() for it in (primary, standby)]
    assert "on a server" in s.witness.host.shell(CREATE, check=False).stderr
    shell(standby, "mv /etc/patroni/cluster.crt /var/lib")
    assert all("with version 0.10.0" in refusal(s, standby, it) for it in (CREATE, INSTALL))
    shell(standby, "mv /var/lib/cluster.crt /etc/patroni")
    assert "cluster-key create" in refusal(s, standby, INSTALL)
    for node in (primary, standby):
        shell(node, CREATE)
    # Version 0.10.0 could leave the pair of a finished change in these files.
    copy_key(primary, primary, "cluster")
    assert "Replaced" in shell(primary, CREATE)
    shell(primary, "! cmp /etc/patroni/next.key /etc/patroni/cluster.key")
    for _ in range(2):
        assert f"Run this command on {standby}" in services.run(s, primary, INSTALL)
    assert "a key that this host lacks" in refusal(s, standby, INSTALL)
    certificate = primary.host.path("/etc/patroni/next.crt").read_text()
    for text, words in ((certificate[:100], "damaged"), (certificate, "Copy both files")):
        standby.host.install("/etc/patroni/next.crt", text)
        assert words in refusal(s, standby, INSTALL)
    copy_key(primary, standby)
    shell(standby, "echo 'host app app 192.0.2.1/32 md5' >> $PGCONF/pg_hba.conf")
    assert "would remove line" in refusal(s, standby, INSTALL)
    shell(standby, "sed -i '$d' $PGCONF/pg_hba.conf")
    sql(standby, "ALTER SYSTEM SET ssl_ca_file = 'missing'")
    assert "keeps its former settings" in services.attempt(s, standby, INSTALL).stderr
    assert standby.settings()["postgresql"]["parameters"]["ssl_key_file"].endswith("cluster.key")
    sql(standby, "ALTER SYSTEM RESET ALL")

    for node in (primary, standby):
        shell(node, "mkdir /var/lib/interrupting")
        node.host.install("/var/lib/interrupting/patronictl", INTERRUPTER, mode="755")
    for number in count():
        command = f"PATH=/var/lib/interrupting:$PATH setsid --fork --wait {INSTALL}"
        done = services.attempt(s, (standby, primary)[number % 2], command)
        assert number < 100 and "pg-witness:" not in done.stderr, done
        if FINISHED in done.stdout:
            break
    assert number > 10
    assert all(FINISHED in services.run(s, it, INSTALL) for it in (primary, standby))
    assert [it.config.read_text() for it in (primary, standby)] == files
    assert_only_the_servers_have_the_key(s)
    assert_undisturbed(s, "change_s", began)
    cut_power(s)
