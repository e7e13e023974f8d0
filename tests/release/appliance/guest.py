"""The witness as the card has it: a machine in qemu, without acceleration, from the
image itself. On qemu's own network its address, for all, is that of the host; on a
wire (`Wire`) it has one of its own."""

import functools
import gzip
import json
import os
import shutil
import socket
import struct
import subprocess

import pytest
from framework.raft.harness import Cluster, Witness
from framework.process import Process, await_that

from kit import ova
from kit.loaders import COMMAND_LINE
from release.appliance import recent_qemu

#: The host as the guest sees it, and as everybody here calls all three members.
HOST = "10.0.2.2"
#: The greatest address dials.
PORTS = {"a": 2301, "b": 2302, "second": 2398, "witness": 2399}
PAGE = 8272

#: Emulated, on a machine that may have other work: a Pi has been seen to need four minutes.
BOOT_LIMIT_S = 600

#: QEMU 7.2 computes the instruction VAESDEC wrongly.
X86_CPU = "max,-vaes"


def extract(image, name, at="1M"):
    """One file of the boot partition, or of the one that begins `at` another place."""
    return subprocess.run(["mcopy", "-n", "-i", f"{image}@@{at}", f"::/{name}", "-"],
                          check=True, stdout=subprocess.PIPE).stdout


def command_line(image, *words):
    """The card's own words for the kernel, but for the consoles, which are the board's."""
    given = extract(image, "cmdline.txt").decode().split()
    return " ".join([*words, *(word for word in given if not word.startswith("console="))])


def insert(image, name, content):
    """Replaces one file of the boot partition, as somebody's laptop would."""
    subprocess.run(["mcopy", "-o", "-i", f"{image}@@1M", "-", f"::/{name}"], check=True,
                   input=content.encode())


def copy_onto_card(image, *files):
    """The same with whole files. qemu has no use for the Pi's firmware, whose room they take."""
    subprocess.run(["mdel", "-i", f"{image}@@1M", "::/start.elf", "::/start4.elf"], check=True)
    subprocess.run(["mcopy", "-i", f"{image}@@1M", *files, "::/"], check=True)


def data_offset(image):
    """Where the data partition begins, in bytes: the second of the table."""
    with open(image, "rb") as stream:
        return struct.unpack_from("<I", stream.read(512), 446 + 16 + 8)[0] * 512


def forwarding(host, raft_port, page_port):
    """qemu's own network, with a DHCP server: what is dialled at these ports reaches the guest."""
    return f"user,id=net,hostfwd=tcp:{host}:{raft_port}-:2222,hostfwd=tcp:{HOST}:{page_port}-:{PAGE}"


class Translated:
    """Its address is that of the host."""

    host = HOST
    guest = HOST
    raft_port = PORTS["witness"]
    netdev = forwarding(HOST, PORTS["witness"], PAGE)

    def __init__(self, machine):
        machine.run("ip", "addr", "add", f"{HOST}/32", "dev", "lo")


class Neighbour(Translated):
    """The same for a board beside which there is a `Second`: what a guest dials at the host's
    address reaches the host's loopback."""

    netdev = forwarding("", PORTS["witness"], PAGE)


class Second(Translated):
    """For the second board."""

    raft_port = PORTS["second"]
    netdev = forwarding("", PORTS["second"], PAGE + 1)


class Wire:
    """A cable between the guest and the host, without any server on it. Behind the host
    is another network (`FAR`), to be reached through it alone."""

    host, host6 = "10.78.0.1", "fd78::1"
    guest, guest6 = "10.78.0.9", "fd78::9"
    far, far6 = "10.79.0.1", "fd79::1"
    raft_port = 2222
    device = "wire"
    netdev = f"tap,id=net,ifname={device},script=no,downscript=no"

    def __init__(self, machine):
        machine.run("ip", "tuntap", "add", "dev", self.device, "mode", "tap")
        for address, device in ((f"{self.host}/24", self.device), (f"{self.host6}/64", self.device),
                                (f"{self.far}/32", "lo"), (f"{self.far6}/128", "lo")):
            more = ["nodad"] if ":" in address else []
            machine.run("ip", "addr", "add", address, "dev", device, *more)
        machine.run("ip", "link", "set", self.device, "up")


