"""The appliance as the witness of two real Patroni nodes, set up by the steps that `new-cluster` prints."""

import json

import pytest
from framework import generated
from framework.patroni import advice, replacement, services
from framework.patroni.administration import status
from framework.patroni.cluster import Cluster
from framework.patroni.named import (
    NAMED,
    HostNames,
    await_commits,
    await_failover_with_the_witness,
    pg_witness,
    replace_witness,
    survive_power_cuts,
)
from framework.patroni.trouble import page
from framework.patroni.witness_machine import WitnessMachine
from framework.process import await_that

from release.appliance.guest import BOOT_LIMIT_S, Wire, virt
from release.appliance.test_remote import assert_refused, renew_certificate

pytestmark = pytest.mark.timeout(3600)


class Appliance(WitnessMachine):
    """The third machine only bridges its interface to the emulator."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.image = self.folder / "card.img"
        self.machine.run(
            "sh",
            "-ec",
            f"""ip addr flush eth0; ip link add bridge0 up type bridge; ip tuntap add {Wire.device} mode tap
                                          for it in eth0 {Wire.device}; do ip link set $it master bridge0 up; done""",
        )

    def _command(self):
        qemu, *arguments = virt(self.image, self.image, self.folder, "")
        return [qemu, "-netdev", Wire.netdev, *arguments, "-display", "none", "-monitor", "none"]


class WithAppliance(HostNames):
    def adjust_command(self, command):
        super().adjust_command(command)
        command += ["--static-address", f"{self.cluster.first_addresses['witness']}/24,{self.cluster.network.subnet}.1"]

    def flash(self, image):
        s = self.cluster
        (command,) = self.steps_of_witness
        (s.generated / "witness/hosts").write_text(self.hosts_file())
        generated.prepare_card(command, s.folder, image, s.witness.image)


def is_linked_to_both_servers(s):
    return all("3 of 3 members" in status(it) for it in s.nodes.values())


def test_lost_appliance_is_replaced(card):
    with Cluster(**NAMED, addons=(WithAppliance,), third_host=Appliance) as s:
        s.addon(WithAppliance).flash(card("pi-lts"))
        s.start(BOOT_LIMIT_S)
        command = replace_witness(s, f"--static-address {s.first_addresses['witness']}/24,{s.network.subnet}.1")
        (s.folder / command.split()[1]).with_name("hosts").write_text(s.addon(WithAppliance).hosts_file())
        generated.prepare_card(command, s.folder, card("pi-lts"), s.witness.image)
        s.witness.start()
        await_that(s.witness.votes, BOOT_LIMIT_S, s.describe, every_s=1)
        directory, primary = (s.folder / command.split()[1]).parents[1], s.await_well()
        demotions = primary.demotions()

        def send():
            return primary.machine.run(
                "sh",
                directory / "password.sh",
                "--appliance",
                directory / "witness",
                check=False,
                capture_output=True,
                text=True,
            )

        assert "still has the old password" in send().stderr
        replacement.on_servers(s, directory)
        # The script refuses to reboot the appliance while it lacks a link, as during the servers' restarts.
        for _ in range(2):
            await_that(lambda: is_linked_to_both_servers(s), BOOT_LIMIT_S, s.describe, every_s=1)
            assert "is permanent" in (done := services.call_served(s, send)).stdout, done
            replacement.await_finished(s)
        replacement.assert_only_the_new_password_works(s, directory)
        assert s.await_well() is primary and primary.demotions() == demotions
        await_failover_with_the_witness(s)


def test_failovers_and_remote_changes(card):
    with Cluster(**NAMED, addons=(WithAppliance,), third_host=Appliance) as s:
        s.addon(WithAppliance).flash(card("pi"))
        s.start(BOOT_LIMIT_S)
        await_that(s.witness.votes, BOOT_LIMIT_S, s.witness.log.read_text, every_s=1)
        survive_power_cuts(s)
        primary = s.await_well()
        demotions = primary.demotions()

        renew_certificate(s.generated)
        done = pg_witness(s, "appliance", "configure", "witness", "--confirm-within", str(BOOT_LIMIT_S))
        assert "is permanent" in done.stdout, done
        await_that(s.witness.votes, BOOT_LIMIT_S, s.witness.log.read_text, every_s=1)

        file = s.generated / "witness/pg-witness.json"
        right = file.read_text()
        file.write_text(right.replace(f"{s.witness.machine.address}/24", f"{s.network.subnet}.99/24"))
        assert_refused(pg_witness(s, "appliance", "configure", "witness", "--confirm-within", "30"), "did not answer")
        file.write_text(right)
        await_that(s.witness.votes, BOOT_LIMIT_S, s.witness.log.read_text, every_s=1)
        assert s.await_well() is primary and primary.demotions() == demotions

        standby, _ = advice.recover_from_the_witness(s)
        await_that(
            lambda: "appliance reset" in page(s, "status.json"), BOOT_LIMIT_S, lambda: page(s, "status.txt"), every_s=1
        )
        done = pg_witness(s, "appliance", "reset", "witness")
        assert done.returncode == 0 and "warning" not in done.stderr, done
        await_that(s.witness.votes, BOOT_LIMIT_S, lambda: page(s, "status.txt"), every_s=1)
        standby.start()
        s.await_well(BOOT_LIMIT_S)

        # A reset ends the quorum while the standby is down.
        standby.crash()
        await_that(
            lambda: any(not member["status"] for member in s.ask(s.witness, "members") or []),
            30,
            "the appliance to close its connection to the standby",
        )
        await_commits(s)
        done = pg_witness(s, "appliance", "reset", "witness")
        assert done.returncode == 0 and "no quorum without this appliance" in done.stderr, done
        done = pg_witness(s, "appliance", "adopt", "--accept-loss", "witness")
        assert "adopted a log" in done.stdout, done
        await_that(
            lambda: json.loads(page(s, "status.json"))["status"]["clusters"][0]["raft"]["quorum"],
            BOOT_LIMIT_S,
            lambda: page(s, "status.txt"),
            every_s=1,
        )
        s.patronictl("edit-config", "--force", "-s", "primary_stop_timeout=30")
        await_commits(s)
