"""An appliance with many sites: their changes, an update, and power cuts while they rest."""

import json
import lzma
import os
import re
import shutil
import subprocess
import time
from contextlib import closing

import pytest
from framework.paths import pg_witness
from framework.patroni.sites import SiteServers
from framework.process import await_that

from release.appliance.disk import Disk
from release.appliance.guest import BOOT_LIMIT_S, Wire, extract, insert, on
from release.appliance.test_generated import STATIC
from release.appliance.updates import HURRY, made

pytestmark = pytest.mark.timeout(3600)

CUTS = int(os.environ.get("PG_WITNESS_POWER_CUTS", "20"))
#: An emulator is too slow for more. Any further site has no Raft password, and its servers are off.
RUNNING_SITES = 3
#: This time includes a commit of the journal.
MEASURED_S, HOURLY_MB_MAX = 130, 8


class Appliance:
    def __init__(self, witness, servers):
        self.witness, self.servers = witness, servers

    def prepare(self, count, **settings):
        """Writes the card, and starts the servers."""
        sites = [self.servers.generate(f"site{it}", it, *(STATIC if it == 1 else ())) for it in range(1, count + 1)]
        for file in (file for site in sites[RUNNING_SITES:] for file in site.glob("*/pg-witness.json")):
            config = json.loads(file.read_text())
            del config["clusters"][0]["password"]
            file.write_text(json.dumps(config))
        self.directory = sites[0] / "witness"
        config, *others = (json.loads((it / "witness/pg-witness.json").read_text()) for it in sites)
        config["clusters"] += [it["clusters"][0] for it in others]
        config["appliance"] |= settings
        self.password, self.token = config["clusters"][0]["password"], (self.directory / "token").read_text().strip()
        (self.directory / "pg-witness.json").write_text(json.dumps(config))
        for file in self.directory.iterdir():
            insert(self.witness.image, file.name, file.read_text())
        self.disk = WatchedDisk(self.witness.image, self.witness.folder / "nbd")
        self.witness.drive = self.disk.url
        self.servers.start(*sites[:RUNNING_SITES])
        self.servers.run_patronis(min(count, RUNNING_SITES))

    def close(self):
        self.disk.close()

    def run(self, *arguments):
        return self.servers.machine.run(
            "env", "-C", self.directory.parent, os.path.abspath(pg_witness()), *arguments,
            check=False, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
        )  # fmt: skip

    def rafts(self):
        page = self.witness.fetch(f"http://{Wire.guest}:8272/status.json", "-H", f"Authorization: Bearer {self.token}")
        clusters = json.loads(page)["status"]["clusters"] if page else []
        return {it["cluster"]: it["raft"] for it in clusters if it["raft"]}

    def await_sites(self, numbers, condition=lambda it: it["votes"] and it["quorum"]):
        def holds():
            rafts = self.rafts()
            return set(rafts) == {f"site{it}" for it in numbers} and all(map(condition, rafts.values()))

        await_that(holds, BOOT_LIMIT_S, lambda: f"{self.rafts()}\n{self.witness.output()[-3000:]}", every_s=1)

    def await_rest(self):
        """Waits until every site has received several batches, and the card nothing but the shared block."""
        start = {}

        def rests():
            indexes = {name: it["last-index"] for name, it in self.rafts().items()}
            first = start.setdefault(self.disk.other_writes, indexes)
            return indexes and all(index > first.get(name, index) + 15 for name, index in indexes.items())

        await_that(rests, BOOT_LIMIT_S, self.witness.output, every_s=1)


class WatchedDisk(Disk):
    """Counts the written bytes, and the writes of blocks other than the two most recent. The journal's are smaller."""

    written_bytes = other_writes = 0
    _recent = ()

    def note_write(self, offset, length):
        self.written_bytes += length
        if length >= 4096:
            self.other_writes += offset not in self._recent
            self._recent = (*self._recent[-1:], offset)


def installed_binary(image):
    """Returns `/init` of the image's cpio archive."""
    archive = lzma.decompress(extract(image, "a/initramfs"))
    header = re.search(rb"070701\w{48}(\w{8})\w{48}init\0+", archive)
    return archive[header.end() : header.end() + int(header[1], 16)]


@pytest.fixture
def appliance(wired, tmp_path):
    servers = SiteServers(wired.machine, tmp_path, behind=Wire.guest)
    with closing(servers), closing(Appliance(wired.witness, servers)) as appliance:
        yield appliance