def smbios(words):
    """More words for the kernel, as the host of a virtual machine gives them: in the firmware's tables."""
    return ["-smbios", f"type=11,value=pg-witness:{words}"] if words else []


def x86(_image, drive, _folder, words, watchdog=("-device", "i6300esb")):
    """UEFI, as much memory as the OVA asks for, and the image as its disk."""
    return ["qemu-system-x86_64", "-M", "q35", "-cpu", X86_CPU, "-m", str(ova.MEMORY),
            "-bios", "/usr/share/ovmf/OVMF.fd",
            "-drive", f"file={drive},format=raw,if=virtio",
            "-device", "virtio-net-pci,netdev=net", *smbios(words), *watchdog, "-serial", "stdio"]


def intel(*given):
    """The same without a card for it: with the watchdog of Intel's chipset, which qemu
    fuses off unless it is told otherwise."""
    return x86(*given, watchdog=("-global", "ICH9-LPC.noreboot=off"))


#: Disks of a PC, as qemu makes them. Those with an IDE disk or an SD card boot from the BIOS.
DISKS = {
    "sata": ["-M", "q35", "-device", "ide-hd,drive=card,bootindex=0"],
    "ide": ["-M", "pc", "-device", "ide-hd,drive=card,bootindex=0"],
    "nvme": ["-M", "q35", "-device", "nvme,drive=card,serial=1,bootindex=0"],
    "sd": ["-M", "pc", "-device", "sdhci-pci", "-device", "sd-card,drive=card"],
    "usb": ["-M", "q35", "-device", "qemu-xhci", "-device", "usb-storage,id=disk,drive=card,bootindex=0"],
    "virtio-scsi": ["-M", "q35", "-device", "virtio-scsi-pci", "-device", "scsi-hd,drive=card,bootindex=0"],
}


def pc(disk, network):
    """A PC with this disk and this network card."""
    def board(image, drive, _folder, words):
        if disk == "sd":
            # QEMU requires a power of two.
            os.truncate(image, 256 << 20)
        uefi = [] if disk in ("ide", "sd") else ["-bios", "/usr/share/ovmf/OVMF.fd"]
        return ["qemu-system-x86_64", *DISKS[disk], *uefi, "-cpu", X86_CPU, "-m", "256",
                "-drive", f"file={drive},format=raw,if=none,id=card",
                "-device", f"{network},netdev=net", *smbios(words), "-device", "i6300esb", "-serial", "stdio"]
    return board


def secure(_image, drive, folder, words):
    """A PC whose firmware knows Microsoft's keys alone and starts nothing else."""
    keys = folder / "keys.fd"
    shutil.copyfile("/usr/share/OVMF/OVMF_VARS_4M.ms.fd", keys)
    return ["qemu-system-x86_64", "-M", "q35,smm=on", "-cpu", X86_CPU, "-m", "256",
            "-global", "driver=cfi.pflash01,property=secure,value=on",
            "-drive", "if=pflash,format=raw,readonly=on,file=/usr/share/OVMF/OVMF_CODE_4M.ms.fd",
            "-drive", f"if=pflash,format=raw,file={keys}",
            "-drive", f"file={drive},format=raw,if=virtio", "-device", "virtio-net-pci,netdev=net",
            *smbios(words), "-device", "i6300esb", "-serial", "stdio"]


