"""Two disks with an image in one machine."""

import json
import shutil

import pytest
from release.appliance.guest import BOOT_LIMIT_S, extract, insert, on
from framework.process import await_that

pytestmark = pytest.mark.timeout(1800)

SEVERAL = "Several disks have pg-witness"

#: A further disk, whose name comes first on the PCs.
OTHER = {"sata, e1000e": "nvme,serial=2", "ide, e1000": "nvme,serial=2", "raspi3b": "usb-storage",
         "virt": "virtio-blk-device"}


def add_disk(witness):
    """A copy of the board's disk with other settings."""
    other = shutil.copyfile(witness.image, witness.folder / "other.img")
    settings = json.loads(extract(other, "pg-witness.json"))
    settings["clusters"][0]["name"] = "of-the-other-disk"
    insert(other, "pg-witness.json", json.dumps(settings))
    witness.more = ["-drive", f"file={other},format=raw,if=none,id=other",
                    "-device", f"{OTHER[witness.board]},drive=other"]
    return other


@on("sata, e1000e", "ide, e1000", "raspi3b")
def test_a_board_uses_the_disk_that_it_was_started_from(booted):
    """At the first start, when both are alike, and at the next."""
    witness = booted.witness
    witness.configure()
    other = add_disk(witness)
    untouched = other.read_bytes()
    for start in (1, 2):
        witness.start()
        witness.await_line("the witness makes progress", times=start)
        witness.await_line(f"{SEVERAL}: the appliance uses ", times=start)
        await_that(lambda: any(SEVERAL in note for note in witness.notes() or []), BOOT_LIMIT_S, witness.output)
        witness.kill()
    assert "of-the-other-disk" not in witness.output() and other.read_bytes() == untouched


@on("virt")
def test_a_board_whose_loader_tells_nothing_uses_neither_of_two(booted):
    witness = booted.witness
    witness.configure()
    add_disk(witness)
    witness.start()
    witness.await_line(f"{SEVERAL}: vda (0.1 GB) and vdb (0.1 GB). The appliance cannot tell")
    witness.await_line("this board is not voting")
    assert "the witness makes progress" not in witness.output()
