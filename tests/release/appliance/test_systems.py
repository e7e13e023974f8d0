"""Whole new systems: the boot loader tries one once, and it is kept if it votes."""

import functools
import gzip
import os
import subprocess
from pathlib import Path

import pytest
from release.appliance.guest import BOOT_LIMIT_S, extract, on
from framework.process import await_that
from release.appliance.test_cards import on_data, replay_journal
from release.appliance.test_end import press_until_heard
from release.appliance.updates import HURRY, told_by, writing

from kit import build, cpio
from kit.common import target, version, versions
from kit.disk import WITNESS
from kit.system import kernel_version

pytestmark = pytest.mark.timeout(1800)

#: Where a Raspberry Pi has its second system.
RESERVE = "105M"


@pytest.fixture
def card(card):
    """With `--published` too the program for tests: the published one knows no `HURRY`."""
    return functools.partial(card, trial=True)


def signed_system(key, version, system, folder, architecture="x86_64"):
    """In a file."""
    file = folder / "system"
    file.write_bytes(system)
    return key.sign(file, version, architecture, name="pg-witness-system")


def offer(cluster, file):
    """Leaves a signed system on the data partition, as if the witness had received it."""
    piece = file.with_name("piece")
    piece.write_bytes(Path(f"{file}.minisig").read_bytes() + file.read_bytes())
    for command in ("mkdir update", f"set_inode_field update uid {WITNESS}", f"write {piece} update/offered"):
        on_data(cluster.witness.image, "debugfs", "-w", "-R", command)


def has_offer(image):
    """Whether a start after a power cut at this moment would find one."""
    copy = image.with_name("copy.img")
    subprocess.run(["cp", "--sparse=always", image, copy], check=True)
    replay_journal(copy)
    return "offered" in on_data(copy, "debugfs", "-R", "ls update")


@on("x86", "ide, e1000", "arm64")
def test_a_system_that_votes_is_kept_and_another_is_undone(booted, key, tmp_path):
    """By UEFI, without it, and on ARM."""
    witness = booted.witness
    architecture = "aarch64" if witness.board == "arm64" else "x86_64"
    witness.configure(appliance={"update_keys": [key.public]})
    linux, initramfs = (extract(witness.image, f"a/{name}") for name in ("vmlinuz", "initramfs"))
    head = f"{len(linux)}\n".encode()

    # Its kernel finds no PID 1.
    offer(booted, signed_system(key, "95.0.0", head + linux + b"no file system", tmp_path, architecture))
    witness.start(HURRY)
    booted.a.start()
    booted.b.start()
    witness.await_line("shutting down: Restart")
    witness.await_line("Version 95.0.0 was refused: the machine was restarted while it was on trial")
    witness.await_line("this board started to install or roll back an OS image")
    booted.settle()
    assert booted.a.ask("set", key="/before", value="1", limit_s=60) is True
    # In order: what the journal of the partition holds would be written over the next offer.
    press_until_heard(witness)
    await_that(lambda: not witness.running, BOOT_LIMIT_S, witness.output)

    # As if it had another kernel with the same program.
    offer(booted, signed_system(key, f"{version()}+99.0.0", head + linux + initramfs, tmp_path, architecture))
    witness.start(HURRY)
    with writing(booted):
        witness.await_line(f"OS image {version()}+")
        witness.await_line(" is kept")
    assert booted.a.ask("set", key="/after", value="2", limit_s=60) is True
    witness.kill()
    assert b"system=b\ndisk=" in extract(witness.image, "boot/grub/grubenv")
    witness.start()
    booted.settle()


@pytest.mark.timeout(2400)
@on("x86")
def test_a_system_of_the_same_version_is_told_by_its_content(booted, key, tmp_path):
    witness = booted.witness
    name = f"{version()}+{kernel_version(versions()['kernel']['amd64'])}"
    witness.configure(appliance={"update_keys": [key.public]})
    linux, first = (extract(witness.image, f"a/{file}") for file in ("vmlinuz", "initramfs"))
    more = cpio.Archive()
    more.file("mended", b"yes", 0o644)
    mended, broken = first + gzip.compress(more.close()), b"no file system"
    for node in booted.nodes:
        node.start()
    booted.await_leader(booted.nodes)
    with writing(booted):
        for initramfs, line in [
            (first, " runs already"),
            (broken, f"Version {name} was refused: the machine was restarted while it was on trial"),
            (mended, f"version {name} is kept"),
            (broken, f"A new version was refused: {name} has failed here"),
            (first, f"A new version was refused: {name} has run here before"),
        ]:
            offer(booted, signed_system(key, name, f"{len(linux)}\n".encode() + linux + initramfs, tmp_path))
            witness.start(HURRY)
            witness.await_line(line, limit_s=2 * BOOT_LIMIT_S)
            # In order: what the journal of the partition holds would be written over the next offer.
            press_until_heard(witness)
            await_that(lambda: not witness.running, BOOT_LIMIT_S, witness.output)
    assert b"system=b\ndisk=" in extract(witness.image, "boot/grub/grubenv")
    assert extract(witness.image, "b/initramfs") == mended


@on("x86")
def test_a_system_that_grub_cannot_start_is_undone(booted, key, tmp_path):
    witness = booted.witness
    witness.configure(appliance={"update_keys": [key.public]})
    offer(booted, signed_system(key, "95.0.0", b"9\nno kernel, and no file system", tmp_path))
    witness.start(HURRY)
    booted.a.start()
    booted.b.start()
    witness.await_line("shutting down: Restart")
    witness.await_line("Version 95.0.0 was refused: the machine was restarted while it was on trial")


