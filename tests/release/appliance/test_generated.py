"""The witness's directory from `new-cluster`, copied to the card without an edit."""

import re

import pytest
from framework import generated
from framework.process import await_that

from release.appliance.guest import BOOT_LIMIT_S, Wire, insert, on

pytestmark = pytest.mark.timeout(1800)

STATIC = ("--static-address", f"{Wire.guest}/24,{Wire.host}")


def behind_a_router(wired):
    """Returns the machines of two servers in another network than the appliance, and the addresses of all three."""
    router = wired.machine
    router.run("sysctl", "-qw", "net.ipv4.ip_forward=1")
    machines = [router.network.machine(name, last_byte) for name, last_byte in (("pg1", 11), ("pg2", 12))]
    for machine in machines:
        machine.run("ip", "route", "add", "default", "via", router.address)
    return machines, {**{it.name: it.address for it in machines}, "witness": Wire.guest}


@on("virt", cluster="wired")
def test_generated_directory_votes_with_tls_host_names_and_a_gateway(wired, tmp_path):
    witness, (machines, addresses) = wired.witness, behind_a_router(wired)
    *_, (command,), _status = generated.generate(tmp_path, *STATIC)
    generated.prepare_card(command, tmp_path, witness.image, witness.image)

    with generated.servers(machines, tmp_path, addresses) as (pg1, pg2):
        witness.start()
        await_that(
            lambda: "cannot resolve the host name pg1.example.test" in pg1.witness_status(),
            BOOT_LIMIT_S,
            lambda: pg1.witness_status() + witness.output(),
            every_s=1,
        )
        assert "the MAC address is 52:54:00:12:34:56" in witness.output()
        witness.kill()

        insert(witness.image, "hosts", "\ufeff" + generated.hosts_file(addresses).upper().strip().replace("\n", "\r\n"))
        witness.start()
        index = pg2.await_witness_commit()
        assert not re.search("unresolved-name|volatile-state", pg2.witness_status())

        for host in (pg1, pg2, witness):
            host.kill()
        witness.start()
        pg2.start()
        pg2.await_witness_commit(after=index)


@on("virt", cluster="wired")
def test_syntax_error_is_shown_at_the_static_address(wired, tmp_path):
    generated.generate(tmp_path, *STATIC)
    text = (tmp_path / "orders/witness/pg-witness.json").read_text()
    insert(wired.witness.image, "pg-witness.json", re.sub(r'"(.*?)"', r"“\1”", text))
    wired.witness.start()
    await_that(lambda: "straight double" in str(wired.witness.notes()), BOOT_LIMIT_S, wired.witness.output, every_s=1)
