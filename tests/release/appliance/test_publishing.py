"""`image/README.md`, with three boards. With `--published` it takes the real time."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import time

import pytest
import yaml
from release.appliance.guest import BOARDS, BOOT_LIMIT_S, HOST, BootedCluster, extract
from framework.network import Network
from framework.paths import ROOT
from framework.process import Process
from release.appliance.test_systems import RESERVE, offer
from release.appliance.updates import HURRY, WEB_PORT, writing

from kit import build
from kit.common import sha256, target, version
from kit.release import FOR_BOARDS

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
    page = (ROOT / "image/README.md").read_text()
    copying = re.search(r"^ +for cpu in .*?done$", page, re.M | re.S)[0]
    web.mkdir()
    subprocess.run(["sh", "-e", "-c", copying.replace("/var/www/html/pg-witness", str(web))], cwd=folder, check=True)
    shutil.rmtree(out)
    return web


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


def release_pi(folder, key, *options):
    """Runs the release workflow's steps for `pi-lts`, with the test program. Returns the release directory."""
    dist = folder / "dist"
    dist.mkdir(parents=True)
    # In place of `image/release`, which compiles four optimized programs.
    (dist / "manifest.json").write_text(json.dumps({"version": version(), "files": []}))
    for board in FOR_BOARDS:
        (dist / f"pg-witness-{version()}-{board}").write_text(board)
    jobs = yaml.safe_load((ROOT / ".github/workflows/release.yml").read_text())["jobs"]
    for job, script, words, variables in (
        ("build", "image/cards", ["pi-lts", "--program", build.trial(target("aarch64")), *options], {}),
        ("sign", "image/publish", [], {"MINISIGN_SECRET_KEY": key.secret.read_text()}),
    ):
        (command,) = [step["run"] for step in jobs[job]["steps"] if step.get("run", "").startswith(script)]
        subprocess.run(["sh", "-c", f'"$0"/{command} "$@"', ROOT, *words], cwd=folder, check=True,
                       env={**os.environ, **variables})
    subprocess.run(["sha256sum", "--check", "--strict", "--quiet", "SHA256SUMS"], cwd=dist, check=True)
    return dist


@pytest.mark.timeout(3600)
def test_a_released_card_installs_a_released_os_image_only_with_the_release_key(key, tmp_path):
    # One driver more distinguishes the next release.
    first, second = release_pi(tmp_path / "first", key), release_pi(tmp_path / "second", key, "--drivers", "dummy")
    image = tmp_path / "pg-witness-pi-lts.img"
    (entry,) = json.loads((first / "imager.json").read_text())["os_list"]
    image.write_bytes(subprocess.check_output(["xzcat", first / entry["url"].rpartition("/")[2]]))
    assert sha256(image) == entry["extract_sha256"]
    (update,) = second.glob("pg-witness-system-*-aarch64")

    with Network("release") as network, BootedCluster(tmp_path, network, "raspi3b, lts", image, "secret") as cluster:
        witness = cluster.witness
        witness.configure()
        offer(cluster, update)
        witness.start(HURRY)
        witness.await_line("A new version was refused: no key is known")
        witness.kill()

        witness.install(witness.board, image)
        witness.configure(appliance={"update_keys": [(first / "minisign.pub").read_text().splitlines()[1]]})
        offer(cluster, update)
        for node in cluster.nodes:
            node.start()
        cluster.await_leader(cluster.nodes)
        with writing(cluster):
            witness.start(HURRY)
            witness.await_line(" is kept", limit_s=3 * BOOT_LIMIT_S)
    assert extract(witness.image, "initramfs", at=RESERVE) == extract(second / image.name, "initramfs")
