"""A system: a kernel of Debian's, and the initial file system with the program as PID 1 and the
drivers. One for ARM runs on a Raspberry Pi and on a machine with UEFI alike."""

import gzip
import lzma
import re
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

from . import authorities, cpio
from .common import Fault, run, version
from .debian import fetched
from .disk import data_partition
from .pins import Pinned

#: Drivers that are loaded where the kernel finds their device. What each needs comes with it.
#: Options follow behind a colon. By default the kernel waits 1 s before it uses a USB
#: disk, but the firmware has just read from this one.
DISKS = "sd_mod nvme mmc_block usb-storage:delay_use=200ms uas"
USB_ETHERNET = "cdc_ether cdc_ncm asix ax88179_178a r8152"
#: A Raspberry Pi 4 or 5 switches the voltage of its card. Without the drivers for that (`fixed`,
#: `gpio-regulator`) its kernel never looks for the card.
ARM_DRIVERS = (
    f"{DISKS} {USB_ETHERNET} fixed gpio-regulator leds-gpio xhci-pci xhci-plat-hcd dwc3 smsc95xx lan78xx "
    "ahci virtio_mmio virtio_pci virtio_blk virtio_scsi virtio_net hv_vmbus hv_storvsc hv_netvsc vmxnet3 "
    "ena gve r8169 e1000e igb igc ixgbe i40e i6300esb:heartbeat=15 sbsa_gwdt usbhid hid-generic")
#: `ice`, `mlx4_core`, `mlx4_en` and `mlx5_core` would add 1.6 MB to the compressed image.
#: `image/cards --drivers` adds them.
X86_DRIVERS = (
    f"{DISKS} {USB_ETHERNET} ahci ata_piix sdhci-pci sdhci-acpi xhci-pci ehci-pci uhci-hcd "
    "virtio_pci virtio_blk virtio_scsi virtio_net hv_vmbus hv_storvsc hv_netvsc vmw_pvscsi vmxnet3 "
    "xen-blkfront xen-netfront mpt3sas megaraid_sas mptspi "
    "r8169 8139cp 8139too pcnet32 e1000 e1000e igb igc ixgbe i40e tg3 bnxt_en alx atl1c atlantic sky2 "
    "dwmac-intel amd-xgbe ena gve "
    # In Intel's chipsets the watchdog is a part of the bridge or of the SMBus, whose drivers make
    # the device; newer boards describe theirs by ACPI. Where the firmware ignores the first expiry
    # of iTCO, the second resets.
    "lpc_ich i2c-i801 iTCO_wdt:heartbeat=10 wdat_wdt:timeout=15 i6300esb:heartbeat=15 "
    "sp5100_tco:heartbeat=15 usbhid hid-generic")

#: Drivers of disks are not compressed one by one: so they are loaded faster, and together they pack
#: smaller. PID 1 removes what the machine does not need (`image/board/src/modules.rs`).
SOLID = set("sd_mod ahci ata_piix nvme mmc_block sdhci-pci sdhci-acpi xhci-pci ehci-pci uhci-hcd "
            "usb-storage uas virtio_blk virtio_scsi vmw_pvscsi mpt3sas megaraid_sas mptspi "
            "hv_storvsc xen-blkfront".split())
#: The same for network cards that must be there at the start. Modules that other drivers need too
#: (`libphy`, `mii`) stay compressed, so PID 1 keeps them.
SOLID_CARDS = set("igb igc i40e ixgbe tg3 bnxt_en amd-xgbe dwmac-intel atlantic alx atl1c sky2 "
                  "8139cp 8139too pcnet32 e1000 e1000e".split())

#: Drivers that the witness does not need: PID 1 loads them 15 s after its start, so that the
#: witness gets the processor first.
LATE = {"lpc_ich", "i2c-i801", "iTCO_wdt", "wdat_wdt", "i6300esb", "sp5100_tco", "sbsa_gwdt", "usbhid", "hid-generic"}

#: Drivers of network chips' transceivers, by the chip's driver. They come first: the kernel looks
#: for them once, when it finds the chip.
TRANSCEIVERS = {"r8169": "realtek", "dwmac-intel": "realtek", "amd-xgbe": "realtek"}

#: Loaded where the configuration has a section `wireguard`.
TUNNEL = ("wireguard", "wireguard")