def vmware(image, drive, folder, words):
    """Disk and network card as VMware has them. qemu's firmware does not know the disk, so the
    system is started without it."""
    for name in ("vmlinuz", "initramfs"):
        (folder / name).write_bytes(extract(image, f"a/{name}"))
    return ["qemu-system-x86_64", "-M", "q35", "-cpu", X86_CPU, "-m", "128",
            "-kernel", folder / "vmlinuz", "-initrd", folder / "initramfs",
            "-append", f"console=ttyS0 {COMMAND_LINE} {words}",
            "-drive", f"file={drive},format=raw,if=none,id=card", "-device", "pvscsi", "-device", "scsi-hd,drive=card",
            "-device", "vmxnet3,netdev=net", "-device", "i6300esb", "-serial", "stdio"]


def arm64(_image, drive, _folder, words):
    """A virtual machine as clouds have them on ARM."""
    return ["qemu-system-aarch64", "-M", "virt", "-cpu", "cortex-a57", "-m", "384",
            "-bios", "/usr/share/qemu-efi-aarch64/QEMU_EFI.fd",
            "-drive", f"file={drive},format=raw,if=none,id=card", "-device", "nvme,drive=card,serial=1,bootindex=0",
            "-device", "virtio-net-pci,netdev=net", *smbios(words), "-device", "i6300esb", "-serial", "stdio"]


#: Each disk and each network card once.
PCS = {f"{disk}, {network}": ("x86", pc(disk, network)) for disk, network in (
    ("sata", "e1000e"), ("ide", "e1000"), ("nvme", "vmxnet3"), ("usb", "rtl8139"), ("virtio-scsi", "pcnet"),
    ("sd", "virtio-net-pci"))}


def virt(image, drive, folder, words, disk=("-device", "virtio-blk-device,drive=card")):
    """The Raspberry Pi's kernel and initramfs on qemu's own board."""
    for name in ("kernel8.img", "initramfs"):
        (folder / name).write_bytes(extract(image, name))
    (folder / "kernel").write_bytes(gzip.decompress((folder / "kernel8.img").read_bytes()))
    return ["qemu-system-aarch64", "-M", "virt", "-cpu", "cortex-a53", "-m", "256",
            "-kernel", folder / "kernel", "-initrd", folder / "initramfs",
            "-append", command_line(image, "console=ttyAMA0", words),
            "-drive", f"file={drive},format=raw,if=none,id=card",
            *disk,
            "-device", "virtio-net-device,netdev=net",
            "-device", "i6300esb", "-serial", "stdio"]


#: The Raspberry Pi's image on the other kinds of disk that a Pi 4 or 5 starts from.
PIS = {f"pi, {disk}": ("pi", functools.partial(virt, disk=DISKS[disk][2:])) for disk in ("nvme", "usb")}


def raspi3b(image, drive, folder, words, tree="bcm2837-rpi-3-b.dtb", usb=False, threads="single"):
    """A Raspberry Pi 3 with the image as its card, from U-Boot on. Its firmware is not emulated, and
    its watchdog resets qemu as soon as it is armed."""
    # Like a real card it has room for the second system. qemu takes only powers of two.
    os.truncate(image, 256 << 20)
    for name in ("u-boot.bin", tree):
        (folder / name).write_bytes(extract(image, name))
    watchdog = "" if "PG_WITNESS_WATCHDOG" in words else "PG_WITNESS_WATCHDOG=off"
    return ["qemu-system-aarch64", "-M", "raspi3b", "-kernel", folder / "u-boot.bin", "-dtb", folder / tree,
            # Three cores spin until Linux starts them: on threads of their own they would keep the host busy.
            "-accel", f"tcg,thread={threads}",
            "-append", command_line(image, "console=ttyS1,115200", watchdog, words),
            "-drive", f"file={drive},format=raw,id=card,if={'none' if usb else 'sd'}",
            *(["-device", "usb-storage,drive=card"] if usb else []),
            "-device", "usb-net,netdev=net",
            "-serial", "null", "-serial", "stdio"]


def zero2w(*given):
    """The same chip with what a Zero 2 W has around it: its LED is at a pin that qemu knows."""
    return raspi3b(*given, tree="bcm2837-rpi-zero-2-w.dtb")


