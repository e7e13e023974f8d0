"""`src/manual/card-publishing.md`, with three boards. With `--published` it takes the real time."""

import contextlib
import re
import shutil
import subprocess
import time

import pytest
from guest import BOARDS, BOOT_LIMIT_S, HOST, BootedCluster
from rig.network import Network
from rig.paths import ROOT
from rig.process import Process
from updates import HURRY, WEB_PORT, writing

from kit import build
from kit.common import target

#: The boards, and the images whose systems they get.
THREE = ("raspi3b, lts", "arm64", "x86")
IMAGES = {"pi-lts": "aarch64", "x86": "x86_64"}


def publish(published, key, folder):
    """The page's commands. A driver more stands for Debian's new kernel. Returns the web server's folder."""
    out, web = folder / "out", folder / "web"
    for image, architecture in IMAGES.items():
        program = [] if published else ["--program", build.trial(target(architecture))]
        subprocess.run([ROOT / "image/cards", image, "--to", out, "--sign", key.secret, "--drivers", "dummy", *program],
                       check=True)
    page = (ROOT / "src/manual/card-publishing.md").read_text()
    copying = re.search(r"^ +for cpu in .*?done$", page, re.M | re.S)[0]
    web.mkdir()
    subprocess.run(["sh", "-e", "-c", copying.replace("/var/www/html/pg-witness", str(web))], cwd=folder, check=True)
    shutil.rmtree(out)
    return web


@pytest.mark.on_demand
@pytest.mark.timeout(5400)
def test_three_boards_take_what_is_published(card, published, key, tmp_path):
    images = [card(BOARDS[board][0]) for board in THREE]
    began = time.monotonic()
    web = publish(published, key, tmp_path)
    print(f"published after {(time.monotonic() - began) / 60:.1f} minutes")
    began = time.monotonic()
    with contextlib.ExitStack() as stack:
        boards = []
        for number, (board, image) in enumerate(zip(THREE, images, strict=True)):
            folder = tmp_path / str(number)
            folder.mkdir()
            network = stack.enter_context(Network(f"p{number}"))
            cluster = stack.enter_context(BootedCluster(folder, network, board, image, "secret"))
            server = Process(["python3", "-m", "http.server", WEB_PORT, "--directory", web], folder / "web.log",
                             cluster.machine)
            stack.callback(server.kill)
            cluster.witness.configure(appliance={"update_keys": [key.public], "ntp": [],
                                                 "update_from": f"http://{HOST}:{WEB_PORT}"})
            for node in cluster.nodes:
                node.start()
            cluster.await_leader(cluster.nodes)
            stack.enter_context(writing(cluster))
            cluster.witness.start("" if published else HURRY)
            boards.append(cluster.witness)
        for board in boards:
            board.await_line(" is kept", limit_s=4 * BOOT_LIMIT_S)
        print(f"kept by all after {(time.monotonic() - began) / 60:.1f} minutes")
    for number in range(len(THREE)):
        downloads = re.findall(r'"GET /pg-witness-\w+ ', (tmp_path / str(number) / "web.log").read_text())
        assert len(downloads) == 1