#: Modules that no device asks for, by a word of the device tree's `compatible`. `*`: every
#: machine; `buttons`: every machine, after the drivers in `LATE`.
ARM_MODULES = [
    ("*", "nls_ascii nls_cp437 vfat ext4 ledtrig-pattern"),
    ("buttons", "evdev gpio_keys"),
    ("brcm,bcm2837", "bcm2835_wdt:heartbeat=15 sdhci-iproc bcm2835 phy-generic dwc2 smsc microchip"),
    ("brcm,bcm2711", "bcm2835_wdt:heartbeat=15 sdhci-iproc bcm-phy-lib broadcom "
                     "mdio-bcm-unimac genet reset-raspberrypi"),
    # Its USB ports have another controller than those of a Raspberry Pi 4.
    ("raspberrypi,4-compute-module", "phy-generic dwc2"),
    # qemu's, for the tests.
    ("linux,dummy-virt", "virtio_mmio i6300esb:heartbeat=15"),
    TUNNEL,
]

#: No long-term kernel has these.
PI5_MODULES = [
    (chip, "bcm2835_wdt:heartbeat=15 irq-bcm2712-mip pinctrl-brcmstb-bcm2712 gpio-brcmstb sdhci-brcmstb "
           "clk-rp1 pinctrl-rp1 rp1_pci bcm-phy-lib broadcom macb") for chip in ("brcm,bcm2712", "brcm,bcm2712-d0")]

#: ext4 of the long-term kernels asks for this by the name of an algorithm, which is no dependency.
CRC32C = ("*", "crc32c_generic")

X86_MODULES = [CRC32C, ("*", "nls_ascii nls_cp437 vfat ext4"), ("buttons", "button evdev"), TUNNEL]


@dataclass(frozen=True)
class Kernel:
    """A kernel of Debian's, unpacked."""

    release: str
    folder: Path

    @classmethod
    def of(cls, pinned: Pinned) -> "Kernel":
        found = cls(pinned.release, fetched(pinned.arch, *pinned.packages))
        if not (found.modules / "modules.dep").exists():
            # kmod looks for lib/modules; Debian's packages have usr/lib/modules.
            run(shutil.which("depmod") or "/sbin/depmod", "-b", found.folder / "usr", found.release)
        return found

    @property
    def modules(self) -> Path:
        return self.folder / "usr/lib/modules" / self.release

    def file(self, name: str) -> Path:
        """Debian's kernels have their image and device trees in different places."""
        return next(file for file in sorted(self.folder.rglob(name)) if file.is_file() and not file.is_symlink())


@dataclass(frozen=True)
class System:
    #: As src/appliance/update/mod.rs reads it: the program's, and its kernel's.
    version: str
    linux: bytes
    initramfs: bytes

    def joined(self) -> bytes:
        """In one piece, as a board takes it."""
        return f"{len(self.linux)}\n".encode() + self.linux + self.initramfs


def program_of(file: Path) -> bytes:
    """Returns the init program of an OS image that was written with `System.joined`."""
    length, _, files = file.read_bytes().partition(b"\n")
    try:
        packed = files[int(length):]
        if packed.startswith(b"\xfd7zXZ"):
            archive = lzma.LZMADecompressor().decompress(packed)
        else:
            archive = run("zstd", "-qd", input=packed, capture_output=True).stdout
        return cpio.read(archive, "init")
    except (ValueError, lzma.LZMAError, Fault) as error:
        raise Fault(f"cannot read the OS image {file}: {error}") from None


def build(pinned: Pinned, program: Path, drivers: str) -> System:
    """With these drivers beside its own."""
    source = Kernel.of(pinned)
    linux = source.file("vmlinuz*").read_bytes()
    if pinned.arch == "amd64":
        root = initramfs(program, source, X86_MODULES, f"{X86_DRIVERS} {drivers}", small)
    else:
        linux = gzip.compress(linux, 9, mtime=0)
        modules = [CRC32C, *ARM_MODULES] if pinned.is_long_term else [*ARM_MODULES, *PI5_MODULES]
        root = initramfs(program, source, modules, f"{ARM_DRIVERS} {drivers}", fast)
    return System(f"{version()}+{kernel_version(source.release)}", linux, root)