@on("x86", cluster="wired")
def test_site_is_added_and_removed_while_the_others_are_degraded(appliance):
    witness, servers = appliance.witness, appliance.servers
    appliance.prepare(2)
    witness.start()
    appliance.await_sites([1, 2])
    outdated = shutil.copytree(appliance.directory, appliance.directory.with_name("outdated"))
    servers.kill("pg2")
    third, fourth = (servers.generate(f"site{it}", it) for it in (3, 4))
    for _ in range(2):
        done = appliance.run("appliance", "add-site", "witness", third / "witness")
        assert done.returncode == 0 and "The number of sites is now 3." in done.stdout, done.stdout
    for arguments, refusal in (
        (("add-site", outdated, fourth / "witness"), "use the current copy"),
        (("add-site", "witness", fourth / "pg1"), "not the file of a witness"),
        (("add-site", "witness", servers.generate("site5", 5, port=3001) / "witness"), "3001"),
        (("remove-site", "witness", "site2"), "would lose its quorum"),
    ):
        done = appliance.run("appliance", *arguments)
        assert done.returncode == 1 and refusal in done.stdout, done.stdout
    assert appliance.run("appliance", "remove-site", "witness", "site2", "--force").returncode == 0
    servers.resume("pg2")
    servers.start(third)
    appliance.await_sites([1, 3])
    assert witness.output().count("is PID 1") == witness.output().count("listening on 0.0.0.0:3001") == 1

    witness.kill()
    servers.kill("pg2")
    witness.start()
    appliance.await_sites([1, 3])


@on("x86", cluster="wired")
def test_card_of_a_resting_appliance_gets_only_the_positions(appliance, record_property):
    appliance.prepare(1)
    appliance.witness.start()
    appliance.await_sites([1], lambda it: it["votes"] and it["state"] == "follower")
    appliance.witness.await_line("a kernel error reboots this appliance")
    appliance.await_rest()
    before = appliance.disk.written_bytes
    time.sleep(MEASURED_S)
    hourly_mb = (appliance.disk.written_bytes - before) / 1e6 / MEASURED_S * 3600
    record_property("MB/h", round(hourly_mb, 1))
    assert hourly_mb <= HOURLY_MB_MAX


@on("x86", cluster="wired")
def test_hundred_sites_fit_beside_an_update(appliance, key, tmp_path):
    """The status of so many sites would stall an emulator, so this test reads the console."""
    witness = appliance.witness
    appliance.prepare(100, update_keys=[key.public])
    witness.start(HURRY)
    witness.await_line("listening on", times=100)
    witness.await_line("this witness is a voter now", times=RUNNING_SITES)
    (password := tmp_path / "password").touch(0o600)
    password.write_text(appliance.password)
    file = made(tmp_path, key, "91.0.0", installed_binary(witness.image), architecture="x86_64")
    done = appliance.run("update", "push", "--password-file", password, f"{Wire.guest}:3001", file)
    assert done.returncode == 0, done.stdout
    witness.await_line("version 91.0.0 is kept", 3 * BOOT_LIMIT_S)
    assert "was refused" not in witness.output() and "no space" not in witness.output()


@on("x86", cluster="wired")
def test_power_cuts_of_a_resting_appliance_keep_every_position(appliance, tmp_path, dice):
    """After each cut, the appliance must elect an intact server, and refuse one that is reverted."""
    witness, servers, sites = appliance.witness, appliance.servers, [1, 2]
    appliance.prepare(len(sites))
    disk = appliance.disk
    witness.start()
    for number in range(CUTS):
        appliance.await_sites(sites, lambda it: it["votes"] and it["quorum"] and it["state"] == "follower")
        appliance.await_rest()
        is_reverted, state = number % 2, servers.state("pg1")
        snapshot = shutil.copytree(state, tmp_path / f"snapshot{number}")
        if is_reverted:
            appliance.await_rest()
        disk.arm(dice.randrange(1, 3), at_flush=dice.random() < 0.5)
        assert disk.dark.wait(BOOT_LIMIT_S), "the card is not written to"
        witness.kill()
        disk.cut(dice, dice.random())
        for server in "pg1", "pg2":
            servers.kill(server)
        if is_reverted:
            shutil.copytree(snapshot, state, dirs_exist_ok=True)
        servers.resume("pg1")
        witness.start()
        if is_reverted:
            appliance.await_sites(sites, lambda it: it["reason"] == "behind" and not it["quorum"])
        else:
            appliance.await_sites(sites)
        servers.resume("pg2")
    assert disk.lost > 0, "no cut met a write that was not flushed"
