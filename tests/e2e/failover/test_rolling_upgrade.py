"""The README's cluster changes from the previous release to this one and back, one host at a time, while clients write."""

import os
import re

from contract import built, releases
from framework import clock, paths
from framework.patroni import early_release, stalls
from framework.patroni.administration import README, Clients, await_redundancy, cut_power
from framework.patroni.cluster import await_that
from framework.patroni.installation import print_haproxy_config
from framework.patroni.options import Addon
from framework.patroni.scenario import ANY_ROLE, scenario

PREVIOUS = releases.LATEST
#: The order of upgrading.md.
ORDER = ("witness", "standby", "primary")


def install(member, binary):
    member.host.shell(f"install {binary} /usr/local/bin/pg-witness")


class PreviousRelease(Addon):
    """The previous release generates the cluster, and runs on every host. A benchmark needs its static
    binary in `PG_WITNESS_PREVIOUS_BIN`."""

    @property
    def binary(self):
        return os.environ.get("PG_WITNESS_PREVIOUS_BIN") or built.program(PREVIOUS)

    def adjust_command(self, command):
        command[0] = str(self.binary)

    def prepare_host(self, member):
        install(member, self.binary)


OLD_CLUSTER = {**README, "addons": (Clients, PreviousRelease)}


def change_to(s, binary, roles):
    """Replaces the binary on each of these hosts, which must not interrupt the clients."""
    primary, began = s.await_well(), clock.now()
    demotions = primary.demotions()
    for member in map(s.in_role, roles):
        install(member, binary)
        member.store.stop()
        member.store.start()
        member.host.shell("pg-witness check-config")
        await_that(member.votes, 60, s.describe)
        await_redundancy(s)
    assert s.await_well() is primary and primary.demotions() == demotions
    assert s.proxied.longest_silence_s(began) < s.timing["loop_wait"]


def fail_over_early(s):
    early_release.await_reason(s, "armed")
    stalls.await_reason(s, "armed")
    began = clock.now()
    cut_power(s)
    assert early_release.releases(s, began)
    await_redundancy(s)


@scenario(**OLD_CLUSTER, raft_leader=ANY_ROLE)
def test_upgrade_and_downgrade_interrupt_no_writes(s):
    for binary in (paths.pg_witness(), built.program(PREVIOUS)):
        change_to(s, binary, ORDER)
        fail_over_early(s)


@scenario(**OLD_CLUSTER, raft_leader=ANY_ROLE)
def test_half_upgraded_cluster_fails_over_in_both_directions(s):
    change_to(s, paths.pg_witness(), ORDER[:2])
    old, new = (s.generated / "haproxy.cfg").read_text(), print_haproxy_config(s.standby())
    addresses = re.compile(r"\d+(?:\.\d+){3}(?:/\d+|:5432)")
    assert set(addresses.findall(new)) == set(addresses.findall(old))
    fail_over_early(s)
    fail_over_early(s)
