"""What the owner of a board sees of it and asks of it without a shell."""

import json
import re
import subprocess
import time
from pathlib import Path

import pytest
from release.appliance.guest import BOOT_LIMIT_S, Wire, extract, insert, on
from framework.process import await_that
from release.appliance.test_cards import on_data, replay_journal

pytestmark = pytest.mark.timeout(1800)

#: The levels of the first 32 pins of a Raspberry Pi 3, and the LED's bit on a Zero 2 W, which is
#: lit while that is 0.
LEVELS, LED = 0x3F200034, 1 << 29

#: The pause between two groups of flashes, shortened by what a sample may take.
PAUSE_S = 1.0


def is_lit(witness):
    told = witness.monitor(f"xp /1wx {LEVELS:#x}")
    return not int(re.search(r": (0x[0-9a-f]+)", told).group(1), 16) & LED


def stays_lit(witness):
    """Returns whether the LED is lit for longer than any flash."""
    end = time.monotonic() + 3 * PAUSE_S
    while is_lit(witness):
        if time.monotonic() > end:
            return True
    return False


def flashes(witness):
    """How often the LED flashes between two pauses."""
    changes = [(time.monotonic(), is_lit(witness))]
    pauses = []
    while len(pauses) < 2:
        lit = is_lit(witness)
        now = time.monotonic()
        if lit != changes[-1][1]:
            if lit and now - changes[-1][0] > PAUSE_S:
                pauses.append(len(changes))
            changes.append((now, lit))
        assert now - changes[0][0] < 60, changes
    return sum(lit for _, lit in changes[pauses[0]:pauses[1]])


@on("zero2w")
def test_the_led_tells_the_state(booted):
    witness = booted.witness
    witness.start()
    witness.await_line("this board is not voting")
    assert flashes(witness) == 4

    witness.kill()
    witness.configure()
    witness.start()
    witness.await_line("this board is searching for a leader")
    assert flashes(witness) == 2

    for node in booted.nodes:
        node.start()
    witness.await_line("this board is voting")
    # The state is logged before the LED is set.
    await_that(lambda: stays_lit(witness), 30, "the LED to stay lit")


@on("virt")
def test_a_factory_reset_erases_once(booted):
    witness = booted.witness
    witness.configure()
    witness.start()
    for node in booted.nodes:
        node.start()
    witness.await_line("this board is voting")

    for starts, (text, expected) in enumerate([("first", 1), ("first", 1), ("second", 2)], 2):
        witness.kill()
        witness.configure(appliance={"factory_reset": text})
        witness.start()
        witness.await_line("this board is voting", times=starts)
        booted.settle()
        assert witness.output().count("erasing the data partition") == expected
    # It is no damage.
    assert not any("recreated" in note for note in witness.notes())
    assert witness.output().count("no state in") == 3


@on("virt")
def test_a_new_board_votes_by_a_line_of_its_page(booted):
    """S7 d: one data node is left, and the owner gives up what only the other one held."""
    witness, survivor = booted.witness, booted.a
    for node in booted.nodes:
        node.start()
    booted.await_leader(booted.nodes)
    assert survivor.ask("set", key="/before", value="1", limit_s=60) is True
    booted.b.kill()
    witness.configure()
    witness.start()

    def line():
        """What is to be added to the cluster."""
        return re.search(r'"adopt": "\w+"', (witness.page("/status.json") or "").replace("\\", ""))

    order = await_that(line, BOOT_LIMIT_S, witness.output)[0]
    witness.kill()
    name = '"name": "main"'
    text = extract(witness.image, "pg-witness.json").decode()
    assert name in text
    insert(witness.image, "pg-witness.json", text.replace(name, f"{name}, {order}"))
    witness.start()
    witness.await_line("main: adopted, as configured")
    booted.settle([survivor, witness])
    assert survivor.ask("set", key="/after", value="2", limit_s=60) is True
    assert survivor.dump().keys() == {"/before", "/after"}


def told(witness, state, words):
    """Waits until the LED has this state, and both screen and page say these words. Returns their note."""
    witness.await_line(f"this board is not voting: {state}")
    note = await_that(lambda: next((it for it in witness.notes() or [] if words in it), None),
                      BOOT_LIMIT_S, witness.output)
    witness.await_line(note)
    return note


@on("virt", cluster="wired")
def test_each_trouble_is_mended_with_a_laptop(wired, tmp_path):
    """A file that Windows has named, another board's `self_addr` in it, and a full data partition."""
    witness = wired.witness
    address = f"{Wire.guest}/24"
    cluster = {"name": "main", "self_addr": "10.78.0.8:2222", "partner_addrs": wired.partners_of(witness),
               "password": wired.password}
    settings = {"appliance": {"address": address}, "clusters": [cluster]}
    insert(witness.image, "pg-witness.json.txt", json.dumps(settings))
    # The untouched file asks for DHCP, and there is no server.
    witness.start(f"PG_WITNESS_ADDRESS={address}")
    told(witness, "a file on its card has a wrong name", "not pg-witness.json.txt")

    witness.kill()
    for tool, *names in (["mdel", "::/pg-witness.json"], ["mren", "::/pg-witness.json.txt", "::/pg-witness.json"]):
        subprocess.run([tool, "-i", f"{witness.image}@@1M", *names], check=True)
    witness.start()
    told(witness, "its IP address differs from self_addr", f"write {Wire.guest} into self_addr")

    witness.kill()
    cluster.update(self_addr=witness.address, name="fresh")
    insert(witness.image, "pg-witness.json", json.dumps(settings))
    # A cluster of a new name has reserved no room.
    replay_journal(witness.image)
    free = int(re.search(r"Free blocks:\s+(\d+)", on_data(witness.image, "debugfs", "-R", "stats")).group(1))
    filler = tmp_path / "filler"
    filler.write_bytes(b"x" * 1024 * (free - 64))
    on_data(witness.image, "debugfs", "-w", "-R", f"write {filler} filler")
    witness.start()
    note = told(witness, "see the last warning for the cause", "no space left")
    assert "free some space" not in witness.output()

    witness.kill()
    settings["appliance"].update(json.loads("{%s}" % re.search(r'"factory_reset": "[^"]+"', note)[0]))
    insert(witness.image, "pg-witness.json", json.dumps(settings))
    witness.start()
    for node in wired.nodes:
        node.start()
    witness.await_line("this board is voting")


@on("virt", cluster="wired")
def test_the_page_is_found_by_a_name(wired):
    witness = wired.witness
    witness.configure(appliance={"address": f"{Wire.guest}/24", "hostname": "witness-c", "mdns": True})
    witness.start()
    witness.await_status()
    resolver = Path(__file__).with_name("mdns_resolver.py")

    def found(name):
        return wired.machine.run("/usr/bin/python3", resolver, Wire.host, name, capture_output=True, text=True).stdout.split()

    await_that(lambda: found("witness-c.local") == [Wire.guest], BOOT_LIMIT_S, witness.output)
    assert found("witness-d.local") == []
