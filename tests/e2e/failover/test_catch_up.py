"""The package's catch-up script on clusters that the previous release has generated or converted, while clients write."""

import json
from concurrent.futures import ThreadPoolExecutor
from itertools import count

from contract import built
from framework import clock, paths
from framework.patroni import layouts
from framework.patroni.administration import README, Clients, await_status, cut_power, shell, sql
from framework.patroni.cluster import await_that
from framework.patroni.host import PATRONI_CONFIG, SCOPE
from framework.patroni.options import LIGHT
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import scenario
from framework.patroni.trouble import cluster, offers
from kit import deb

from .test_hold import await_hold, discard, force_outdated_standby
from .test_mark import accept_loss
from .test_rolling_upgrade import ORDER, PREVIOUS, PreviousRelease, change_to, fail_over_early
from .test_seal import assert_forgery_fails, await_enforced
from .test_tablespaces import assert_standby_needs_its_volume, create_tablespace

DIRECTORY = "/usr/share/pg-witness"
SCRIPT = f"sh {DIRECTORY}/catch-up.sh"
#: Kills the script after each command that it has not run before.
INTERRUPTER = """#!/bin/sh
PATH=${PATH#*:}
"${0##*/}" "$@"
status=$? call=$(echo "$0 $*" | cksum)
grep -qsxF "$call" /var/lib/calls || { echo "$call" >> /var/lib/calls; kill -KILL 0; }
exit $status
"""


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


def assert_repeatable(s):
    def state():
        return dynamic(s), [it.host.shell("cksum /etc/patroni/*").stdout for it in s.nodes.values()]

    before = state()
    assert all("needed no change" in catch_up(it) for it in s.nodes.values()) and state() == before


def assert_sealed_without_an_alarm(s):
    await_enforced(s)
    assert not any("hiding a key" in it.store.log.read_text() for it in s.nodes.values())
    assert_forgery_fails(s)


def assert_undisturbed(s, primary, since):
    assert s.await_well() is primary and not s.was_demoted()
    assert s.application.longest_silence_s(since) < s.timing["loop_wait"]


def postmasters(s):
    return [it.postgres.postmaster() for it in s.nodes.values()]


def assert_refused(node, words):
    before = node.config.read_text()
    done = node.host.shell(SCRIPT, check=False)
    assert done.returncode == 1 and words in done.stderr and node.config.read_text() == before, done


def await_slot_replaced(s, size):
    parameters = dynamic(s)["postgresql"]["parameters"]
    assert parameters["wal_keep_size"] == size and not dynamic(s)["slots"]
    query = "SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'pgwitness_rewind'"
    await_that(lambda: all(sql(it, query) == "0" for it in s.nodes.values()), 30, s.describe)
    assert {sql(it, "SELECT count(*) FROM pg_settings WHERE pending_restart") for it in s.nodes.values()} == {"0"}


@scenario(**{**README, "addons": (Clients, PreviousRelease)})
def test_generated_cluster_catches_up_without_a_restart_and_survives_a_downgrade(s):
    primary, standby = upgrade(s)
    began, before, senders = clock.now(), postmasters(s), sql(primary, "SHOW max_wal_senders")
    (command,) = [it["command"] for it in offers(cluster(s), advice=True) if "catch-up" in it["command"]]
    assert command == SCRIPT
    assert "Kept" not in catch_up(standby)
    await_due(s, primary.name)
    Runbook(s, "upgrading.md", "The catch-up script").run()
    await_due(s, None)
    await_slot_replaced(s, "1024MB")
    assert_repeatable(s)
    assert_undisturbed(s, primary, began)
    assert postmasters(s) == before and all(map(s.has_commit_guard, s.nodes.values()))
    assert "max_wal_senders" not in dynamic(s)["postgresql"]["parameters"] and senders == "10"
    assert "PG_WITNESS_REQUEST_SHUTDOWN=1" in dynamic(s)["postgresql"]["before_stop"]
    assert_sealed_without_an_alarm(s)

    Runbook(s, "upgrading.md", "Downgrading to 0.10.0").run()
    change_to(s, built.program(PREVIOUS), ORDER)
    create_tablespace(s)
    assert_standby_needs_its_volume(s)
    fail_over_early(s)
    assert s.await_well() and all(map(s.has_commit_guard, s.nodes.values()))


@scenario(**LIGHT, addons=(PreviousRelease,))
def test_cluster_of_the_previous_release_gets_the_wrappers_that_hold_a_server(s):
    for node in upgrade(s):
        assert "Kept" not in catch_up(node)
    held = force_outdated_standby(s)
    s.application.await_writes(5)
    accept_loss(s)
    held.start()
    await_hold(s, held)
    s.endure(12)
    assert "pg_rewind exit code" not in held.log.read_text()
    discard(s, held)


