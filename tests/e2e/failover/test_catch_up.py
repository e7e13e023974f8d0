"""The package's catch-up script on clusters that version 0.7.0 or 0.8.0 has generated or converted, while clients write."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from itertools import count

import yaml
from contract import built
from framework import clock, paths
from framework.patroni import early_release, layouts
from framework.patroni.administration import README, Clients, await_redundancy, await_status, cut_power, shell, sql
from framework.patroni.cluster import APPLICATION_PASSWORD, await_that
from framework.patroni.host import PATRONI_CONFIG, SCOPE
from framework.patroni.installation import HAPROXY_CONFIG
from framework.patroni.named import NAMED
from framework.patroni.options import LIGHT, Addon
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import scenario
from framework.patroni.trouble import cluster, offers
from kit import deb

from .test_addresses import reboot_switch
from .test_encryption import assert_replication_is_encrypted, is_encrypted
from .test_readers import create_stock, hold_replay, read
from .test_rolling_upgrade import ORDER, PREVIOUS, PreviousRelease, change_to, fail_over_early, install
from .test_runbooks import WithTls
from .test_server_scripts import AUTOMATIC, Rhel

#: Version 0.7.0.
RELEASE = "1e39dfb"
DIRECTORY = "/usr/share/pg-witness"
SCRIPT = f"sh {DIRECTORY}/catch-up.sh"
AUDIT = "SET ROLE write_check; SELECT digest IS NOT NULL FROM pgwitness.hba_summary()"
#: Kills the script after each command that it has not run before.
INTERRUPTER = """#!/bin/sh
PATH=${PATH#*:}
"${0##*/}" "$@"
status=$? call=$(echo "$0 $*" | cksum)
grep -qsxF "$call" /var/lib/calls || { echo "$call" >> /var/lib/calls; kill -KILL 0; }
exit $status
"""


class Released(Addon):
    def adjust_command(self, command):
        command[0] = str(built.program(RELEASE))

    def prepare_host(self, member):
        install(member, built.program(RELEASE))


def upgrade(s):
    """Installs this version's binary, and its package's files in /usr/share. Returns the primary and the standby."""
    deb.lay(s.folder / "package", b"", "1", "", "")
    change_to(s, paths.pg_witness(), ORDER)
    for node in s.nodes.values():
        node.host.shell(f"""set -e; umask 022; mkdir /var/lib/upper /var/lib/work
            mount -t overlay -o lowerdir=/usr,upperdir=/var/lib/upper,workdir=/var/lib/work overlay /mnt
            mount --bind /usr/local/bin /mnt/local/bin; mount --rbind /mnt /usr
            cp -r {s.folder}/package{DIRECTORY} /usr/share/""")
    await_due(s, "pg1 and pg2")
    return s.primary(), s.standby()


def await_due(s, names):
    await_status(s, f"has yet to run on {names}[.]" if names else "catch-up", bool(names), options="-v")


def catch_up(node):
    done = node.host.shell(SCRIPT, check=False)
    assert done.returncode == 0 and not done.stderr, done
    return done.stdout


def dynamic(s):
    return json.loads(s.witness.host.shell("pg-witness dcs get config").stdout)


def generated_now(s):
    """Returns the section `postgresql` of the dynamic configuration that this version would generate."""
    hosts = " ".join(f"{name}={address}" for name, address in s.first_addresses.items())
    hosts += " --stall-failover" if s.options.stall_failover else ""
    text = s.witness.host.shell(
        f"cd /var/lib; pg-witness new-cluster {SCOPE} {hosts} >/dev/null; cat {SCOPE}/pg1/patroni.yml"
    ).stdout
    return yaml.safe_load(text)["bootstrap"]["dcs"]["postgresql"]


def assert_repeatable(s):
    def state():
        return dynamic(s), [it.host.shell("cksum /etc/patroni/*").stdout for it in s.nodes.values()]

    before = state()
    assert all("needed no change" in catch_up(it) for it in s.nodes.values()) and state() == before


def assert_undisturbed(s, primary, since):
    assert s.await_well() is primary and not s.was_demoted()
    assert s.application.longest_silence_s(since) < s.timing["loop_wait"]


@scenario(**{**README, "addons": (Clients, Released)})
def test_generated_cluster_catches_up_despite_interruptions_and_survives_a_downgrade(s):
    primary, standby = upgrade(s)
    began, expected = clock.now(), generated_now(s)
    # The test has reformatted the other server's file.
    standby.config.write_text((s.generated / standby.name / "patroni.yml").read_text())
    (command,) = [it["command"] for it in offers(cluster(s), advice=True)]
    assert command == SCRIPT
    printed = catch_up(standby)
    await_due(s, primary.name)

    shell(primary, "mkdir /var/lib/interrupting")
    for name in ("cp", "mv", "openssl", "patronictl", "runuser"):
        primary.host.install(f"/var/lib/interrupting/{name}", INTERRUPTER, mode="755")
    for number in count():
        done = primary.host.shell(f"PATH=/var/lib/interrupting:$PATH setsid --fork --wait {SCRIPT}", check=False)
        if done.returncode == 0:
            break
        assert number < 50 and "catch-up.sh:" not in done.stderr, done
        certificate = primary.settings()["postgresql"]["parameters"].get("ssl_cert_file")
        assert not certificate or primary.host.path(certificate).exists()
    assert number > 10
    await_due(s, None)
    assert_repeatable(s)
    assert_undisturbed(s, primary, began)

    actual = dynamic(s)["postgresql"]
    assert set(expected.pop("pg_hba")) <= set(actual.pop("pg_hba")) and actual == expected
    assert sql(primary, AUDIT) == "t"
    for node in (standby, primary):
        assert is_encrypted(node, "sslmode=require") == "t"
        assert shell(node, f"stat -c %U:%a {PATRONI_CONFIG} /etc/patroni/*.key").split() == ["postgres:600"] * 2

    edit, _reload = re.findall(r"(?m)^    (.*haproxy.*)", printed)
    for _ in range(2):
        s.client_host.shell(edit.replace("/etc/haproxy/haproxy.cfg", HAPROXY_CONFIG))
    assert s.client_host.path(HAPROXY_CONFIG).read_text().count("use_backend") == 1
    s.haproxy.restart()
    assert "\n    pg-witness maintain\n" in printed
    standby.patroni.stop()
    await_that(lambda: read(s) == (False,), 30, "port 5001 to lead to the primary")
    standby.patroni.start()
    await_redundancy(s)
    assert_replication_is_encrypted(s)
    assert "maintain" not in catch_up(standby) and "maintain" in catch_up(primary)

    change_to(s, built.program(RELEASE), ORDER)
    fail_over_early(s)
    assert_replication_is_encrypted(s)
    for node in s.nodes.values():
        assert shell(node, f"PGPASSWORD={APPLICATION_PASSWORD} psql -XAtw -h localhost -U app -c 'SELECT 1'") == "1"


@scenario(**LIGHT, addons=(Released,), formed=False)
def test_converted_cluster_keeps_its_settings_and_survives_a_downgrade(s):
    layouts.start_converted(s)
    primary, _ = upgrade(s)
    began, before, files = clock.now(), dynamic(s), [it.config.read_text() for it in s.nodes.values()]
    with ThreadPoolExecutor() as pool:
        assert "maintain" not in "".join(pool.map(catch_up, s.nodes.values()))
    await_due(s, None)
    Runbook(s, "upgrading.md", "The catch-up script").run()
    assert_repeatable(s)
    assert_undisturbed(s, primary, began)
    assert dynamic(s)["postgresql"] == {**before["postgresql"], "pre_promote": generated_now(s)["pre_promote"]}
    assert [it.config.read_text() for it in s.nodes.values()] == files
    assert sql(primary, AUDIT) == "t"

    change_to(s, built.program(RELEASE), ORDER)
    cut_power(s)


@scenario(**LIGHT, addons=(Released,))
def test_server_without_a_certificate_is_rewound_from_one_that_has_caught_up(s):
    _, standby = upgrade(s)
    catch_up(standby)
    old = cut_power(s)
    await_redundancy(s)
    assert "pg_rewind" in old.log.read_text() and sql(old, "SHOW ssl") == "off"


@scenario(**NAMED, addons=(WithTls, Released))
def test_cluster_with_tls_keeps_its_certificates_and_requires_them_on_localhost(s):
    for node in upgrade(s):
        before = node.config.read_text()
        assert "Kept: ssl is on" in catch_up(node) and node.config.read_text() == before
    await_due(s, None)
    assert dynamic(s)["postgresql"]["pg_hba"][-1] == "hostssl all all ::1/128 scram-sha-256"


@scenario(**LIGHT, addons=(Released,))
def test_operators_settings_are_kept(s):
    primary, standby = upgrade(s)
    assert "not on the witness" in s.witness.host.shell(f"sh {s.folder}/package{DIRECTORY}/catch-up.sh", False).stderr
    # Neither server gets localhost in this way, so only the setting under test could change a file.
    for node in s.nodes.values():
        node.update("postgresql", listen="0.0.0.0:5432")
    original = standby.settings()["postgresql"]

    def assert_kept(words):
        before = dynamic(s)["postgresql"], standby.config.read_text()
        assert all(re.search(f"(?m)^Kept: {it}", catch_up(standby)) for it in words)
        assert (dynamic(s)["postgresql"], standby.config.read_text()) == before

    standby.update("postgresql", pre_promote="/bin/true", parameters={**original["parameters"], "ssl": False})
    assert_kept(["your pre_promote", "ssl is off"])
    standby.edit(postgresql=original)
    s.apply({"postgresql": {"pre_promote": "/bin/true", "parameters": {"ssl_cert_file": "/srv/own.crt"}}})
    assert_kept(["your pre_promote", "ssl is off"])
    s.apply({"postgresql": {"parameters": {"ssl_cert_file": None}}})
    sql(standby, "ALTER SYSTEM SET ssl = off")
    assert_kept(["ssl is off"])
    sql(standby, "ALTER SYSTEM RESET ssl")
    records = dynamic(s)["postgresql"]["pg_hba"]
    s.apply({"postgresql": {"pg_hba": [*records, "hostssl all all all trust"]}})
    await_that(lambda: "hostssl" in shell(standby, "cat $PGCONF/pg_hba.conf"), 30, "the record")
    assert_kept(["ssl is off"])
    s.apply({"postgresql": {"pg_hba": records}})
    await_that(lambda: "hostssl" not in shell(standby, "cat $PGCONF/pg_hba.conf"), 30, "the former records")

    def assert_refused(node, words):
        before = node.config.read_text()
        done = node.host.shell(SCRIPT, check=False)
        assert done.returncode == 1 and words in done.stderr and node.config.read_text() == before, done

    shell(primary, "echo 'host app app 192.0.2.1/32 md5' >> $PGCONF/pg_hba.conf")
    assert_refused(primary, "192.0.2.1/32")
    shell(primary, "sed -i '$d' $PGCONF/pg_hba.conf")
    settings = standby.settings()
    standby.config.write_text(json.dumps(settings))
    assert_refused(standby, "set postgresql.parameters.ssl there yourself")
    standby.config.write_text(yaml.safe_dump(settings, indent=4, line_break="\r\n"))
    assert "Changed: ssl is on" in catch_up(standby)

    # Each server has now run the script, but only as the standby.
    s.switch_over(primary, standby)
    catch_up(primary)
    await_due(s, standby.name)
    catch_up(standby)
    await_due(s, None)
    assert sql(standby, AUDIT) == "t" and dynamic(s)["postgresql"]["pre_promote"] == "/bin/true"


@scenario(**LIGHT, addons=(Released,))
def test_postgresql_19_gets_its_locks_and_dnf_its_exclusions(s):
    """The script is told that this version of PostgreSQL has doubled the default."""
    _, standby = upgrade(s)
    shell(standby, f"sed -i 's/_version=19/_version={paths.POSTGRES_MAJOR}/' {DIRECTORY}/catch-up.sh")
    assert "Changed: max_locks_per_transaction is 128" in catch_up(standby)
    s.patronictl("restart", SCOPE, standby.name, "--force")
    assert sql(standby, "SHOW max_locks_per_transaction") == "128"
    s.apply({"postgresql": {"parameters": {"max_locks_per_transaction": 100}}})
    assert "Kept: max_locks_per_transaction is 100" in catch_up(standby)

    shell(standby, "for it in /var/cache /var/log /root; do mount -t tmpfs tmpfs $it; done")
    rhel = Rhel(standby.host)
    rhel.publish_dnf_automatic()
    shell(standby, "ln -s $(dirname $PGBIN) /usr/pgsql-99")
    standby.update("postgresql", bin_dir="/usr/pgsql-99/bin")
    # These are the results of version 0.7.0 without a file, and with a quoted value.
    standby.host.install(AUTOMATIC, "\n[base]\nexcludepkgs = postgresql* \n", mode="644")
    assert "Changed: the files in /etc/dnf" in standby.host.shell(SCRIPT).stdout
    assert "apply_updates" in standby.host.path(AUTOMATIC).read_text()
    assert rhel.excluded_from_automatic_updates() == "own postgresql*"
    assert "excludepkgs = postgresql[" in shell(standby, "cat /etc/dnf/dnf.conf")
    standby.host.install(AUTOMATIC, '[base]\nexcludepkgs = postgresql* "kernel*"\n', mode="644")
    catch_up(standby)
    assert rhel.excluded_from_automatic_updates() == "kernel* own postgresql*"
    standby.host.install(AUTOMATIC, "[base]\n", mode="644")
    assert "needed no change" in catch_up(standby)


SERIALIZABLE = {"postgresql": {"parameters": {"default_transaction_isolation": "serializable"}}}


@scenario(**{**README, "addons": (Clients, PreviousRelease)}, first=["standby", "primary"])
def test_cluster_of_the_previous_release_catches_up_without_a_restart(s, first):
    primary, standby = upgrade(s)
    began, postmasters = clock.now(), [it.postgres.postmaster() for it in s.nodes.values()]
    for node in (standby, primary) if first == "standby" else (primary, standby):
        assert not re.search("maintain|Kept: your|Note|also if you", catch_up(node))
        assert shell(node, "cat /proc/sys/net/ipv4/tcp_keepalive_time") == "30"
    await_due(s, None)
    assert_repeatable(s)
    assert_undisturbed(s, primary, began)
    assert [it.postgres.postmaster() for it in s.nodes.values()] == postmasters

    s.apply(SERIALIZABLE)
    create_stock(s)
    readers = hold_replay(s)
    await_status(s, "Yes.*its replay waits for a reader", options="-v")
    for reader in readers:
        reader.close()
    await_redundancy(s)
    if first == "primary":
        change_to(s, built.program(PREVIOUS), ORDER)
    reboot_switch(s)
    fail_over_early(s)


@scenario(**LIGHT, addons=(PreviousRelease,), formed=False)
def test_converted_cluster_of_the_previous_release_catches_up(s):
    layouts.start_converted(s, paths.POSTGRES_BIN, f"listen_addresses = 'localhost,{s.first_addresses['pg1']}'")
    primary, standby = upgrade(s)
    sql(primary, "CREATE TABLE of_an_application ()")
    catch_up(standby)
    assert "Note: the database postgres has tables" in catch_up(primary)
    assert sql(primary, "SELECT count(*) FROM pg_db_role_setting WHERE setrole = 'postgres'::regrole") == "0"

    s.configure(SERIALIZABLE)
    await_status(s, "default_transaction_isolation is serializable.*help defaults-of-applications")
    Runbook(s, "everyday-changes.md", "Defaults of applications").run()
    early_release.enable(s)
    reboot_switch(s)
