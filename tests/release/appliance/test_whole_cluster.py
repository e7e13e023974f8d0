"""The appliance as the witness of two real Patroni nodes, set up by the steps that `new-cluster` prints."""

import json
import re
import shutil

import pytest
from release.appliance.guest import BOOT_LIMIT_S, Wire, insert, virt
from framework.process import await_that
from stereo.named import Named
from stereo.reference import Witness
from stereo.trouble import page
from release.appliance.test_remote import assert_refused, renew_certificate

pytestmark = [pytest.mark.on_demand, pytest.mark.timeout(3600)]


class Appliance(Witness):
    """The third machine only bridges its interface to the emulator."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.image = self.folder / "card.img"
        self.machine.run("sh", "-ec", f"""ip addr flush eth0; ip link add bridge0 up type bridge; ip tuntap add {Wire.device} mode tap
                                          for it in eth0 {Wire.device}; do ip link set $it master bridge0 up; done""")

    def _command(self):
        qemu, *arguments = virt(self.image, self.image, self.folder, "")
        return [qemu, "-netdev", Wire.netdev, *arguments, "-display", "none", "-monitor", "none"]


class WithAppliance(Named):
    THIRD = Appliance

    def _arguments(self):
        address = self._addresses_by_name()["witness"]
        return [*super()._arguments(), "--static-address", f"{address}/24,{self.network.subnet}.1"]

    def flash(self, image):
        check, _flash, copy = self.steps_of_witness
        (self.generated / "witness/hosts").write_text(self.hosts_file())
        self.outside.run("env", "-C", self.folder, "PATH=/usr/local/bin:/usr/bin", "sh", "-c", check, capture_output=True)
        shutil.copyfile(image, self.witness.image)
        for file in self.folder.glob(re.search(r"cp (\S+)", copy)[1]):
            insert(self.witness.image, file.name, file.read_text())


def test_failovers_and_remote_changes(card):
    with WithAppliance() as s:
        s.flash(card("pi"))
        s.start()
        await_that(s.witness.votes, BOOT_LIMIT_S, s.witness.log.read_text, every_s=1)
        s.survive_power_cuts()
        primary = s.await_well()
        demotions = primary.demotions()

        renew_certificate(s.generated)
        done = s.pg_witness("appliance", "configure", "witness", "--confirm-within", str(BOOT_LIMIT_S))
        assert "is permanent" in done.stdout, done
        await_that(s.witness.votes, BOOT_LIMIT_S, s.witness.log.read_text, every_s=1)

        file = s.generated / "witness/pg-witness.json"
        right = file.read_text()
        file.write_text(right.replace(f"{s.witness.machine.address}/24", f"{s.network.subnet}.99/24"))
        assert_refused(s.pg_witness("appliance", "configure", "witness", "--confirm-within", "30"), "did not answer")
        file.write_text(right)
        await_that(s.witness.votes, BOOT_LIMIT_S, s.witness.log.read_text, every_s=1)
        assert s.await_well() is primary and primary.demotions() == demotions

        # The standby is lost, and so is the witness's state.
        s.other(primary).crash()
        s.await_commits()
        assert s.pg_witness("appliance", "reset", "witness").returncode == 0
        await_that(lambda: "appliance adopt" in page(s, "status.json"), BOOT_LIMIT_S, lambda: page(s, "status.txt"), every_s=1)
        done = s.pg_witness("appliance", "adopt", "--accept-loss", "witness")
        assert "adopted a log" in done.stdout, done
        await_that(lambda: json.loads(page(s, "status.json"))["status"]["clusters"][0]["raft"]["quorum"], BOOT_LIMIT_S,
                   lambda: page(s, "status.txt"), every_s=1)
        s.patronictl("edit-config", "--force", "-s", "primary_stop_timeout=30")
        s.await_commits()