#: The arguments of `fdtput` that remove from the Pi 4's device tree what QEMU lacks.
PI4_CHANGES = [
    # The card's regulators need the firmware.
    "-d /emmc2bus/mmc@7e340000 vqmmc-supply vmmc-supply",
    # The HDMI block.
    *(f"-ts /soc/{node} status disabled"
      for node in ("clock@7ef00000", "interrupt-controller@7ef00100", "i2c@7ef04500", "i2c@7ef09500")),
    # The kernel locks up when it enables the mini UART's interrupt, so the console moves to the PL011.
    "-r /soc/serial@7e201000/bluetooth", "-ts /soc/serial@7e215040 status disabled", "-ts /chosen stdout-path serial0:115200n8",
    # Instead of Ethernet and PCIe, there is a USB adapter at the controller that a Compute Module 4 uses.
    "-ts /soc/usb@7e980000 dr_mode host", "-ts / compatible raspberrypi,4-compute-module brcm,bcm2711",
]


def raspi4b(image, drive, folder, words, is_adapted=True):
    """A Raspberry Pi 4 with the image as its card, from U-Boot on. Unless it is adapted, it has the image's device tree and
    serial console, and the kernel panics at the missing HDMI block."""
    os.truncate(image, 256 << 20)
    tree = folder / "bcm2711-rpi-4-b.dtb"
    for name in ("u-boot.bin", tree.name):
        (folder / name).write_bytes(extract(image, name))
    for option, *arguments in map(str.split, PI4_CHANGES if is_adapted else PI4_CHANGES[:1]):
        subprocess.run(["fdtput", option, tree, *arguments], check=True)
    line = command_line(image, "console=ttyAMA0,115200") if is_adapted else extract(image, "cmdline.txt").decode().strip()
    return [*recent_qemu.command(), "-M", "raspi4b", "-accel", "tcg,thread=single", "-kernel", folder / "u-boot.bin", "-dtb", tree,
            "-append", f"{line} PG_WITNESS_WATCHDOG=off {words}",
            "-drive", f"file={drive},format=raw,if=none,id=card", "-device", "sd-card,drive=card,bus=/generic-sdhci/sd-bus",
            "-device", "usb-net,netdev=net", *([] if is_adapted else ["-serial", "null"]), "-serial", "stdio"]


BOARDS = {"x86": ("x86", x86), "intel": ("x86", intel), "virt": ("pi", virt), "raspi3b": ("pi", raspi3b),
          "zero2w": ("pi", zero2w), "raspi3b, lts": ("pi-lts", raspi3b),
          "virt, lts": ("pi-lts", virt), "raspi4b": ("pi-lts", raspi4b),
          "raspi4b, panics": ("pi-lts", functools.partial(raspi4b, is_adapted=False)),
          "raspi3b, usb": ("pi", functools.partial(raspi3b, usb=True)),
          # To time its start.
          "raspi3b, parallel cores": ("pi", functools.partial(raspi3b, threads="multi")),
          # Its network card is one that the image does not know by itself.
          "added driver": ("x86+ne2k-pci", pc("sata", "ne2k_pci")),
          "secure": ("x86", secure), "arm64": ("arm64", arm64), "vmware": ("x86", vmware),
          **PCS, **PIS}


def on(*boards, cluster="booted"):
    """The boards that a test's cluster is booted on."""
    return pytest.mark.parametrize(cluster, boards, indirect=True)


