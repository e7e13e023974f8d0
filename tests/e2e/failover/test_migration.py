"""A running cluster moves from `raft:` to `etcd3:` and back."""

import json
import re
import shlex
import shutil

import yaml
from framework import paths
from framework.patroni.administration import await_redundancy
from framework.patroni.cluster import await_that
from framework.patroni.host import DATA_DIR, PATRONI_CONFIG, SCOPE, WITNESS_CONFIG
from framework.patroni.installation import install_node
from framework.patroni.node import STORE_PORT
from framework.patroni.options import EXISTING
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import scenario
from kit import deb


def migrate(s, node, *options):
    """Runs each step that `pg-witness migrate` prints. Returns its last output."""

    def last_output():
        output = node.host.shell(shlex.join(["pg-witness", "migrate", *options, PATRONI_CONFIG])).stdout
        if step := re.search("^next  (.*)", output, re.MULTILINE):
            s.step(f"{node}: {step[1]}")
            carry_out(node, step[1])
        return not step and output

    return await_that(last_output, 180, s.describe)


def carry_out(node, command):
    """A start remains the next step until the program answers."""
    match shlex.split(command, comments=True):
        case ["systemctl", "stop", "patroni"]:
            node.patroni.stop()
        case ["systemctl", "start", "patroni"]:
            if not node.patroni.running:
                node.patroni.start()
        case ["systemctl", "disable", "--now", "pg-witness"]:
            node.store.stop()
            node.use_dcs("raft")
        case ["systemctl", "enable", "--now", "pg-witness"]:
            if not node.store:
                node.use_dcs("etcd3")
                node.store.start()
        case words:
            assert words[0] in ("patronictl", "pg-witness"), f"an unknown step: {command}"
            node.host.shell(command)


def is_open(node):
    """Returns True if the node's `etcd3` port serves a client without a login."""
    url = f"http://127.0.0.1:{STORE_PORT}/v3/kv/range"
    # A reload reopens the port, and can cause an election. curl prints the body of each attempt, but only the last status.
    done = node.machine.run(
        "curl",
        "-s",
        "--retry",
        5,
        "--retry-all-errors",
        "-o",
        "/dev/null",
        "-w",
        "%{http_code}",
        "-d",
        '{"key": "Lw=="}',
        url,
        capture_output=True,
        text=True,
    )
    return {"200": True, "400": False}[done.stdout]


def move(s, node, dcs):
    """Changes the files by hand. The new member at the node's address starts without data."""
    s.step(f"{node}: Patroni moves to {dcs}")
    for program in reversed(node.programs()):
        program.stop()
    shutil.rmtree(node.raft_data)
    node.use_dcs(dcs)
    install_node(s, node)
    if node.store:
        node.store.start()
        await_that(node.votes, 60, f"the store of {node} to have a vote")
    node.patroni.start()


@scenario(**EXISTING)
def test_migrated_and_back(s):
    # As `pg-witness migrate` says, while the applications write.
    for options in ([], ["--back"], []):
        primary, standby = s.primary(), s.standby()
        assert "Run the same command on" in migrate(s, standby, *options)
        s.await_following(standby)
        assert "All servers have moved. End the pause" in migrate(s, primary, *options)
        s.patronictl("resume", "--wait")
        s.await_unnoticed(primary)
    assert not any(map(is_open, s.nodes.values()))


def login_runbook(s):
    """These hosts lack the package, so its files are in a directory of the test."""
    deb.lay(s.folder / "package", b"", "1", "", "")
    words = {"CHECK_PASSWORD": "0123456789abcdef", "/usr/share/pg-witness": f"{s.folder}/package/usr/share/pg-witness"}
    if s.options.patroni_defaults:
        words["channel_binding=require"] = ""
    return Runbook(s, "manual-setup.md", "Adding the login and the commit guard", words=words)


