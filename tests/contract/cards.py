"""What a card keeps: how a release's card is brought to write all of it, and what a card finds in it."""

import contextlib
import json
import lzma
import re
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

from release.appliance.guest import BOOT_LIMIT_S, BootedCluster, Wire, data_offset, extract, insert
from framework.network import Network
from framework.process import await_that
from release.appliance.updates import ENDS, HURRY, Key, made, program, push, wired_board

from . import states
from .releases import Facts

SETTINGS = "pg-witness.json"
#: The data partition, with the two sectors in front of its file system.
DATA = "data.xz"
DATA_BYTES = 23 << 20
#: A signed version that the card has tried and refused.
VERSION = "90.0.0"


@contextlib.contextmanager
def _cluster(image: Path, within: Path) -> Iterator[BootedCluster]:
    with (Network("card") as network, tempfile.TemporaryDirectory(dir=within) as folder,
          BootedCluster(Path(folder), network, "virt", image, "secret", Wire) as cluster):
        yield cluster


def _settings(key: Key, example: str) -> dict[str, object]:
    """Every setting of the machine that the card's example names."""
    peer = {"public_key": "YNqHbfBQKaGvzefSSbeVs0UZnSDh8eU4gJTJmZzVZ1A=", "endpoint": f"{Wire.host}:51820",
            "allowed_ips": ["10.99.0.1"]}
    settings = {**wired_board(key), "hostname": "witness-c", "gateway": Wire.host, "address6": f"{Wire.guest6}/64",
                "gateway6": Wire.host6, "dns": [Wire.host], "ntp": [Wire.host], "update_hour": 3, "mdns": True,
                "update_ca_file": "/etc/ssl/certs/ca-certificates.crt",
                "factory_reset": "once", "wireguard": {"address": "10.99.0.9/24", "peers": [peer]}}
    return {name: value for name, value in settings.items() if f'"{name}"' in example}


def record(image: Path, within: Path, to: Path) -> None:
    """The card votes, refuses a version if it takes any, and loses its power."""
    to.mkdir(exist_ok=True)
    with _cluster(image, within) as cluster:
        card, key = cluster.witness, Key(cluster.folder, "key")
        settings = _settings(key, extract(image, "pg-witness.example.txt").decode())
        card.configure(appliance=settings, http={"listen": ":::8272"})
        card.start(HURRY)
        card.await_status()
        for node in cluster.nodes:
            node.start()
        cluster.settle()
        if "update_keys" in settings:
            push(cluster, made(to, key, VERSION, program(ENDS)))
            card.await_line(f"Version {VERSION} was refused")
        # That an entry is committed is stored with the next one.
        for name in ("/kept", "/last"):
            cluster.settle()
            cluster.must_write(cluster.a, name)
        cluster.settle()
        card.kill()
        (to / SETTINGS).write_bytes(extract(card.image, SETTINGS))
        (to / DATA).write_bytes(lzma.compress(card.image.read_bytes()[data_offset(card.image):][:DATA_BYTES]))


def opened(recorded: Path, image: Path, within: Path, expected: Facts = frozenset()) -> Facts:
    """What the system of this image, which reaches nobody, knows from the recorded settings and data."""
    settings = (recorded / SETTINGS).read_text()
    with _cluster(image, within) as cluster:
        card = cluster.witness
        insert(card.image, SETTINGS, settings)
        with open(card.image, "r+b") as disk, lzma.open(recorded / DATA) as data:
            disk.seek(data_offset(card.image))
            shutil.copyfileobj(data, disk)
        card.start()
        card.await_line("the witness makes progress")
        awaited = []
        if "wireguard" in json.loads(settings)["appliance"]:
            awaited.append(r"The public key of this board is [\w+/]+=")
        for file in recorded.glob("*-aarch64"):
            push(cluster, file, refused=f"{VERSION} has failed here")
            awaited.append(rf"{VERSION}.*exit status \d+")

        def known() -> Facts:
            state = states.told(card.page("/status.json"))
            said = [re.search(pattern, card.output()) for pattern in awaited]
            return {*state, *(line[0] for line in said)} if state and all(said) else set()

        return await_that(lambda: (facts := known()) >= expected and facts, BOOT_LIMIT_S,
                          lambda: f"{expected - known()}:\n{card.output()}", every_s=1)
