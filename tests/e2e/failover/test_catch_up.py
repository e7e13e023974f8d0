"""The package's catch-up script on clusters that version 0.9.0 has generated or converted, while clients write."""

import json
from concurrent.futures import ThreadPoolExecutor
from itertools import count

import yaml
from contract import built
from contract.releases import OLDEST_UPGRADABLE
from framework import clock, paths
from framework.patroni import layouts
from framework.patroni.administration import README, Clients, await_status, cut_power, shell
from framework.patroni.host import PATRONI_CONFIG
from framework.patroni.options import LIGHT
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import scenario
from framework.patroni.trouble import cluster, offers
from kit import deb

from .test_hold import await_hold, discard, force_outdated_standby
from .test_mark import accept_loss
from .test_rolling_upgrade import ORDER, OldestRelease, PreviousRelease, change_to, fail_over_early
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


def assert_undisturbed(s, primary, since):
    assert s.await_well() is primary and not s.was_demoted()
    assert s.application.longest_silence_s(since) < s.timing["loop_wait"]


def postmasters(s):
    return [it.postgres.postmaster() for it in s.nodes.values()]


def assert_refused(node, words):
    before = node.config.read_text()
    done = node.host.shell(SCRIPT, check=False)
    assert done.returncode == 1 and words in done.stderr and node.config.read_text() == before, done


@scenario(**{**README, "addons": (Clients, OldestRelease)})
def test_generated_cluster_catches_up_without_a_restart_and_survives_a_downgrade(s):
    primary, standby = upgrade(s)
    began, before = clock.now(), postmasters(s)
    (command,) = [it["command"] for it in offers(cluster(s), advice=True)]
    assert command == SCRIPT
    catch_up(standby)
    await_due(s, primary.name)
    Runbook(s, "upgrading.md", "The catch-up script").run()
    await_due(s, None)
    assert_repeatable(s)
    assert_undisturbed(s, primary, began)
    assert postmasters(s) == before and all(map(s.has_commit_guard, s.nodes.values()))
    assert "wal_keep_size" in dynamic(s)["postgresql"]["parameters"] and not dynamic(s).get("slots")
    for tool in ("pg_basebackup", "pg_rewind"):
        path = paths.POSTGRES_BIN / standby.settings()["postgresql"]["bin_name"][tool]
        assert "keepalives_count" in shell(standby, f"cat /etc/patroni/{tool}")
        assert "PostgreSQL" in shell(standby, f"{path} --version")

    change_to(s, built.program(OLDEST_UPGRADABLE), ORDER)
    create_tablespace(s)
    assert_standby_needs_its_volume(s)
    fail_over_early(s)
    assert s.await_well() and all(map(s.has_commit_guard, s.nodes.values()))


@scenario(**LIGHT, addons=(PreviousRelease,))
def test_cluster_of_the_previous_release_gets_the_wrappers_that_hold_a_server(s):
    for node in upgrade(s):
        assert "Kept" not in catch_up(node)
    assert_repeatable(s)
    held = force_outdated_standby(s)
    s.application.await_writes(5)
    accept_loss(s)
    held.start()
    await_hold(s, held)
    s.endure(12)
    assert "pg_rewind exit code" not in held.log.read_text()
    discard(s, held)


@scenario(**LIGHT, fast_failover=True, stall_failover=True, addons=(OldestRelease,), formed=False)
def test_converted_cluster_gets_the_wrapper_despite_interruptions(s):
    """Version 0.9.0 gave no wrapper to a server with one address in `listen` and its own settings for memory."""
    for node in s.nodes.values():
        node.host.shell("rm /etc/patroni/memory.conf /etc/patroni/postgres")
    layouts.start_converted(s)
    primary, standby = upgrade(s)
    assert not any("postgres" in it.settings()["postgresql"]["bin_name"] for it in s.nodes.values())
    began, before, settings = clock.now(), postmasters(s), dynamic(s)["postgresql"]
    shell(standby, "mkdir /var/lib/interrupting")
    for name in ("cp", "mv", "pg-witness", "patronictl", "runuser"):
        standby.host.install(f"/var/lib/interrupting/{name}", INTERRUPTER, mode="755")
    for number in count():
        done = standby.host.shell(f"PATH=/var/lib/interrupting:$PATH setsid --fork --wait {SCRIPT}", check=False)
        if done.returncode == 0:
            break
        assert number < 50 and "catch-up.sh:" not in done.stderr, done
    assert number > 5
    with ThreadPoolExecutor() as pool:
        assert "Note" not in "".join(pool.map(catch_up, s.nodes.values()))
    await_due(s, None)
    assert_repeatable(s)
    assert_undisturbed(s, primary, began)
    settings["parameters"]["pg_witness.commit_guard"] = "on"
    assert postmasters(s) == before and dynamic(s)["postgresql"] == settings
    assert all(map(s.has_commit_guard, s.nodes.values()))
    assert shell(standby, f"stat -c %U:%a {PATRONI_CONFIG}") == "postgres:600"

    create_tablespace(s)
    assert_standby_needs_its_volume(s)
    cut_power(s)


@scenario(**LIGHT, addons=(OldestRelease,))
def test_operators_settings_are_kept_and_earlier_steps_are_required(s):
    primary, standby = upgrade(s)
    assert "not on the witness" in s.witness.host.shell(f"sh {s.folder}/package{DIRECTORY}/catch-up.sh", False).stderr
    standby.update("postgresql", bin_name={"postgres": "postgres"})
    standby.update("restapi", thread_pool_size=20, request_queue_size=30)
    before = standby.config.read_text()
    assert "Kept: your bin_name" in catch_up(standby) and standby.config.read_text() == before

    settings = standby.settings()
    del settings["postgresql"]["bin_name"]
    standby.config.write_text(yaml.safe_dump(settings, indent=4, line_break="\r\n"))
    shell(standby, "echo 'host app app 192.0.2.1/32 md5' >> $PGCONF/pg_hba.conf")
    assert_refused(standby, "192.0.2.1/32")
    shell(standby, "sed -i '$d' $PGCONF/pg_hba.conf")
    standby.host.install("/etc/patroni/pg_rewind", "own")
    printed = catch_up(standby)
    assert "Changed: bin_name" in printed and "Kept: your own pg_rewind" in printed
    assert set(standby.settings()["postgresql"]["bin_name"]) == {"postgres", "pg_basebackup"}

    # This is the record of a cluster that version 0.8.0 has generated.
    s.apply({"pg_witness_catch_up": {"generated": 1, "primary": None, "servers": None}})
    await_status(s, "script of version 0.9.0, .* has yet to run on pg1 and pg2", options="-v")
    deb_files = built.source(OLDEST_UPGRADABLE) / "src"
    for node in (primary, standby):
        assert_refused(node, "package of version 0.9.0")
        shell(
            node,
            f"mkdir /var/lib/old; cp {deb_files}/cli/new_cluster/script/*.s* {deb_files}/probe/*.sql /var/lib/old\n"
            "sh /var/lib/old/catch-up.sh",
        )
        catch_up(node)
    await_due(s, None)
