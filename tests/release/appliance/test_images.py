"""The images as files: their layout, their size, and that anybody's are the same."""

import hashlib
import json
import lzma
import os
import re
import shutil
import subprocess
from pathlib import Path
from xml.etree import ElementTree

import pytest
from release.appliance.guest import extract
from framework.paths import ROOT
from release.packages.test_release import copy_of_the_source

from kit import imager, ova, sign
from kit.card import CARDS, compress
from kit.common import cache, sha256, versions
from kit.loaders import PI5_TREES, PI_TREES
from kit.pins import Pinned
from kit.system import ARM_DRIVERS, ARM_MODULES, PI5_MODULES, Kernel, kernel_version

MIB = 1 << 20

#: How large each image may be when it is packed, in MB.
PACKED_MB = {"pi": 26, "pi-lts": 26, "x86": 22, "arm64": 26}
#: The allowance for the larger binary of `build.trial`.
TRIAL_MB = 1.5


def partitions(image):
    told = subprocess.run(["/sbin/sfdisk", "--json", image], check=True, capture_output=True).stdout
    table = json.loads(told)["partitiontable"]
    assert table["label"] == "dos"
    return [(part["start"] * 512, part["size"] * 512, part["type"]) for part in table["partitions"]]


def fat_label(image, start):
    """That of an empty FAT32 partition, or None if there is something in it."""
    place = f"{image}@@{start}"
    told = subprocess.run(["mdir", "-i", place, "::/"], check=True, capture_output=True, text=True).stdout
    return re.search(r"Volume in drive : is (\S+)", told)[1] if "No files" in told else None


def packed_mb(image, limit):
    """How large it is when it is packed, to the byte. xz packs it smaller than zstd and takes ten times
    as long, so it is tried only if the other is above the limit."""
    size = len(subprocess.run(["zstd", "-9", "--stdout", image], check=True, stdout=subprocess.PIPE).stdout) / 1e6
    return size if size <= limit else len(lzma.compress(image.read_bytes())) / 1e6


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("name", CARDS)
def test_the_layout_has_room_for_a_second_system(card, published, name):
    made = card(name)
    boot, data, *reserve = partitions(made)
    size = made.stat().st_size
    end = data[0] + data[1]
    assert boot[0] == MIB and data[0] == boot[0] + boot[1]
    if name.startswith("pi"):
        # The image has the beginning of the partition for it.
        assert (end, size) == (105 * MIB, 106 * MIB) and reserve == [(end, *boot[1:])]
        assert fat_label(made, end) == "PGW-RESERVE"
        # It arrives on the data partition, beside a program that was kept.
        assert len(extract(made, "kernel8.img") + extract(made, "initramfs")) < data[1] / 2
    else:
        system = extract(made, "a/vmlinuz") + extract(made, "a/initramfs")
        assert 2 * len(system) < boot[1] - 8 * MIB and (end, reserve) == (size, [])
    limit = PACKED_MB[name] + (0 if published else TRIAL_MB)
    assert packed_mb(made, limit) <= limit
    assert json.loads(extract(made, "pg-witness.json"))["clusters"]
    assert b"HOLDS THE CLUSTER'S PASSWORD" in extract(made, "pg-witness.example.txt")


@pytest.mark.timeout(1800)
def test_the_network_cards_that_are_left_out_can_be_added(card):
    """As the manual says, and there is room for two systems still."""
    made = card("x86+ice mlx4_core mlx4_en mlx5_core")
    system = extract(made, "a/vmlinuz") + extract(made, "a/initramfs")
    assert all(f"lib/modules/{name}.ko.xz\0".encode() in system for name in ("ice", "mlx4_en", "mlx5_core", "mlxfw"))
    assert 2 * len(system) < partitions(made)[0][1] - 8 * MIB


@pytest.mark.timeout(1800)
def test_the_later_chip_of_a_raspberry_pi_5_gets_its_own_device_tree(card, tmp_path):
    """The firmware makes it of the first chip's tree and an overlay. Debian has it as a whole."""
    whole = tmp_path / "bcm2712-d-rpi-5-b.dtb"
    first = tmp_path / "bcm2712-rpi-5-b.dtb"
    overlay = tmp_path / "bcm2712d0.dtbo"
    for file, name in ((whole, whole.name), (first, first.name), (overlay, f"overlays/{overlay.name}")):
        file.write_bytes(extract(card("pi"), name))
    made = tmp_path / "made.dtb"
    subprocess.run(["fdtoverlay", "-i", first, "-o", made, overlay], check=True)

    def lines(tree):
        told = subprocess.run(["dtc", "-q", "-s", "-I", "dtb", "-O", "dts", tree], check=True, capture_output=True)
        # What the pins are called is for people alone.
        return [line for line in told.stdout.decode().splitlines() if "gpio-line-names" not in line]

    assert lines(made) == [re.sub(r'(-d0(\\0|", ")brcm,bcm2712-d0)"', r'\1\2brcm,bcm2712"', line) for line in lines(whole)]
    assert lines(made) != lines(first)


