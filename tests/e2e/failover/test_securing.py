"""The runbooks that give a cluster of version 0.9.0 its key, while clients write."""

import json
import re
from contextlib import suppress
from itertools import count

import pytest
import yaml
from contract import built
from contract.releases import OLDEST_UPGRADABLE
from framework import clock, paths
from framework.certificates import Authority
from framework.patroni import faults, judgement, layouts, services
from framework.patroni.administration import await_redundancy, await_status, cut_power, shell, sql
from framework.patroni.cluster import await_that
from framework.patroni.host import PATRONI_CONFIG, SCOPE, WITNESS_CONFIG
from framework.patroni.installation import PROXY_PORT
from framework.patroni.named import WithTls
from framework.patroni.options import LIGHT, NEWEST, OLDEST
from framework.patroni.proxies import HAPROXY_FILE, KEEPALIVED_FILE, Proxies, ProxyRunbook
from framework.patroni.runbook import CommandFailed, Runbook
from framework.patroni.scenario import rotate, scenario

from .test_catch_up import INTERRUPTER, SCRIPT, catch_up, dynamic, postmasters, upgrade
from .test_encryption import await_new_connections, fail_over_and_rewind, self_signed
from .test_generated import outlast_dcs_outage
from .test_haproxy import assert_sessions_survive
from .test_replicas import Replica
from .test_rolling_upgrade import ORDER, OldestRelease, change_to, install

SECURING = ("upgrading.md", "Securing a cluster of 0.9.0")
UPDATING = ("upgrading.md", "Updating HAProxy")
SECURE, INSTALL = f"{SCRIPT} --proxies-ready", "pg-witness cluster-key install"
FINISHED = "All members have finished"
NEW = {**LIGHT, "fast_failover": True, "stall_failover": True}
OLD = {**NEW, "addons": (OldestRelease, Proxies)}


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


def secure(s, has_keepalived=False):
    """Runs the runbook up to its restart, and returns what the script has printed."""
    primary, standby, before = s.primary(), s.standby(), postmasters(s)
    await_status(s, "securing-a-cluster-of-090")
    book, began = ProxyRunbook(s, *SECURING), clock.now()
    book.run(through=1)
    copy_key(primary, standby)
    book.run(through=3)
    if not has_keepalived:
        book.skip(through=4)
    printed = book.run(through=5)
    assert printed.count(FINISHED) == 1
    if has_keepalived:
        book.run(through=6)
    else:
        book.run_next()
        book.skip(through=6)
    # The former HAProxy process ends its sessions after five seconds.
    s.proxied.await_writes(30)
    assert_undisturbed(s, "securing_s", began)
    assert s.await_well() is primary and postmasters(s) == before
    await_status(s, "securing-a-cluster|catch-up", False, options="-v")
    return printed


def tls_settings(patroni, pg_witness):
    postgresql = patroni["postgresql"]
    sections = [postgresql["parameters"], *postgresql["authentication"].values(), pg_witness["probe"]]
    rest_api = {key: it for key, it in patroni["restapi"].items() if key != "authentication"}
    return rest_api, patroni["ctl"], [{key: it for key, it in section.items() if "ssl" in key} for section in sections]


def update_haproxy(s):
    assert "help updating-haproxy" in catch_up(s.standby())
    ProxyRunbook(s, *UPDATING, **s.nodes).run()
    # The former HAProxy process ends its sessions after five seconds.
    s.proxied.await_writes(30)
    assert_sessions_survive(s, faults.PATRONI_FROZEN, 5)


def assert_like_a_new_cluster(s):
    """Compares the servers' and the proxy's files with those that new-cluster writes now."""
    command = [
        "pg-witness",
        "new-cluster",
        SCOPE,
        *map("=".join, s.first_addresses.items()),
        "--clients",
        "10.0.4.0/24",
    ]
    (s.folder / "new").mkdir()
    for addon in s.addons:
        if not isinstance(addon, OldestRelease):
            addon.adjust_command(command)
    s.witness.host.shell(f"cd {s.folder}/new && {' '.join(command)}")
    new = s.folder / "new" / SCOPE
    for name, node in s.nodes.items():
        expected = (
            yaml.safe_load((new / name / "patroni.yml").read_text()),
            (new / name / "pg-witness.json").read_text(),
        )
        found = tls_settings(node.settings(), json.loads(node.host.path(WITNESS_CONFIG).read_text()))
        assert found == tls_settings(expected[0], json.loads(expected[1]))
        assert "TasksMax=infinity" in shell(node, "cat /etc/systemd/system/patroni.service.d/*")
    found, expected = (
        re.sub(r"(?m)^ *(#.*|log .*)?\n", "", it.read_text())
        for it in (s.client_host.path(HAPROXY_FILE), new / "haproxy.cfg")
    )
    assert found == expected


