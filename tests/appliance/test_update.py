"""New versions of the program: what is signed and votes is kept, and all else is undone."""

import functools
import gzip
import os
import shutil
import subprocess
from pathlib import Path

import pytest
from disk import Disk
from guest import BOOT_LIMIT_S, Wire, extract, on
from rig.paths import ROOT
from rig.process import Process, await_that
from test_cards import on_data
from test_end import press_until_heard
from test_figures import when
from updates import ENDS, HANGS, HURRY, Key, made, program, push, told_by, wired_board, writing

from kit import build, cpio
from kit.card import system_version
from kit.common import target, version

pytestmark = pytest.mark.timeout(1800)

#: Prints what is sent to it by UDP.
RECEIVER = """import socket
line = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
line.bind(("", 514))
while True:
    print(line.recv(9999).decode(), flush=True)
"""

#: Power cuts, and in which time and with how many writes to the card an update is over.
CUTS = int(os.environ.get("PG_WITNESS_POWER_CUTS", "20"))
UPDATE_S = 50
WRITES_OF_AN_UPDATE = 170
#: How long the board may be away when a new program ends at once. The manual promises two seconds, but
#: an emulated processor that has other work can be thirty times slower than an idle one. Whoever noticed
#: the end only by the missing proof would take longer.
ABSENCE_S = 60
#: What the console says of them, the last first.
STAGES = (" is kept", "update: storing version", " is on trial", " waits: ", "makes progress")


@pytest.fixture
def card(card):
    """With `--published` too the program for tests: the published one knows no `HURRY`."""
    return functools.partial(card, trial=True)


def absence_s(witness, version):
    """From the beginning of a trial until the program before is back in the group, by the board's clock."""
    lines = witness.output().splitlines()
    trial = next(number for number, line in enumerate(lines) if f"Version {version} is on trial" in line)
    back = next(line for line in lines[trial:] if line.endswith(" connected"))
    return when(back) - when(lines[trial])


@on("virt", cluster="wired")
def test_a_version_that_votes_is_kept_and_another_is_undone(wired, key, web, tmp_path):
    witness = wired.witness
    notified = tmp_path / "notified.log"
    receiver = Process(["python3", "-c", RECEIVER], notified, wired.machine)
    try:
        witness.configure(notify={"syslog": [f"udp://{Wire.host}:514"]}, appliance=wired_board(key))
        witness.start(HURRY)
        wired.a.start()
        wired.b.start()
        wired.settle()
        with writing(wired):
            assert "Version 90.0.0 waits" in push(wired, made(tmp_path, key, "90.0.0", program(ENDS)))
            refused = "Version 90.0.0 was refused: it ended: exit status 7"
            witness.await_line(refused)
            await_that(lambda: refused in notified.read_text(), 60, notified.read_text)
            wired.settle()
            absence = absence_s(witness, "90.0.0")
            print(f"{absence:.1f} s from the trial of a program that ends until the one before is connected")
            assert absence < ABSENCE_S

            web("91.0.0", build.trial(target("aarch64")).read_bytes())
            witness.await_line("Version 91.0.0 is on trial")
            witness.await_line("version 91.0.0 is kept")
        await_that(lambda: "Version 91.0.0 is installed" in notified.read_text(), 60, notified.read_text)
        assert "Version 91.0.0 is on trial" in notified.read_text()
    finally:
        receiver.kill()
    wired.settle()
    assert not any("Version" in note for note in witness.notes())


