"""New versions of the program: what is signed and votes is kept, and all else is undone."""

import functools
import os
import shutil
import subprocess

import pytest
from release.appliance.disk import Disk
from release.appliance.guest import BOOT_LIMIT_S, Wire, on
from framework.paths import ROOT
from framework.process import Process, await_that
from release.appliance.test_figures import when
from release.appliance.updates import ENDS, HANGS, HURRY, Key, made, program, push, wired_board, writing

from kit import build
from kit.common import target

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
            refused = "Version 90.0.0 was refused: the process exited during its trial: exit status 7"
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
        witness.await_line("Version 91.0.1 was refused: the process exited during its trial: exit status 7")
        assert "Version 91.0.0 is on trial" not in witness.output()
        witness.await_status()
        for version, file, why in [
            ("92.0.0", made(tmp_path, Key(tmp_path, "other"), "92.0.0", program(ENDS)), "it is not signed with a key"),
            ("92.0.1", made(tmp_path, key, "92.0.1", program(ENDS), architecture="x86_64"), "it is built for x86_64"),
            ("0.0.1", made(tmp_path, key, "0.0.1", program(ENDS)), "0.0.1 is not newer than"),
            ("92.0.2", made(tmp_path, key, "92.0.2", program(ENDS), expires="2020-01-01"),
             "92.0.2 expired on 2020-01-01"),
        ]:
            push(wired, file, refused=why)
            witness.await_line(f"A new version was refused: {why}")
        # It hangs, and for a minute says nothing of itself. It arrives in many parts, as real ones do.
        push(wired, made(tmp_path, key, "93.0.0", program(HANGS) + bytes(1 << 18)))
        witness.await_line("Version 93.0.0 is on trial")
        assert wired.a.ask("set", key="/meanwhile", value="1", limit_s=60) is True
        witness.await_line("Version 93.0.0 was refused: the witness did not start or was hung")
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


@pytest.mark.timeout(600 + 120 * CUTS)
@on("virt", cluster="wired")
def test_the_power_may_go_at_any_moment_of_an_update(wired, key, web, dice):
    """S1, S7: while it arrives, is verified, is on trial, or is stored. First soon after each of the
    console's lines, then at any moment."""
    witness = wired.witness
    content = build.trial(target("aarch64")).read_bytes()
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