def replication_settings(s):
    return sql(s.standby(), "SELECT conninfo FROM pg_stat_wal_receiver")


def assert_only_the_servers_have_the_key(s):
    keys = {it.host.path("/etc/patroni/cluster.key").read_text() for it in s.nodes.values()}
    (key,) = keys
    assert not s.witness.host.shell(
        f"grep -rlF '{key.splitlines()[1]}' /etc/pg-witness /var/lib/pg-witness", False
    ).stdout
    for node in s.nodes.values():
        assert shell(node, "stat -c %U:%a /etc/patroni/*.key | uniq") == "postgres:600"
        assert not list(node.host.path("/etc/patroni").glob("[nb]*"))


@scenario(**OLD, patroni=rotate(NEWEST, OLDEST))
def test_generated_cluster_is_secured_and_survives_a_downgrade(s):
    primary, standby = upgrade(s)
    proxies = s.addon(Proxies)
    proxies.start_keepalived((built.source(OLDEST_UPGRADABLE) / "src/manual/clients.md").read_text())
    records = dynamic(s)["postgresql"]["pg_hba"]
    assert all("securing-a-cluster-of-090" in catch_up(it) for it in (primary, standby))
    assert dynamic(s)["postgresql"]["pg_hba"] == records and primary.rest_api_url("").startswith("http:")

    secure(s, has_keepalived=True)
    await_that(lambda: proxies.holders() == [primary], 30, "the virtual address")
    update_haproxy(s)
    assert_like_a_new_cluster(s)
    assert_only_the_servers_have_the_key(s)
    assert "sslmode=verify-ca" in replication_settings(s)
    changed = [it for it in dynamic(s)["postgresql"]["pg_hba"] if it not in records]
    assert [it.split()[2] for it in changed] == ["replicator", "replicator", "pg_witness_probe"]
    through_proxy = s.conninfo([s.outside.address], PROXY_PORT)
    assert "closed the connection" in s.witness.host.shell(f"psql -c '' '{through_proxy}'", check=False).stderr

    plain = f"psql -c '' '{s.conninfo([primary.machine.address], sslmode='disable')}'"
    s.client_host.shell(plain)
    Runbook(s, "upgrading.md", "Requiring TLS from existing clients").run()
    await_that(lambda: "no encryption" in s.client_host.shell(plain, check=False).stderr, 30, "the rejection")
    assert [it.split()[3] for it in dynamic(s)["postgresql"]["pg_hba"] if it.startswith("host ")] == [
        "127.0.0.1/32",
        "::1/128",
    ]

    began = clock.now()
    ProxyRunbook(s, *SECURING).follow_link(*SECURING, [7])
    assert s.await_well() is standby
    print("restart_s", pauses_s(s, began))

    change_to(s, built.program(OLDEST_UPGRADABLE), ORDER)
    cut_power(s)
    await_that(lambda: proxies.holders() == [primary], 30, "the virtual address")


class PreviousTls(WithTls):
    """The script of version 0.9.0 installs Patroni's certificates in a loop, which the framework does not run."""

    def install(self):
        super().install()
        for name, node in self.cluster.nodes.items():
            shell(
                node, f"cd {self.cluster.generated}/{name}; install -o postgres -m 600 *.crt server.key /etc/patroni/"
            )


@scenario(**NEW, addons=(OldestRelease, PreviousTls, Proxies))
def test_cluster_with_tls_is_secured(s):
    upgrade(s)
    secure(s)
    update_haproxy(s)
    assert_like_a_new_cluster(s)
    s.switch_over(s.primary(), s.standby())
    cut_power(s)


LDAP = 'host all ann 192.0.2.1/32 ldap ldapserver=a ldapbasedn="dc=a" ldapbinddn="cn=a" ldapbindpasswd="old s3cret"'
DORMANT = "hostssl all all 192.0.2.2/32 trust"