@pytest.mark.on_demand
@on("virt", cluster="wired")
def test_what_is_refused_and_what_a_power_cut_leaves(wired, key, tmp_path):
    witness = wired.witness
    # Nobody need be asked for the time before a version has expired.
    witness.configure(appliance={"address": f"{Wire.guest}/24", "update_keys": [key.public], "ntp": []})
    witness.start(HURRY)
    wired.a.start()
    witness.await_status()
    # With a node down it waits.
    push(wired, made(tmp_path, key, "91.0.0", program(ENDS)))
    witness.await_line(f"Version 91.0.0 waits: main: {wired.b.address} is not connected")
    wired.await_leader([wired.a, witness], limit_s=BOOT_LIMIT_S)
    with writing(wired):
        # A later one takes its place.
        push(wired, made(tmp_path, key, "91.0.1", program(ENDS)))
        witness.await_line(f"Version 91.0.1 waits: main: {wired.b.address} is not connected")
        wired.b.start()
        witness.await_line("Version 91.0.1 was refused: it ended: exit status 7")
        assert "Version 91.0.0 is on trial" not in witness.output()
        witness.await_status()
        for version, file, why in [
            ("92.0.0", made(tmp_path, Key(tmp_path, "other"), "92.0.0", program(ENDS)), "its signature is of no key"),
            ("92.0.1", made(tmp_path, key, "92.0.1", program(ENDS), architecture="x86_64"), "it is for x86_64"),
            ("0.0.1", made(tmp_path, key, "0.0.1", program(ENDS)), "0.0.1 is not newer than"),
            ("92.0.2", made(tmp_path, key, "92.0.2", program(ENDS), expires="2020-01-01"),
             "92.0.2 was to be installed by 2020-01-01"),
        ]:
            push(wired, file, refused=why)
            witness.await_line(f"A new version was refused: {why}")
        # It hangs, and for a minute says nothing of itself. It arrives in many parts, as real ones do.
        push(wired, made(tmp_path, key, "93.0.0", program(HANGS) + bytes(1 << 18)))
        witness.await_line("Version 93.0.0 is on trial")
        assert wired.a.ask("set", key="/meanwhile", value="1", limit_s=60) is True
        witness.await_line("Version 93.0.0 was refused: it made no progress")
        wired.settle()
        # And once more, until the power goes.
        push(wired, made(tmp_path, key, "94.0.0", program(HANGS)))
        witness.await_line("Version 94.0.0 is on trial")
        witness.kill()
        witness.start(HURRY)
        witness.await_line("Version 94.0.0 was refused: the machine was restarted while it was on trial")
        wired.settle()
    await_that(lambda: any("94.0.0" in note for note in witness.notes() or []), BOOT_LIMIT_S, witness.output)
    assert wired.b.ask("set", key="/after", value="2", limit_s=60) is True


@pytest.mark.on_demand
@on("virt", cluster="wired")
def test_a_key_that_is_built_in_need_not_be_on_the_card(wired, key, monkeypatch, tmp_path):
    monkeypatch.setenv("PG_WITNESS_UPDATE_KEY", key.public)
    # Copied at once: another test builds it without this key.
    own = shutil.copy2(build.trial(target("aarch64")), tmp_path / "own")
    subprocess.run([ROOT / "image/cards", "pi", "--program", own, "--to", tmp_path], check=True)
    witness = wired.witness
    witness.install("virt", tmp_path / "pg-witness-pi.img")
    witness.configure(appliance={"address": f"{Wire.guest}/24"})
    witness.start()
    witness.await_status()
    push(wired, made(tmp_path, key, "91.0.0", program(ENDS)))
    witness.await_line("Version 91.0.0 waits: it is ready to be installed")


