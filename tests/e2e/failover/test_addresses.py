"""A server that loses its address, as when a switch reboots. PostgreSQL binds its addresses only when it starts."""

import re

from framework import clock, paths
from framework.patroni import early_release, faults, layouts
from framework.patroni.administration import README, await_redundancy, await_status, shell, status
from framework.patroni.cluster import APPLICATION_PASSWORD, await_that
from framework.patroni.options import LIGHT
from framework.patroni.scenario import scenario
from framework.patroni.trouble import paste

REFUSAL = "this host lacks the address"


def listening(node):
    return set(re.findall(r"(\S+):5432", node.host.shell("ss -Hltn sport = 5432").stdout)) - {"[::1]"}


def reboot_switch(s):
    """Requires that the primary is kept from starting meanwhile, and that writes then resume."""
    early_release.await_reason(s, "armed")
    primary = s.primary()
    with faults.SWITCH_REBOOTS(s, None):
        returned = clock.now()
    resumed = await_that(lambda: s.proxied.first_after(returned), s.timing["ttl"] + 20, s.describe)
    s.seen = {"after_repair_s": round(resumed - returned, 1)}
    assert REFUSAL in primary.log.read_text()
    await_redundancy(s)
    for node in s.nodes.values():
        assert listening(node) == {"127.0.0.1", node.machine.address}


@scenario(**README)
def test_writes_resume_after_the_switch_reboots(s):
    reboot_switch(s)
    for node in s.nodes.values():
        assert shell(node, f"PGPASSWORD={APPLICATION_PASSWORD} psql -XAtw -h localhost -U app -c 'SELECT 1'") == "1"


@scenario(**LIGHT, formed=False)
def test_converted_server_needs_only_its_own_address(s):
    """The other address stands for a bridge or a virtual address, without which the server has always started."""
    addresses = f"localhost,{s.first_addresses['pg1']},192.0.2.1"
    layouts.start_converted(s, paths.POSTGRES_BIN, f"listen_addresses = '{addresses}'")
    early_release.enable(s)
    reboot_switch(s)


@scenario(**README)
def test_primary_that_reboots_with_another_address_is_replaced(s):
    old = s.await_well()
    own = int(old.machine.address.rpartition(".")[2])
    old.crash()
    old.machine.move(99)
    old.start()
    s.await_failover(old)
    old.crash()
    old.machine.move(own)
    old.start()


@scenario(**README)
def test_start_needs_neither_pg_witness_nor_a_valid_file(s):
    standby = s.standby()
    shell(standby, "mv /usr/local/bin/pg-witness /usr/local/bin/saved")
    text = standby.config.read_text()
    standby.config.write_text(text + "{")
    s.patronictl("restart", "stereo", standby.name, "--force")
    standby.config.write_text(text)
    standby.host.shell("mv /usr/local/bin/saved /usr/local/bin/pg-witness")
    assert listening(standby) == {"127.0.0.1", standby.machine.address}


@scenario(**README)
@scenario(**LIGHT, fast_failover=True)
def test_primary_without_the_wrapper_is_reported_and_its_restart_helps(s):
    for node in s.nodes.values():
        node.update("postgresql", bin_name={})
        s.patronictl("reload", "stereo", node.name, "--force")
    early_release.await_reason(s, "armed")
    primary, standby = s.primary(), s.standby()
    # The standby's port of the switch comes up last, so the primary keeps its role.
    with faults.UNPLUGGED(s, standby):
        with faults.UNPLUGGED(s, primary), faults.ADDRESS_LOST(s, primary):
            s.endure(faults.SWITCH_REBOOT_S)
        await_that(lambda: "promoted self" in primary.log.read_text(), 60, s.describe)
    assert listening(primary) == {"127.0.0.1"}
    await_status(s, f"Writes: No. {primary} does not listen on its address", limit_s=60)
    s.endure(s.timing["ttl"] + 10)

    def claims_no_loss():
        texts = [status(it, "-v") for it in s.members.values()]
        assert not any(re.search("lost commits|primary lacks", it) for it in texts), texts
        return all(": Yes. " in it[:20] for it in texts)

    assert not claims_no_loss()
    paste(s, "patronictl restart")
    await_that(claims_no_loss, 90, s.describe, every_s=1)