def set_records(s, records):
    s.configure({"postgresql": {"pg_hba": records}})
    for node in s.nodes.values():
        await_that(lambda it=node: shell(it, "tail -n 1 $PGCONF/pg_hba.conf") == records[-1], 30, "pg_hba.conf")


@scenario(**OLD, formed=False, certificate=["none", "snakeoil", "issued", "self-signed"])
def test_converted_cluster_is_secured(s, certificate):
    authority, is_own = Authority(s.folder), certificate in ("issued", "self-signed")
    file = "/etc/ssl/certs/ssl-cert-snakeoil.pem" if certificate == "snakeoil" else "/etc/ssl/db/server.crt"

    def issue():
        for node in s.nodes.values():
            pair = (
                authority.issue(node.name, node.machine.address) if certificate == "issued" else self_signed(s.folder)
            )
            node.host.shell("install -d -m 755 /etc/ssl/db")
            for path, source in {
                file: pair[0],
                "/etc/ssl/db/key": pair[1],
                "/etc/ssl/db/ca.crt": authority.cert,
            }.items():
                node.host.install(path, source.read_text(), "postgres")

    issue()
    settings = ["ssl = on", f"ssl_cert_file = '{file}'", "ssl_key_file = '/etc/ssl/db/key'"]
    layouts.start_converted(s, paths.POSTGRES_BIN, *settings * (certificate != "none"))
    primary, standby = upgrade(s)
    records = [*dynamic(s)["postgresql"]["pg_hba"], LDAP]
    if certificate == "none":
        set_records(s, [*records, DORMANT])
        shell(primary, "pg-witness cluster-key create")
        catch_up(primary)
        assert re.search("dormant record .* 192.0.2.2", refusal(s, primary, SECURE))
    set_records(s, records)
    options = "SELECT options FROM pg_hba_file_rules WHERE auth_method = 'ldap'"
    before = sql(primary, options)
    s.begin()

    printed = secure(s)
    assert ("Kept: your certificate" in printed) == is_own
    assert ("sslmode=require" in printed) == (certificate == "self-signed")
    assert "s3cret" in before and "s3cret" not in json.dumps(dynamic(s))
    for node in (primary, standby):
        assert "s3cret" not in shell(node, "cat $PGCONF/pg_hba.conf") and sql(node, options) == before
        assert sql(node, "SHOW ssl_cert_file") == (file if is_own else "/etc/patroni/cluster.crt")
    s.client_host.shell(f"psql -c '' '{s.conninfo([primary.machine.address], sslmode='disable')}'")
    if is_own:
        issue()
        s.patronictl("reload", "--force", SCOPE)
    await_new_connections(s, {"issued": "verify-full", "self-signed": "require"}.get(certificate, "verify-ca"))
    fail_over_and_rewind(s)


@scenario(**OLD, has_patroni=[False, True], ends_degraded=True)
def test_securing_locks_out_no_replica(s, has_patroni):
    primary, standby = upgrade(s)
    replica = Replica(s)
    if has_patroni:
        for file in primary.host.path("/etc/patroni").glob("self-signed.*"):
            replica.node.host.install(f"/etc/patroni/{file.name}", file.read_text(), "postgres")
        replica.start_with_patroni()
        install(replica.node, paths.pg_witness())
    else:
        certificates = [it.host.path("/etc/patroni/self-signed.crt").read_text() for it in (primary, standby)]
        (s.generated / "pg1/cluster.crt").write_text("".join(certificates))
        replica.book("A replica without Patroni").run()
    replica.await_current()
    book = ProxyRunbook(s, *SECURING)
    book.run(through=1)
    for node in (standby, replica.node):
        copy_key(primary, node)
    book.run(through=3)
    turns = [(standby, SECURE), (primary, SECURE)]
    if has_patroni:
        turns.append((replica.node, f"{INSTALL} --proxies-ready"))
    else:
        shell(replica.node, "cat /etc/patroni/next.crt >> /etc/postgresql/cluster.crt")
    assert FINISHED in [services.run(s, *it) for it in turns * len(turns)][-1]
    assert not has_patroni or replica.node.rest_api_url("").startswith("https:")
    s.switch_over(primary, standby)
    replica.await_current()
    assert not judgement.lost_writes(s)