@pytest.mark.on_demand
@pytest.mark.timeout(600 + 120 * CUTS)
@on("virt", cluster="wired")
def test_the_power_may_go_at_any_moment_of_an_update(wired, key, web, dice):
    """S1, S7: while it arrives, is verified, is on trial, or is stored. First soon after each of the
    console's lines, then at any moment."""
    witness = wired.witness
    # As small as the released one: the data partition has no room for two of the usual ones.
    content = build.build([target("aarch64")], package=build.BOARD, features=["test-hooks"])["aarch64"].read_bytes()
    moments = {}
    witness.configure(appliance=wired_board(key))
    disk = Disk(witness.image, wired.folder / "nbd")
    witness.drive = disk.url
    wired.a.start()
    wired.b.start()
    wired.await_leader(wired.nodes)
    with writing(wired):
        for number in range(CUTS):
            web(f"91.0.{number}", content)
            assert wired.a.ask("set", key=f"/{number}", value="1", limit_s=60) is True
            before = witness.output()
            witness.start(HURRY)
            writes, least_s, most_s = WRITES_OF_AN_UPDATE, 10, UPDATE_S
            if number < len(STAGES):
                witness.await_line(STAGES[number], times=before.count(STAGES[number]) + 1)
                writes, least_s, most_s = 20, 0, 10
            disk.arm(dice.randrange(1, writes), dice.random() < 0.5)
            disk.dark.wait(dice.uniform(least_s, most_s))
            witness.kill()
            disk.cut(dice, dice.random())
            said = witness.output()[len(before):]
            reached = next((stage for stage in STAGES if stage in said), "its start")
            moments[reached] = moments.get(reached, 0) + 1
        print(moments)
        web("92.0.0", content)
        witness.start(HURRY)
        witness.await_line("version 92.0.0 is kept")
    assert {f"/{number}" for number in range(CUTS)} <= wired.b.dump().keys()


def signed_system(key, version, system, folder, architecture="x86_64"):
    """In a file."""
    file = folder / "system"
    file.write_bytes(system)
    return key.sign(file, version, architecture, name="pg-witness-system")


def offer(cluster, file):
    """Leaves a signed system on the data partition, as if the witness had received it."""
    piece = file.with_name("piece")
    piece.write_bytes(Path(f"{file}.minisig").read_bytes() + file.read_bytes())
    for command in ("mkdir update", f"write {piece} update/offered"):
        on_data(cluster.witness.image, "debugfs", "-w", "-R", command)


@pytest.mark.on_demand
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
    witness.await_line("ending: Restart")
    witness.await_line("Version 95.0.0 was refused: the machine was restarted while it was on trial")
    witness.await_line("this board started for an update of its system")
    booted.settle()
    assert booted.a.ask("set", key="/before", value="1", limit_s=60) is True
    # In order: what the journal of the partition holds would be written over the next offer.
    press_until_heard(witness)
    await_that(lambda: not witness.running, BOOT_LIMIT_S, witness.output)

    # As if it had another kernel with the same program.
    offer(booted, signed_system(key, f"{version()}+99.0.0", head + linux + initramfs, tmp_path, architecture))
    witness.start(HURRY)
    with writing(booted):
        witness.await_line(f"System {version()}+")
        witness.await_line(" is kept")
    assert booted.a.ask("set", key="/after", value="2", limit_s=60) is True
    witness.kill()
    assert b"system=b\n#" in extract(witness.image, "boot/grub/grubenv")
    witness.start()
    booted.settle()


@pytest.mark.on_demand
@pytest.mark.timeout(2400)
@on("x86")
def test_a_system_of_the_same_version_is_told_by_its_content(booted, key, tmp_path):
    witness, name = booted.witness, system_version("x86")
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
    assert b"system=b\n#" in extract(witness.image, "boot/grub/grubenv")
    assert extract(witness.image, "b/initramfs") == mended


@pytest.mark.on_demand
@on("x86")
def test_a_system_that_grub_cannot_start_is_undone(booted, key, tmp_path):
    witness = booted.witness
    witness.configure(appliance={"update_keys": [key.public]})
    offer(booted, signed_system(key, "95.0.0", b"9\nno kernel, and no file system", tmp_path))
    witness.start(HURRY)
    booted.a.start()
    booted.b.start()
    witness.await_line("ending: Restart")
    witness.await_line("Version 95.0.0 was refused: the machine was restarted while it was on trial")


@pytest.mark.on_demand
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


@pytest.mark.on_demand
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
        witness.await_line("this board started for an update of its system", times=2)


@pytest.mark.on_demand
@on("virt")
def test_a_system_on_trial_that_starts_no_witness_is_undone(booted):
    """Here because there is no configuration. GRUB has forgotten by then that it was to be tried."""
    booted.witness.start("PG_WITNESS_SYSTEM=b PG_WITNESS_TRIAL=1", once=True)
    booted.witness.await_line("the new system does not start the witness: going back")
    booted.witness.await_line("ending: Restart")