def device_tree(card, name):
    """One of the Raspberry Pi's, as text."""
    return subprocess.run(["dtc", "-q", "-I", "dtb", "-O", "dts"], input=extract(card("pi"), f"{name}.dtb"),
                          check=True, capture_output=True).stdout.decode()


@pytest.mark.timeout(1800)
def test_each_raspberry_pi_gets_the_modules_of_its_chip(card):
    """PID 1 compares whole words, and a new kernel may call a chip by another."""
    for name in PI_TREES + PI5_TREES:
        board = re.search(r'^\tcompatible = "(.*)";', device_tree(card, name), re.M)[1]
        words = re.split(r'\\0|", "', board)
        assert any("sdhci" in modules for word, modules in ARM_MODULES + PI5_MODULES if word in words), (name, words)


@pytest.mark.timeout(1800)
def test_u_boot_knows_each_raspberry_pi_and_finds_its_card_first(card):
    """qemu has the Raspberry Pi 3 alone. The later chip of a Pi 5 has the first one's word by its overlay."""
    known = {word.decode() for word in re.findall(rb"brcm,[\w-]+", extract(card("pi"), "u-boot.bin"))}
    for name in [*PI_TREES, PI5_TREES[0]]:
        tree = device_tree(card, name)
        chip = re.search(r'^\tcompatible = "(.*)";', tree, re.M)[1]
        # By its alias, or else by its place. The controller for WLAN has its chip as a node inside.
        first = re.search(r'mmc0 = ".*/(mmc@\w+)"', tree)
        for alias in re.findall(r'mmc0 = "(.*)"', tree):
            assert all(f"\t{node} {{" in tree for node in alias.split("/")[1:]), (name, alias)
        controllers = dict(re.findall(r"\s(mmc@\w+) {([^{}]*[{}])", tree))
        slot = controllers[first[1]] if first else next(it for it in controllers.values() if "disabled" not in it)
        assert slot.endswith("}"), name
        for words in (chip, slot):
            assert known & set(re.findall(r"brcm,[\w-]+", words.replace(r"\0", " "))), (name, words)


@pytest.mark.timeout(1800)
def test_each_raspberry_pi_gets_the_driver_of_its_usb_ports(card):
    """Those of a Compute Module 4, which qemu does not have, have the controller of a Raspberry Pi 3."""
    found = set()
    for name in PI_TREES + PI5_TREES:
        tree = device_tree(card, name)
        controller = re.search(r'{[^{}]*"brcm,bcm2835-usb"[^{}]*', tree)
        if controller and 'dr_mode = "host"' in controller[0]:
            board = re.search(r"^\tcompatible = .*", tree, re.M)[0]
            modules = " ".join(words for word, words in ARM_MODULES + PI5_MODULES if word in board).split()
            assert {"phy-generic", "dwc2"} <= set(modules), name
            found.add(name)
    assert found >= {"bcm2837-rpi-3-b", "bcm2711-rpi-cm4-io"}


@pytest.mark.timeout(1800)
def test_a_raspberry_pi_can_switch_the_voltage_of_its_card(card):
    """Without the drivers of the regulators, and of the pins that switch them, its kernel never looks
    for the card. qemu's Raspberry Pi 3 does not switch it."""
    trees = "".join(device_tree(card, name) for name in PI_TREES + PI5_TREES)
    regulators = set(re.findall(r'compatible = "(regulator-\w+)"', trees))
    assert regulators >= {"regulator-fixed", "regulator-gpio"}
    kernel = Kernel.of(Pinned.of(versions(), CARDS["pi"].kernel))
    aliases = re.findall(r"^alias of:N\*T\*C(\S+) (\w+)$", (kernel.modules / "modules.alias").read_text(), re.M)
    wanted = {driver for device, driver in aliases if device in regulators | {"raspberrypi,firmware-gpio"}}
    assert wanted <= {name.replace("-", "_") for name in ARM_DRIVERS.split()}


def test_a_key_that_no_board_could_read_is_refused_before_the_build(key, monkeypatch, tmp_path):
    monkeypatch.setenv("PG_WITNESS_UPDATE_KEY", key.public)
    sign.check_update_key()
    for wrong in (key.public[:-1], f"{key.public} ", f"Ed{key.public[2:]}"):
        monkeypatch.setenv("PG_WITNESS_UPDATE_KEY", wrong)
        done = subprocess.run([ROOT / "image/cards", "--to", tmp_path], capture_output=True, text=True, timeout=60)
        assert done.returncode == 1 and "set it to the second line" in done.stderr


def test_a_release_refuses_a_built_in_key(key, monkeypatch, tmp_path):
    def refusal(*options):
        done = subprocess.run([ROOT / "image/cards", "pi", "--release", "--to", tmp_path / "dist", *options],
                              capture_output=True, text=True, timeout=60)
        assert done.returncode == 1 and not list(tmp_path.glob("dist/*"))
        return done.stderr

    (tmp_path / "program").write_text(f"text{key.public}text")
    assert "a release must have no built-in key" in refusal("--program", tmp_path / "program")
    monkeypatch.setenv("PG_WITNESS_UPDATE_KEY", key.public)
    assert "a release must have no built-in key" in refusal()