class Guest(Witness):
    """The third member, booted. `words` go to the kernel's command line. `drive`: what
    qemu takes in the image's place. `more`: further words for qemu. `link`: its network, where
    that is not the cluster's."""

    drive = None
    more = ()
    link = None

    def install(self, board, image):
        self.board = board
        self.image = self.folder / "card.img"
        shutil.copyfile(image, self.image)

    def configure(self, **more):
        """Writes `pg-witness.json` on the card."""
        cluster = {"name": "main", "self_addr": self.address, "bind_addr": "0.0.0.0:2222",
                   "partner_addrs": self.cluster.partners_of(self)}
        if self.cluster.password:
            cluster["password"] = self.cluster.password
        insert(self.image, "pg-witness.json", json.dumps({"clusters": [cluster], **more}))

    def start(self, words="", once=False):
        _, board = BOARDS[self.board]
        argv = board(self.image, self.drive or self.image, self.folder, words)
        self.process = Process(
            [*argv, "-netdev", (self.link or self.cluster.link).netdev, *self.more, "-display", "none",
             "-monitor", f"unix:{self._monitor},server=on,wait=off", *(["-no-reboot"] if once else [])],
            self.log, self.machine)

    @property
    def _monitor(self):
        return self.folder / "monitor"

    def monitor(self, command):
        """A command for qemu, as one would touch the machine: its cable, its button. Returns
        the answer."""
        with socket.socket(socket.AF_UNIX) as line:
            line.settimeout(30)
            line.connect(str(self._monitor))
            prompts = 0
            said = b""
            line.sendall(command.encode() + b"\n")
            while prompts < 2:
                part = line.recv(4096)
                assert part, f"{command}: {said}"
                said += part
                prompts = said.count(b"(qemu) ")
            return said.decode()

    def await_line(self, text, limit_s=BOOT_LIMIT_S, times=1):
        """Waits for complete lines, because the serial console delivers one character at a time."""
        await_that(lambda: "".join(self.output().rpartition("\n")[:2]).count(text) >= times, limit_s,
                   lambda: f"the console to say {text!r}; it said:\n{self.output()[-3000:]}")

    def await_status(self):
        return await_that(self.status, BOOT_LIMIT_S,
                          lambda: f"the witness to answer; its console said:\n{self.output()[-3000:]}")

    def fetch(self, url, *options):
        """What is there, or None."""
        done = self.machine.run("curl", "-s", "-g", "-m", "10", *options, url,
                                check=False, capture_output=True, text=True)
        return done.stdout if done.returncode == 0 else None

    def page(self, path):
        """What the page's port answers, or None."""
        return self.fetch(f"http://{self.cluster.link.guest}:{PAGE}{path}")

    def watcher(self):
        """What the page tells of the machine, or nothing."""
        status = self.page("/status.json")
        return json.loads(status)["status"]["watcher"] if status else {}

    def notes(self):
        """What the machine has to say."""
        return self.watcher().get("notes")

    def start_cause(self):
        """Why the machine has started."""
        return self.watcher().get("start-cause")

    def events(self):
        """What has happened, as the page tells it."""
        return json.loads(self.page("/events.json") or '{"events": []}')["events"]


class BootedCluster(Cluster):
    """Two real data nodes on a machine of their own, and a booted witness."""

    def __init__(self, folder, network, board, image, password=None, link=Translated):
        super().__init__(folder, password=password)
        self.machine = network.machine("host", 1)
        self.link = link(self.machine)
        for node in self.nodes:
            port = PORTS[node.name]
            node.address, node.bind, node.machine = f"{self.link.host}:{port}", f"0.0.0.0:{port}", self.machine
        self.witness = Guest(self, "witness", f"{self.link.guest}:{self.link.raft_port}", None,
                             self.machine, "rust", self.a.pysyncobj)
        self.witness.install(board, image)
        self.members = [*self.nodes, self.witness]

    def add_board(self):
        """One more witness of the same kind, off so far; before anybody is configured. The cluster
        must have the link `Neighbour`."""
        board = Guest(self, "second", f"{HOST}:{PORTS['second']}", None, self.machine, "rust", self.a.pysyncobj)
        board.link = Second
        board.install(self.witness.board, self.witness.image)
        self.members.append(board)
        return board

    def settle(self, among=None, limit_s=BOOT_LIMIT_S):
        """With patience for an emulated member."""
        return super().settle(among, limit_s)