@pytest.mark.parametrize("damaged", ["vmlinuz", "initramfs"])
@on("x86", "ide, e1000")
def test_of_two_systems_grub_starts_the_one_that_it_can_read(booted, damaged, tmp_path):
    """By UEFI, and without."""
    witness = booted.witness
    witness.configure()
    files = [tmp_path / name for name in ("vmlinuz", "initramfs")]
    for file in files:
        file.write_bytes(extract(witness.image, f"a/{file.name}"))
    for tool, *words in (("mmd", "::/b"), ("mcopy", *files, "::/b"), ("mdel", f"::/a/{damaged}")):
        subprocess.run([tool, "-i", f"{witness.image}@@1M", *words], check=True)
    witness.start()
    witness.await_line("the witness makes progress")


@pytest.mark.timeout(2400)
@on("x86")
def test_a_system_that_starts_and_does_not_vote_is_undone(booted, key, tmp_path):
    """S20"""
    witness = booted.witness
    witness.configure(appliance={"update_keys": [key.public]})
    linux, initramfs = (extract(witness.image, f"a/{name}") for name in ("vmlinuz", "initramfs"))
    # Of two files with one name the kernel takes the later one.
    other = cpio.Archive()
    other.file("init", told_by("BUG_OF_UPDATE1", build.trial(target("x86_64")).read_bytes()), 0o755)
    system = f"{len(linux)}\n".encode() + linux + initramfs + gzip.compress(other.close())
    offer(booted, signed_system(key, "95.0.0", system, tmp_path))
    for node in booted.nodes:
        node.start()
    booted.await_leader(booted.nodes)
    with writing(booted):
        witness.start(f"{HURRY} BUG_OF_UPDATE1=never-a-voter")
        witness.await_line(" is on trial")
        # Within five minutes of its own time.
        witness.await_line(" was refused: main: ", limit_s=2 * BOOT_LIMIT_S)
        witness.await_line("this board started to install or roll back an OS image", times=2)


@on("virt")
def test_a_system_on_trial_that_starts_no_witness_is_undone(booted):
    """Here because there is no configuration. GRUB has forgotten by then that it was to be tried."""
    booted.witness.start("PG_WITNESS_SYSTEM=b PG_WITNESS_TRIAL=1", once=True)
    booted.witness.await_line("the witness does not start with the new OS image: rolling back to the previous one")
    booted.witness.await_line("shutting down: Restart")


@pytest.mark.timeout(3600)
@on("raspi3b")
def test_a_raspberry_pi_undoes_a_system_and_keeps_one_in_each_place(booted, key, tmp_path):
    witness = booted.witness
    witness.configure(appliance={"update_keys": [key.public]})
    linux, initramfs = (extract(witness.image, name) for name in ("kernel8.img", "initramfs"))
    name = f"{version()}+{kernel_version(versions()['kernel']['arm64-backports'])}"

    def signed(initramfs):
        return signed_system(key, name, f"{len(linux)}\n".encode() + linux + initramfs, tmp_path, "aarch64")

    # Its kernel finds no PID 1.
    offer(booted, signed(b"no file system"))
    for node in booted.nodes:
        node.start()
    booted.await_leader(booted.nodes)
    with writing(booted):
        witness.start(HURRY)
        witness.await_line("Reboot failed", limit_s=2 * BOOT_LIMIT_S)
        # In the place of the watchdog, which qemu has without its timer.
        witness.monitor("system_reset")
        witness.await_line("was refused: the machine was restarted while it was on trial")
        # The kernel skips zeros behind an archive.
        for kept, content in enumerate((initramfs + bytes(4), initramfs + bytes(8)), 1):
            # It has no power button, and over qemu's USB network a push would take most of an hour.
            await_that(lambda: not has_offer(witness.image), BOOT_LIMIT_S, witness.output, every_s=5)
            witness.kill()
            replay_journal(witness.image)
            offer(booted, signed(content))
            witness.start(HURRY)
            witness.await_line(f"version {name} is kept", limit_s=3 * BOOT_LIMIT_S, times=kept)
    witness.kill()
    assert extract(witness.image, "initramfs", at=RESERVE) == initramfs + bytes(4)
    assert extract(witness.image, "initramfs") == initramfs + bytes(8)

    subprocess.run(["mdel", "-i", f"{witness.image}@@1M", "::/kernel8.img"], check=True)
    starts = witness.output().count("the witness makes progress")
    witness.start()
    witness.await_line("Failed to load 'kernel8.img'")
    witness.await_line("the witness makes progress", times=starts + 1)


@on("raspi3b")
def test_u_boot_starts_the_watchdog_for_a_trial_alone(booted):
    """qemu's resets the board at once, and the order to try is forgotten by then."""
    witness = booted.witness
    os.truncate(witness.image, 256 << 20)
    for name in ("kernel8.img", "initramfs"):
        subprocess.run(["mcopy", "-i", f"{witness.image}@@{RESERVE}", "-", f"::/{name}"], check=True,
                       input=gzip.compress(b"never started"))
    with open(witness.image, "r+b") as card:
        card.seek(0x400 * 512)
        card.write(b"system=a\ntry=b\n")
    witness.start("PG_WITNESS_WATCHDOG=on")
    witness.await_line("Starting kernel")
    assert witness.output().count("Loading Environment") == 2 and "Bad Linux" not in witness.output()