@pytest.mark.parametrize("release", ["6.12.107+deb13-amd64", "6.12.107-amd64"])
def test_a_system_is_signed_with_the_version_that_boards_read(release):
    """As `a_system_is_newer_by_its_program_or_by_its_kernel` in src/appliance/update/tests.rs has it."""
    assert kernel_version(release) == "6.12.107"


@pytest.mark.parametrize("suffix", ["", ".xz"])
def test_raspberry_pi_imager_takes_the_list_of_images(tmp_path, suffix):
    """As doc/json-schema in its source requires. A wrong sum would stop it at the end of the writing."""
    images = {name: tmp_path / f"pg-witness-{name}.img" for name in imager.DEVICES}
    for number, image in enumerate(images.values()):
        image.write_bytes(bytes([number]) * (MIB + number))
    downloads = {name: compress(image) for name, image in images.items() if suffix}
    told = json.loads(imager.repository(images, "https://example.org/cards/", downloads))
    offered = {tag for device in told["imager"]["devices"] for tag in device["tags"]}
    assert all(device["name"] and device["description"] for device in told["imager"]["devices"])
    for entry, image in zip(told["os_list"], images.values(), strict=True):
        content = image.read_bytes()
        assert entry["name"] and entry["description"] and entry["icon"]
        assert entry["url"] == f"https://example.org/cards/{image.name}{suffix}"
        download = Path(f"{image}{suffix}").read_bytes()
        assert (lzma.decompress(download) if suffix else download) == content
        assert (entry["extract_size"], entry["image_download_size"]) == (len(content), len(download))
        assert entry["image_download_sha256"] == hashlib.sha256(download).hexdigest()
        assert entry["extract_sha256"] == hashlib.sha256(content).hexdigest()
        assert re.fullmatch(r"\d{4}-\d\d-\d\d", entry["release_date"])
        # It has no settings of Imager's, and an image for no device is never shown.
        assert entry["init_format"] == "none"
        assert entry["devices"] and offered.issuperset(entry["devices"])


@pytest.mark.timeout(1800)
def test_the_machine_for_vmware_has_the_image_as_its_disk(card, tmp_path):
    """What it says of the hardware is booted by tests/release/appliance/test_cards.py: pvscsi, vmxnet3."""
    image = tmp_path / "witness.img"
    shutil.copyfile(card("x86"), image)
    packed = []
    for _ in range(2):
        subprocess.run([ROOT / "image/cards", "--ova", image], check=True)
        packed.append(image.with_suffix(".ova").read_bytes())
    assert packed[0] == packed[1]
    subprocess.run(["tar", "-xf", image.with_suffix(".ova"), "-C", tmp_path], check=True)
    subprocess.run(["qemu-img", "compare", tmp_path / "witness.vmdk", image], check=True)
    description = ElementTree.parse(tmp_path / "witness.ovf")
    ovf = "{http://schemas.dmtf.org/ovf/envelope/1}"
    disk = description.find(f"{ovf}References/{ovf}File")
    assert int(disk.get(f"{ovf}size")) == (tmp_path / disk.get(f"{ovf}href")).stat().st_size
    for line in (tmp_path / "witness.mf").read_text().splitlines():
        name, told = re.fullmatch(r"SHA256\((.+)\)= (\w+)", line).groups()
        assert sha256(tmp_path / name) == told


def test_the_disk_for_vmware_does_not_depend_on_its_random_id(tmp_path):
    """One ID in 16 has fewer than eight digits."""
    image, disk = tmp_path / "witness.img", tmp_path / "witness.vmdk"
    image.write_bytes(b"data".ljust(MIB, b"\0"))
    sums = set()
    for _ in range(100):
        ova.write_disk(image, disk)
        sums.add(sha256(disk))
    assert len(sums) == 1


@pytest.mark.timeout(3600)
def test_two_builds_are_the_same(tmp_path):
    """In two folders, with two homes of cargo; tests/release/packages does that with std."""
    made = []
    for place in ("one", "another/place/of/other/length"):
        folder = tmp_path / place
        copy_of_the_source(folder / "source")
        (folder / "cargo").mkdir()
        # Where crates come from is the machine's, not ours.
        ours = Path(os.environ.get("CARGO_HOME") or Path.home() / ".cargo") / "config.toml"
        if ours.exists():
            shutil.copy2(ours, folder / "cargo")
        environment = {**os.environ, "CARGO_HOME": str(folder / "cargo"),
                       "CARGO_TARGET_DIR": str(folder / "target"), "PG_WITNESS_CACHE": str(cache())}
        subprocess.run([folder / "source/image/cards", "--to", folder / "made"], cwd=folder,
                       env=environment, check=True)
        made.append({file.name: file.read_bytes() for file in (folder / "made").iterdir()})
        shutil.rmtree(folder)
    first, second = made
    assert first.keys() == second.keys() == {f"pg-witness-{name}.img" for name in ("pi", "pi-lts", "x86", "arm64")}
    assert [name for name in first if first[name] != second[name]] == []