def kernel_version(release):
    """`6.12.107` of a kernel that calls itself `6.12.107+deb13-amd64` or `6.12.107-amd64`."""
    found = re.match(r"[0-9]+\.[0-9]+\.[0-9]+", release)
    if not found:
        raise Fault(f"kernel {release}: a board reads no version in it, such as 6.12.107")
    return found[0]


def order(source, boards):
    """The modules' files in the order of loading, as (board, file, options)."""
    needs = {}
    for line in (source.modules / "modules.dep").read_text().splitlines():
        file, _, before = line.partition(":")
        needs[file] = before.split()
    plain = {Path(file).name.split(".")[0].replace("-", "_"): file for file in needs}
    builtin = {Path(line).stem.replace("-", "_")
               for line in (source.modules / "modules.builtin").read_text().split()}
    steps = []
    for board, words in boards:
        for word in words.split():
            name, _, options = word.partition(":")
            name = name.replace("-", "_")
            if name in builtin:
                continue
            if name not in plain:
                raise Fault(f"{source.release} has no module {name}; see image/kit/system.py")
            file = plain[name]
            steps += [(board, before, "") for before in reversed(needs[file])]
            steps.append((board, file, options))
    return list(dict.fromkeys(steps))


def aliases(source, drivers):
    """The kinds of devices of these drivers, as lines `PATTERN DRIVER`."""
    names = {name.replace("-", "_"): name for name in drivers}
    lines = []
    for line in (source.modules / "modules.alias").read_text().splitlines():
        words = line.split()
        if words[0] == "alias" and words[-1] in names:
            lines.append(f"{' '.join(words[1:-1])} {names[words[-1]]}\n")
    return "".join(sorted(lines)).encode()


def initramfs(program, source, boards, drivers, pack):
    """The root file system: the program, the modules it loads, the CA bundle, and the empty data
    partition, from which a damaged one is recreated. `pack`: `fast` or `small`."""
    drivers = {word.partition(":")[0]: word for word in drivers.split()}
    boards = [*boards, *((name, f"{TRANSCEIVERS.get(name, '')} {word}") for name, word in drivers.items())]
    archive, modules, compressed = cpio.Archive(), cpio.Archive(), cpio.Archive()
    for folder in ("dev", "proc", "sys", "run", "boot", "data", "tmp", "lib",
                   "lib/modules", *authorities.FOLDERS):
        archive.folder(folder)
    archive.device("dev/console", 5, 1)
    archive.device("dev/null", 1, 3)
    archive.file("init", program.read_bytes(), 0o755)
    modules.file(authorities.BUNDLE, authorities.bundle())
    modules.file("lib/pgw-data.gz", gzip.compress(data_partition(), 9, mtime=0))
    steps = order(source, boards)
    plain = {file for board, file, _ in steps if board == "*" or board in SOLID}
    plain |= {file for _, file, _ in steps} - {file for board, file, _ in steps if board not in SOLID_CARDS}

    def name(file):
        return Path(file).stem if file in plain else Path(file).name

    lines = [f"{board} {name(file)} {options}".rstrip() for board, file, options in steps]
    modules.file("lib/modules/order", "".join(f"{line}\n" for line in lines).encode())
    modules.file("lib/modules/alias", aliases(source, drivers.keys() - LATE))
    modules.file("lib/modules/alias.late", aliases(source, drivers.keys() & LATE))
    # In this order similar ones are neighbours.
    for file in dict.fromkeys(file for _, file, _ in steps):
        module = (source.modules / file).read_bytes()
        if file in plain:
            modules.file(f"lib/modules/{name(file)}", lzma.decompress(module))
        else:
            compressed.file(f"lib/modules/{name(file)}", module)
    return pack(archive.close(), modules.close(), compressed.close())


def fast(program, modules, compressed):
    """An initramfs that a small processor unpacks in no time."""
    return run("zstd", "-q", "-19", input=program + modules + compressed, stdout=subprocess.PIPE).stdout


def small(program, modules, compressed):
    """An initramfs for a PC, which has the time. The kernel takes several archives, one behind the other."""
    def xz(archive, *filters):
        filters = [*filters, {"id": lzma.FILTER_LZMA2, "preset": 9 | lzma.PRESET_EXTREME, "dict_size": 1 << 24}]
        # The kernel knows no other check.
        return lzma.compress(archive, check=lzma.CHECK_CRC32, filters=filters)

    return xz(program, {"id": lzma.FILTER_X86}) + xz(modules) + compressed
