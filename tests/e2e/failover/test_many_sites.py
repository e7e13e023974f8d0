"""A witness of many sites, with the generated scripts and the recipe of `many-sites.md`."""

import json
import re
import threading
from contextlib import contextmanager

import pytest
from framework import clock
from framework.patroni import faults, replacement, services
from framework.patroni.cluster import await_that
from framework.patroni.early_release import await_reason
from framework.patroni.failover_time import expect_early_release, first_commit
from framework.patroni.host import SCOPE, STORE_DIR, WITNESS_CONFIG
from framework.patroni.options import LIGHT, Addon
from framework.patroni.runbook import blocks
from framework.patroni.scenario import scenario
from framework.patroni.sites import FIRST_PORT, SiteServers

SITES = 30
ACCOUNT, FILES, FIREWALL = "pg-witness", "/etc/pg-witness/conf.d", "/var/lib/ufw.log"
#: The README gives 5 s.
FAILOVER_LIMIT_S = 7


class Packaged(Addon):
    """The witness runs under the package's account, behind ufw. No host has a container engine."""

    def prepare_host(self, member):
        for engine in "docker", "podman":
            member.host.install(f"/usr/local/bin/{engine}", "#!/bin/sh\nexit 1\n", mode="755")
        if member.name == "witness":
            member.host.shell(f"id {ACCOUNT} || useradd --system --user-group --no-log-init {ACCOUNT}")
            member.host.shell(f"install -d -o {ACCOUNT} -m 700 {STORE_DIR}")
            member.account = member.program.options["user"] = ACCOUNT
            ufw = f'#!/bin/sh\necho "$@" >> {FIREWALL}; echo "Status: active"\n'
            member.host.install("/usr/local/bin/ufw", ufw, mode="755")


RECOMMENDED = {**LIGHT, "fast_failover": True, "stall_failover": True, "addons": (Packaged,)}


def site_servers(s):
    s.held.append(servers := SiteServers(s.witness.machine, s.folder))
    return servers


def status(s):
    return json.loads(await_that(lambda: s.witness.get("status.json", timeout_s=30), 90, s.describe))["status"]


def voters(s):
    rafts = {it["cluster"]: it["raft"] for it in status(s)["clusters"]}
    return {name for name, raft in rafts.items() if raft and raft["votes"] and raft["quorum"]}


def await_voters(s, names):
    expected = {SCOPE, *names}
    await_that(lambda: voters(s) == expected, 240, lambda: f"a difference of {voters(s) ^ expected}", every_s=2)


def configuration(s):
    return s.witness.host.shell("find /etc/pg-witness -type f | sort | xargs sha256sum").stdout


def install(s, site):
    return services.run(s, s.witness, f"sh {site}/witness/install.sh")


def refusal(s, site):
    before, done = configuration(s), services.attempt(s, s.witness, f"sh {site}/witness/install.sh")
    assert done.returncode == 1 and configuration(s) == before, done
    return done.stderr


def remove(s, name):
    for block in blocks("many-sites.md", "Removing a site"):
        services.run(s, s.witness, " && ".join(block.lines).replace("shop", name))


@contextmanager
def keeping_its_vote(s, name):
    """Fails if the witness's member of that cluster restarts, or is seen without its vote."""
    pid, logged, has_ended, samples = s.witness.program.process.pid, s.witness.log_end(), threading.Event(), []

    def watch():
        while not has_ended.wait(1):
            samples.append(False)
            samples[-1] = name in voters(s)

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        yield
    finally:
        has_ended.set()
        watcher.join()
    assert samples and all(samples), samples
    assert s.witness.program.process.pid == pid and not s.witness.said(rf"\b{name}: listening on", logged)


@contextmanager
def as_a_container(s):
    """Makes the scripts take the witness's process for that of a Docker container."""
    docker, pid = s.witness.host.path("/usr/local/bin/docker"), s.witness.program.process.pid
    absent = docker.read_text()
    docker.write_text(f'#!/bin/sh\ncase "$*" in *Running*) echo true ;; *Pid*) echo {pid} ;; *) false ;; esac\n')
    yield
    docker.write_text(absent)


def check_refusals(s, servers):
    assert "has a cluster named site1." in refusal(s, servers.generate("site1", 99))
    assert f"has a cluster named {SCOPE}." in refusal(s, servers.generate(SCOPE, 99))
    taken = servers.generate("other", 99, port=FIRST_PORT + 1)
    assert f"witness=ADDRESS:{FIRST_PORT + SITES}." in refusal(s, taken)
    mistyped = servers.generate("mistyped", 98)
    file, began = s.folder / mistyped / "witness/pg-witness.json", clock.now()
    file.write_text(file.read_text().replace("partner_addrs", "partners"))
    assert "partners" in refusal(s, mistyped) and clock.now() - began < 60
    on_a_server = services.attempt(s, s.primary(), f"sh {taken}/witness/install.sh")
    assert on_a_server.returncode == 1 and "A database server cannot" in on_a_server.stderr, on_a_server