@scenario(**OLD)
def test_failover_works_after_each_step_of_the_securing(s):
    first, second = upgrade(s)
    book = ProxyRunbook(s, *SECURING)
    book.run(through=1)
    copy_key(first, second)
    book.run(through=3)
    for node in (first, second, first, second):
        printed = services.run(s, node, SECURE)
        cut_power(s)
        s.await_well()
    assert FINISHED in printed


@scenario(**OLD)
def test_failsafe_mode_works_and_proxies_refuse_their_last_steps_during_the_securing(s):
    primary, standby = upgrade(s)
    s.addon(Proxies).start_keepalived((built.source(OLDEST_UPGRADABLE) / "src/manual/clients.md").read_text())

    def assert_refused(section, step):
        files = [s.client_host.path(HAPROXY_FILE), primary.host.path(KEEPALIVED_FILE)]
        book, before = ProxyRunbook(s, *section), [it.read_text() for it in files]
        book.skip(through=step - 1)
        with pytest.raises(CommandFailed):
            book.run()
        with suppress(CommandFailed):
            book.run(through=step)
        assert [it.read_text() for it in files] == before

    book = ProxyRunbook(s, *SECURING)
    assert_refused(UPDATING, 1)
    book.run(through=1)
    copy_key(primary, standby)
    book.run(through=4)
    assert_refused(SECURING, 6)
    assert_refused(UPDATING, 1)
    for node in (standby, primary, standby, primary):
        printed = services.run(s, node, SECURE)
        outlast_dcs_outage(s, primary)
        await_redundancy(s)
    assert FINISHED in printed


@scenario(**OLD)
def test_mistakes_and_interruptions_of_the_securing_change_nothing_else(s):
    primary, standby = upgrade(s)
    began = clock.now()
    for node in (primary, standby):
        catch_up(node)
    assert "on a server" in s.witness.host.shell("pg-witness cluster-key create", check=False).stderr
    assert "cluster-key create" in refusal(s, standby, SECURE)
    for node in (primary, standby):
        shell(node, "pg-witness cluster-key create")
    assert "HTTPS" in refusal(s, primary, INSTALL)
    ProxyRunbook(s, *SECURING).follow_link(*SECURING, [3])
    for _ in range(2):
        assert f"Run this command on {standby}" in services.run(s, primary, SECURE)
    assert primary.rest_api_url("").startswith("http:")
    assert "a key that this host lacks" in refusal(s, standby, SECURE)
    standby.host.install("/etc/patroni/next.crt", primary.host.path("/etc/patroni/next.crt").read_text())
    assert "Copy both files" in refusal(s, standby, SECURE)
    copy_key(primary, standby)
    shell(standby, "echo 'host app app 192.0.2.1/32 md5' >> $PGCONF/pg_hba.conf")
    assert "would remove line" in refusal(s, standby, f"{INSTALL} --proxies-ready")
    shell(standby, "sed -i '$d' $PGCONF/pg_hba.conf")
    sql(standby, "ALTER SYSTEM SET ssl_dh_params_file = 'missing/dh.pem'", "ALTER SYSTEM SET ssl_crl_file = 'missing'")
    sql(standby, "ALTER SYSTEM SET ssl_ca_file = 'missing'")
    assert "keeps its former settings" in services.attempt(s, standby, SECURE).stderr
    assert "self-signed.crt" in standby.config.read_text()
    sql(standby, "ALTER SYSTEM RESET ALL")

    # Each run is killed after the first patronictl that differs in its words, its input or Patroni's file.
    killer = INTERRUPTER.replace('echo "$0 $*"', f'cat {PATRONI_CONFIG}; echo "$0 $*"').replace("$(cat", "$({ cat")
    killer = killer.replace('$*" | cksum', '$*"; } | cksum')
    for node in (primary, standby):
        shell(node, "mkdir /var/lib/interrupting")
        node.host.install("/var/lib/interrupting/patronictl", killer, mode="755")
    for number in count():
        command = f"PATH=/var/lib/interrupting:$PATH setsid --fork --wait {INSTALL} --proxies-ready"
        done = services.attempt(s, (standby, primary)[number % 2], command)
        assert number < 100 and "pg-witness:" not in done.stderr, done
        if FINISHED in done.stdout:
            break
    assert number > 10
    assert all(FINISHED in services.run(s, it, SECURE) for it in (primary, standby))
    assert_only_the_servers_have_the_key(s)
    assert_undisturbed(s, "securing_s", began)
    cut_power(s)