@scenario(**LIGHT, fast_failover=True, stall_failover=True, addons=(PreviousRelease,), formed=False)
def test_converted_cluster_catches_up_despite_interruptions(s):
    layouts.start_converted(s, paths.POSTGRES_BIN, "max_wal_size = 1500MB")
    primary, _ = upgrade(s)
    began, before, settings = clock.now(), postmasters(s), dynamic(s)["postgresql"]
    shell(primary, "mkdir /var/lib/interrupting")
    for name in ("pg-witness", "patronictl", "runuser"):
        primary.host.install(f"/var/lib/interrupting/{name}", INTERRUPTER, mode="755")
    for number in count():
        done = primary.host.shell(f"PATH=/var/lib/interrupting:$PATH setsid --fork --wait {SCRIPT}", check=False)
        if done.returncode == 0:
            break
        assert number < 50 and "catch-up.sh:" not in done.stderr, done
    assert number > 5
    with ThreadPoolExecutor() as pool:
        assert "Kept" not in "".join(pool.map(catch_up, s.nodes.values()))
    await_due(s, None)
    await_slot_replaced(s, "1500MB")
    assert_repeatable(s)
    assert_undisturbed(s, primary, began)
    settings["parameters"]["wal_keep_size"] = "1500MB"
    assert postmasters(s) == before and dynamic(s)["postgresql"] == settings
    assert all(map(s.has_commit_guard, s.nodes.values()))
    cut_power(s)


@scenario(**LIGHT, addons=(PreviousRelease,))
def test_operators_settings_are_kept_and_earlier_steps_are_required(s):
    primary, standby = upgrade(s)
    assert "not on the witness" in s.witness.host.shell(f"sh {s.folder}/package{DIRECTORY}/catch-up.sh", False).stderr
    shell(standby, f"pg-witness config remove {PATRONI_CONFIG} postgresql.bin_name; rm /etc/patroni/pg_*")
    before = standby.config.read_text()
    assert "Kept: bin_name" in catch_up(standby) and standby.config.read_text() == before
    Runbook(s, "manual-setup.md", "Adding the wrappers").run()
    assert shell(standby, "cksum /etc/patroni/p*") == shell(primary, "cksum /etc/patroni/p*")
    assert standby.settings()["postgresql"]["bin_name"] == primary.settings()["postgresql"]["bin_name"]

    primary.host.install("/etc/patroni/pg_rewind", "own")
    s.apply({"postgresql": {"parameters": {"max_wal_size": "6GB"}}})
    await_that(lambda: sql(primary, "SHOW max_wal_size") == "6GB", 30, s.describe)
    printed = catch_up(primary)
    assert "Kept: your own /etc/patroni/pg_rewind" in printed and "too little free space" in printed
    assert shell(primary, "cat /etc/patroni/pg_rewind") == "own"
    shell(primary, "rm /etc/patroni/pg_rewind")
    s.apply({"postgresql": {"parameters": {"max_wal_size": "1GB", "wal_keep_size": "200MB"}}})
    await_that(lambda: sql(primary, "SHOW max_wal_size") == "1GB", 30, s.describe)
    assert "your wal_keep_size is below" in catch_up(primary) and dynamic(s)["slots"]
    s.apply({"postgresql": {"parameters": {"wal_keep_size": "2GB"}}})
    assert "Kept" not in catch_up(primary)
    await_slot_replaced(s, "2GB")

    # This is the record of a cluster that version 0.9.0 has generated.
    s.apply({"pg_witness_catch_up": {"generated": 2, "primary": None, "servers": None}})
    await_status(s, "script of version 0.10.0, .* has yet to run on pg1 and pg2", options="-v")
    sources = built.source(PREVIOUS) / "src"
    for node in (primary, standby):
        assert_refused(node, "package of version 0.10.0")
        shell(
            node,
            f"mkdir /var/lib/old; cp {sources}/cli/new_cluster/script/*.s* {sources}/probe/*.sql /var/lib/old\n"
            "sh /var/lib/old/catch-up.sh",
        )
        catch_up(node)
    await_due(s, None)
    assert not dynamic(s)["slots"]


@scenario(**LIGHT, addons=(PreviousRelease,))
def test_recovery_between_the_two_runs_hides_no_key(s):
    primary, standby = upgrade(s)
    catch_up(primary)
    for member in (standby, s.witness):
        member.crash()
    primary.store.stop()
    shell(primary, f"pg-witness recover --accept-loss --primary {primary.name} {SCOPE}")
    primary.store.start()
    await_that(
        lambda: f"members/{primary.name}" in primary.host.shell("pg-witness dcs list", False).stdout, 60, s.describe
    )
    s.application.await_writes(20)
    for member in (standby, s.witness):
        member.host.shell(f"pg-witness reset {SCOPE}")
        member.start()
    assert s.await_well() is primary
    catch_up(standby)
    assert_sealed_without_an_alarm(s)