def break_a_file(s, servers, sites):
    """A site is added while the file of another has a typo."""
    file = s.witness.host.path(f"{FILES}/site2.json")
    valid = file.read_text()
    file.write_text(valid.replace("partner_addrs", "partners"))
    site = sites["secured"] = servers.generate("secured", 40, "--tls", "--witness", "container")
    main = s.witness.host.path(WITNESS_CONFIG).read_text()
    assert "has --tls, but the witness verifies no certificates" in install(s, site)
    assert s.witness.host.path(WITNESS_CONFIG).read_text() == main and "token" not in configuration(s)
    servers.start(site)
    await_voters(s, sites)
    assert [it["reason"] for it in status(s)["watcher"]["alarms"]] == ["reload-refused"]
    file.write_text(valid)
    services.run(s, s.witness, "systemctl reload pg-witness")
    await_that(lambda: not status(s)["watcher"]["alarms"], 60, s.describe)


def replace_sites(s, servers, sites):
    """New clusters take the names and ports of a site that the recipe has removed, and of one whose state was left."""
    for name in "site3", "site4":
        servers.stop(sites.pop(name))
    remove(s, "site3")
    services.run(s, s.witness, f"rm {FILES}/site4.json && systemctl reload pg-witness")
    await_voters(s, sites)
    for number in 3, 4:
        sites[f"site{number}"] = servers.generate(f"site{number}", 50 + number, port=FIRST_PORT + number)
    install(s, sites["site3"])
    assert f" {STORE_DIR}/site4 " in refusal(s, sites["site4"])
    with as_a_container(s):
        services.run(s, s.witness, re.findall(r"again: (mv .*)", refusal(s, sites["site4"]))[0])
        install(s, sites["site4"])
    for name in "site3", "site4":
        assert s.witness.host.path(f"{STORE_DIR}/{name}.old/hard-state").exists()
    servers.start(sites["site3"], sites["site4"])
    await_voters(s, sites)


@pytest.mark.timed
@scenario(**RECOMMENDED)
def test_cluster_keeps_its_vote_while_sites_come_and_go(s, speed_limit):
    await_reason(s, "armed")
    servers, old = site_servers(s), s.await_well()
    sites = {f"site{number}": servers.generate(f"site{number}", number) for number in range(1, SITES)}
    with keeping_its_vote(s, SCOPE):
        for site in sites.values():
            assert "Note" not in install(s, site)
        servers.start(*sites.values())
        await_voters(s, sites)
        assert f"from 10.76.2.1 to any port {FIRST_PORT + 1}\n" in s.witness.host.path(FIREWALL).read_text()
        before = configuration(s)
        install(s, sites["site1"])
        assert configuration(s) == before
        check_refusals(s, servers)
        break_a_file(s, servers, sites)
        replace_sites(s, servers, sites)
        remove(s, sites.pop("site5").name)
        await_voters(s, sites)
    assert s.await_well() is old and not s.was_demoted()

    await_reason(s, "armed")
    old.crash()
    failed, new = s.steps[-1][0], s.other(old)
    s.await_failover(old)
    failover_s = round(first_commit(s.application, new, failed) - failed, 1)
    expect_early_release(s, new, faults.POWER_CUT, failover_s)
    speed_limit("failover_s", failover_s, FAILOVER_LIMIT_S)


@scenario(**RECOMMENDED)
def test_hosts_are_replaced_without_a_restart_of_the_other_sites(s):
    """The successor of the witness already serves other sites, one of which has no servers. Then the standby is lost."""

    def add_to_running_witness(new, directory):
        servers = site_servers(s)
        first = servers.generate("first", 1)
        new.host.install(WITNESS_CONFIG, (first / "witness/pg-witness.json").read_text(), ACCOUNT)
        assert "does not run" in refusal(s, directory.parent)
        new.start()
        servers.start(first)
        await_that(lambda: voters(s) == {"first"}, 90, s.describe, every_s=1)
        install(s, servers.generate("dark", 2))
        for _ in range(2):
            install(s, directory.parent)

    def change_password(directory):
        assert replacement.is_reported(s.primary())
        replacement.change_password(s, directory)
        replacement.assert_only_the_new_password_works(s, directory)

    s.witness.crash()
    _, directory = replacement.replace(s, s.witness, is_moved=False, install=add_to_running_witness)
    with keeping_its_vote(s, "first"):
        began = clock.now()
        change_password(directory)
        assert s.proxied.longest_silence_s(began) < 3
        standby = s.standby()
        standby.crash()
        new, directory = replacement.replace(s, standby, is_moved=True)
        assert new.raft_address in s.witness.host.path(f"{FILES}/{SCOPE}.json").read_text()
        change_password(directory)
        remove(s, "dark")