@scenario(**EXISTING)
def test_migration_leads_to_the_login_and_the_commit_guard(s):
    primary, standby = s.primary(), s.standby()
    # Only the section's own records can admit the login.
    records = yaml.safe_load(s.patronictl("show-config"))["postgresql"]["pg_hba"]
    rejection = f"host all write_check {s.network.subnet}.0/24 reject"
    s.apply({"postgresql": {"pg_hba": [rejection, *records]}})
    migrate(s, standby)
    s.await_following(standby)
    last_line = migrate(s, primary).splitlines()[-1]
    s.patronictl("resume", "--wait")
    heading = primary.host.shell(last_line).stdout.strip().splitlines()[0]
    assert heading == "## Adding the login and the commit guard"

    postmasters = [it.postgres.postmaster() for it in s.nodes.values()]
    login_runbook(s).run()
    s.await_unnoticed(primary)
    assert [it.postgres.postmaster() for it in s.nodes.values()] == postmasters
    for node in s.nodes.values():
        assert json.loads(node.host.path(WITNESS_CONFIG).read_text())["probe"]["sync_check"]
        assert s.query(node, "SELECT setting FROM pg_settings WHERE name = 'pg_witness.commit_guard'") == "on"
    # Only the mark has a permanent session that commits.
    marking = """SELECT count(*) FROM pg_stat_activity WHERE usename = 'write_check'
        AND query ~ 'pg_logical_emit_message' AND query_start > backend_start + '10 s'"""
    await_that(lambda: s.query(primary, marking) != "0", 60, "the mark", every_s=0.5)

    # The sync check must confirm the returning server, with this login.
    primary.crash()
    s.await_failover(primary)
    primary.start()
    await_redundancy(s)
    assert not any(it.rejected_logins() for it in s.nodes.values())


def set_clock(node):
    """The hosts share a clock, so the start time in `postmaster.pid` moves instead."""
    file = node.host.path(f"{DATA_DIR}/postmaster.pid")
    lines = file.read_text().splitlines(keepends=True)
    with file.open("r+") as stream:
        stream.write("".join([*lines[:2], f"{int(lines[2]) - 10}\n", *lines[3:]]))


@scenario(**EXISTING, patroni_is=["running", "stopped", "restarted"])
def test_postgres_is_restarted_first_after_a_change_of_the_clock(s, patroni_is):
    primary = s.primary()
    set_clock(primary)
    if patroni_is != "running":
        s.patronictl("pause", "--wait")
        primary.patroni.stop()
    if patroni_is == "restarted":
        primary.patroni.start()
        await_that(lambda: "is not postmaster" in primary.log.read_text(), 60, s.describe)
    refused = primary.host.shell(f"pg-witness migrate {PATRONI_CONFIG}", check=False)
    assert refused.returncode == 1 and "would not recognize it" in refused.stdout, refused
    assert "systemctl stop" not in refused.stdout

    if patroni_is == "running":
        s.patronictl("restart", SCOPE, primary.name, "--force")
    else:
        primary.host.shell(f"runuser -u postgres -- {paths.POSTGRES_BIN}/pg_ctl restart -D {DATA_DIR} -l /dev/null")
    logged = len(primary.log.read_text())
    migrate(s, primary)
    s.await_following(primary)
    s.patronictl("resume", "--wait")
    assert s.await_well() is primary
    assert "is not postmaster" not in primary.log.read_text()[logged:]


@scenario(**EXISTING, how=["paused", "switchover"])
def test_moved_to_etcd3_and_back(s, how):
    # Node by node, as the manual says, while the applications write.
    for store in ("etcd3", "raft"):
        primary, standby = s.primary(), s.standby()
        if how == "paused":
            s.patronictl("pause", "--wait")
            for node in (standby, primary):
                move(s, node, store)
                s.await_following(node)
            s.patronictl("resume", "--wait")
            s.await_unnoticed(primary)
        else:
            move(s, standby, store)
            s.await_following(standby)
            s.await_well()
            s.switch_over(primary, standby)
            move(s, primary, store)
            s.await_following(primary)
            assert s.await_well() is standby
