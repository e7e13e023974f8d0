"""The end in good order, and the beginning again."""

import subprocess

import pytest
from release.appliance.guest import BOOT_LIMIT_S, data_offset, on
from framework.process import await_that

pytestmark = pytest.mark.timeout(1800)

#: Two ticks of PID 1 and its goodbye, emulated; that of a witness that hangs takes longer.
END_LIMIT_S = 30


def data_is_clean(image):
    """Whether the data partition was taken off, and is whole."""
    place = f"{image}?offset={data_offset(image)}"
    told = subprocess.run(["/sbin/dumpe2fs", "-h", place], check=True, capture_output=True, text=True).stdout
    if "needs_recovery" in told:
        # Without its journal, a mounted file system need not be consistent.
        return False
    checked = subprocess.run(["/sbin/e2fsck", "-fn", place], capture_output=True, text=True)
    assert checked.returncode == 0, checked.stdout
    return "Filesystem state:         clean" in told


def press_until_heard(witness):
    """Buttons are looked for some seconds after the start."""
    before = witness.output().count("power button")

    def heard():
        if witness.output().count("power button") == before:
            witness.monitor("system_powerdown")
        return witness.output().count("power button") > before

    await_that(heard, BOOT_LIMIT_S, witness.output, every_s=1)


@on("x86", "virt")
def test_the_power_button(booted):
    witness = booted.witness
    witness.configure()
    booted.start()
    before = witness.await_status()
    assert not data_is_clean(witness.image)
    press_until_heard(witness)
    await_that(lambda: not witness.running, END_LIMIT_S, witness.output)
    assert witness.process.exit_status == 0
    assert "shutting down: PowerOff" in witness.output()
    assert data_is_clean(witness.image)

    witness.start()
    witness.await_line("this board started after a clean shutdown")
    booted.settle()
    assert witness.await_status()["term"] >= before["term"]
    assert "no state in" not in witness.output().rsplit("is PID 1", 1)[1]


@on("x86")
def test_ctrl_alt_del_starts_it_again(booted):
    witness = booted.witness
    witness.configure()
    witness.start()
    witness.await_line("the witness makes progress")
    witness.monitor("sendkey ctrl-alt-delete")
    witness.await_line("shutting down: Restart", limit_s=END_LIMIT_S)
    witness.await_line("is PID 1", times=2)
    witness.await_line("the witness makes progress", times=2)
    witness.await_line("this board started because a reboot was requested")
    assert "cannot unmount the data partition" not in witness.output()
