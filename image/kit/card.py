"""The disk images in which the program is PID 1: one SD card for Raspberry Pi 3, 4,
5 and Zero 2 W, one disk for PCs, and one for arm64 with UEFI. Made in plain files,
without root, loop devices or mounts; the same source gives the same bytes.

The layout, on both (MBR):

    Pi          others
    1 MiB       1 MiB       boot     FAT32 "PGWITNESS"    systems, pg-witness.json
    41 MiB      65 MiB      data     ext4 "pgw-data"      the state
    64 MiB                  reserve  FAT32 "PGW-RESERVE"  empty: 40 MiB for a second system
    65 MiB      129 MiB     the end of the image

What a PC without UEFI starts is in front of the first partition. Where GRUB starts the
board, the boot partition has room for two systems (`image/board/src/system.rs`). On a Pi
the second one has a partition of its own. It is there before anything installs one,
because nobody wants to change the table of a card that is in use. The image has only its
beginning, with the empty file system. What is behind the reserve stays unused. The data
partition never grows; the state of a cluster takes two megabytes."""

import fcntl
import functools
import gzip
import lzma
import os
import re
import shutil
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path

from . import cpio
from .common import IMAGE, Fault, cache, run, version, versions
from .debian import pinned, unpack


@dataclass(frozen=True)
class Layout:
    """Sizes of the partitions; image/board/src/mounts.rs knows those of the data."""

    #: The boot partition's type.
    kind: str
    boot_mib: int
    data_mib: int


PI = Layout("c", 40, 23)
UEFI = Layout("ef", 64, 64)

#: The Pi's partition for a second system: its label, and how much of it an empty file system takes.
RESERVE = "PGW-RESERVE"
RESERVE_MIB = 1

#: Where the disk's number and the partition table begin, in the first sector.
TABLE_AT = 440

#: The owner of the data partition's root; image/board/src/mounts.rs has the same.
WITNESS = 1000

#: 2026-01-01, for every time stamp inside.
EPOCH = "1767225600"

ENVIRONMENT = {"SOURCE_DATE_EPOCH": EPOCH, "E2FSPROGS_FAKE_TIME": EPOCH, "TZ": "UTC",
               "MTOOLS_SKIP_CHECK": "1", "LC_ALL": "C"}

TOOLS = {"sfdisk": "fdisk", "mkfs.vfat": "dosfstools", "mcopy": "mtools",
         "mke2fs": "e2fsprogs", "depmod": "kmod", "dpkg-deb": "dpkg", "zstd": "zstd", "grub-mkimage": "grub-common",
         "dtc": "device-tree-compiler"}

#: Drivers that are loaded where the kernel finds their device. What each needs comes with it.
#: Options follow behind a colon. By default the kernel waits 1 s before it uses a USB
#: disk, but the firmware has just read from this one.
DISKS = "sd_mod nvme mmc_block usb-storage:delay_use=200ms uas"
USB_ETHERNET = "cdc_ether cdc_ncm asix ax88179_178a r8152"
#: A Raspberry Pi 4 or 5 switches the voltage of its card. Without the drivers for that (`fixed`,
#: `gpio-regulator`) its kernel never looks for the card.
PI_DRIVERS = (f"{DISKS} {USB_ETHERNET} fixed gpio-regulator leds-gpio xhci-pci xhci-plat-hcd dwc3 smsc95xx lan78xx "
              "virtio_blk virtio_net")
#: `ice` and `mlx5_core` would make the packed image 1.3 MB larger than it may be: `--drivers` of
#: `image/cards` adds them.
X86_DRIVERS = (
    f"{DISKS} {USB_ETHERNET} ahci ata_piix sdhci-pci sdhci-acpi xhci-pci ehci-pci uhci-hcd "
    "virtio_pci virtio_blk virtio_scsi virtio_net hv_vmbus hv_storvsc hv_netvsc vmw_pvscsi vmxnet3 "
    "xen-blkfront xen-netfront mpt3sas megaraid_sas mptspi "
    "r8169 8139cp 8139too pcnet32 e1000 e1000e igb igc ixgbe i40e tg3 bnxt_en alx atl1c atlantic sky2 "
    "dwmac-intel amd-xgbe ena gve mlx4_en "
    # In Intel's chipsets the watchdog is a part of the bridge or of the SMBus, whose drivers make
    # the device; newer boards describe theirs by ACPI. Where the firmware ignores the first expiry
    # of iTCO, the second resets.
    "lpc_ich i2c-i801 iTCO_wdt:heartbeat=10 wdat_wdt:timeout=15 i6300esb:heartbeat=15 "
    "sp5100_tco:heartbeat=15 usbhid hid-generic")

ARM64_DRIVERS = (
    f"{DISKS} {USB_ETHERNET} ahci xhci-pci xhci-plat-hcd virtio_mmio virtio_pci virtio_blk virtio_scsi "
    "virtio_net hv_vmbus hv_storvsc hv_netvsc vmxnet3 ena gve r8169 e1000e igb igc ixgbe i40e "
    "i6300esb:heartbeat=15 sbsa_gwdt usbhid hid-generic")

#: Drivers of disks, and of network cards that nobody plugs into a running machine. They are not
#: compressed one by one: so they are loaded faster, and together they pack smaller. PID 1 removes
#: what the machine does not need (`image/board/src/modules.rs`).
SOLID = set("sd_mod ahci ata_piix nvme mmc_block sdhci-pci sdhci-acpi xhci-pci ehci-pci uhci-hcd "
            "usb-storage uas virtio_blk virtio_scsi vmw_pvscsi mpt3sas megaraid_sas mptspi "
            "igb igc i40e".split())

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
PI_MODULES = [
    ("*", "nls_ascii nls_cp437 vfat ext4 ledtrig-pattern"),
    ("buttons", "evdev gpio_keys"),
    ("brcm,bcm2837", "bcm2835_wdt:heartbeat=15 sdhci-iproc bcm2835 phy-generic dwc2 smsc microchip"),
    ("brcm,bcm2711", "bcm2835_wdt:heartbeat=15 sdhci-iproc bcm-phy-lib broadcom "
                     "mdio-bcm-unimac genet reset-raspberrypi"),
    # Its USB ports have another controller than those of a Raspberry Pi 4.
    ("raspberrypi,4-compute-module", "phy-generic dwc2"),
    *((chip, "bcm2835_wdt:heartbeat=15 irq-bcm2712-mip pinctrl-brcmstb-bcm2712 gpio-brcmstb sdhci-brcmstb "
             "clk-rp1 pinctrl-rp1 rp1_pci bcm-phy-lib broadcom macb") for chip in ("brcm,bcm2712", "brcm,bcm2712-d0")),
    # qemu's, for the tests.
    ("linux,dummy-virt", "virtio_mmio i6300esb:heartbeat=15"),
    TUNNEL,
]

#: ext4 of x86's kernel asks for crc32c by the name of an algorithm, which is no dependency.
X86_MODULES = [("*", "nls_ascii nls_cp437 vfat crc32c_generic ext4"), ("buttons", "button evdev"), TUNNEL]
UEFI_MODULES = [("*", "nls_ascii nls_cp437 vfat ext4"), ("buttons", "evdev gpio_keys"), TUNNEL]

PI_TREES = """bcm2837-rpi-3-b bcm2837-rpi-3-b-plus bcm2837-rpi-3-a-plus bcm2837-rpi-cm3-io3
    bcm2837-rpi-zero-2-w bcm2711-rpi-4-b bcm2711-rpi-400 bcm2711-rpi-cm4-io
    bcm2712-rpi-5-b bcm2712-d-rpi-5-b""".split()

PI_FIRMWARE = ["bootcode.bin", "start.elf", "fixup.dat", "start4.elf", "fixup4.dat"]

PI_CONFIG = """\
arm_64bit=1
kernel=kernel8.img
initramfs initramfs followkernel
upstream_kernel=1
os_check=0
enable_uart=1
disable_splash=1
boot_delay=0
"""

#: How the firmware would try the system in the third partition, once it is told to. The file is on
#: the card, but not as `autoboot.txt`: a Raspberry Pi 4 with a boot loader from before December 2022
#: does not know `[tryboot]`, and may apply what follows it to every start. Nothing is there to start.
PI_AUTOBOOT = """\
[all]
tryboot_a_b=1
boot_partition=1
[tryboot]
boot_partition=3
"""

#: The screen, the serial line of a Pi 5, and that of the others, which qemu has too.
PI_CONSOLES = "console=tty0 console=ttyAMA10,115200 console=ttyS1,115200"

#: After a crash of the kernel the machine restarts. `image/board/src/oops.rs` decides from when on an
#: error in it (`oops`) is one.
#: With huge pages the kernel would keep a twentieth of the memory free for them. The tests
#: of its own ciphers would take a quarter of the time until PID 1 starts on a PC. `jent_mod_init` would
#: take another tenth: it tests a source of randomness that nobody uses here.
COMMAND_LINE = ("panic=10 loglevel=4 transparent_hugepage=never cryptomgr.notests "
                "initcall_blacklist=jent_mod_init rdinit=/init")

#: Does not return if the system starts. Without its initial file system the kernel would crash. That is
#: looked for first: without UEFI, GRUB starts no other kernel once it has loaded one.
GRUB_START = f"""\
if [ -s /$system/initramfs ]; then
    linux /$system/vmlinuz {{consoles}} {COMMAND_LINE} PG_WITNESS_SYSTEM=$system $trial $words
    if initrd /$system/initramfs; then boot; fi
fi
"""

#: Another system is tried once: that is forgotten before it starts. A host may give its virtual
#: machine more words for the kernel, in a string of SMBIOS. If GRUB cannot read one system it starts
#: the other. If there is none it restarts the machine, because nobody is there to press a key.
GRUB = f"""\
set system=a
load_env
if [ -n "$try" ]; then
    set next="$try"
    set try=
    if save_env try; then
        set system="$next"
        set trial="PG_WITNESS_TRIAL=1"
    fi
fi
smbios --type 11 --get-string 4 --set given
regexp --set=1:words "^pg-witness:(.*)" "$given"
{GRUB_START}if [ "$system" = a ]; then set system=b; else set system=a; fi
set trial=
{GRUB_START}sleep 10
reboot
"""


@dataclass(frozen=True)
class Kernel:
    """A kernel of Debian's, unpacked."""

    release: str
    folder: Path

    @property
    def modules(self):
        return self.folder / "usr/lib/modules" / self.release


def check_tools():
    missing = [package for tool, package in TOOLS.items()
               if not shutil.which(tool, path=os.environ["PATH"] + ":/usr/sbin:/sbin")]
    if missing:
        raise Fault(f"install these packages: {' '.join(missing)}")


def fetched(arch, *packages):
    """Pinned packages, unpacked into one folder that is kept."""
    debs = [pinned(package, arch) for package in packages]
    folder = cache() / "unpacked" / debs[0].stem
    if not folder.exists():
        stage = folder.with_name(f"{folder.name}.{os.getpid()}")
        stage.mkdir(parents=True)
        for deb in debs:
            unpack(deb, stage)
        stage.rename(folder)
    return folder


def kernel(release, arch, *packages):
    found = Kernel(release, fetched(arch, *packages))
    if not (found.modules / "modules.dep").exists():
        tool = shutil.which("depmod") or "/sbin/depmod"
        # kmod looks for lib/modules; Debian's packages have usr/lib/modules.
        run(tool, "-b", found.folder / "usr", release)
    return found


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
                raise Fault(f"{source.release} has no module {name}; see image/kit/card.py")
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


def initramfs(program, source, boards, drivers, data_mib, pack):
    """The root file system: the program, the modules it loads, and the empty data
    partition, from which a damaged one is recreated. `pack`: `fast` or `small`."""
    drivers = {word.partition(":")[0]: word for word in drivers.split()}
    boards = [*boards, *((name, f"{TRANSCEIVERS.get(name, '')} {word}") for name, word in drivers.items())]
    archive, modules, compressed = cpio.Archive(), cpio.Archive(), cpio.Archive()
    for folder in ("dev", "proc", "sys", "run", "boot", "data", "etc", "tmp", "lib",
                   "lib/modules"):
        archive.folder(folder)
    archive.device("dev/console", 5, 1)
    archive.device("dev/null", 1, 3)
    archive.file("init", program.read_bytes(), 0o755)
    modules.file("lib/pgw-data.gz", gzip.compress(data_partition(data_mib), 9, mtime=0))
    steps = order(source, boards)
    plain = {file for board, file, _ in steps if board == "*" or board in SOLID}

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


def environment():
    """For the tools of file systems: what they make depends on nothing here."""
    path = os.environ["PATH"] + ":/usr/sbin:/sbin"
    return {**os.environ, **ENVIRONMENT, "PATH": path}


@functools.cache
def data_partition(mib):
    """The bytes of the data partition, empty."""
    number = "50475749-0000-4000-8000-00000000000"
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "data")
        run("mke2fs", "-q", "-F", "-t", "ext4", "-L", "pgw-data", "-U", f"{number}1", "-m", "0",
            "-E", f"hash_seed={number}2,root_owner={WITNESS}:{WITNESS},lazy_itable_init=0,"
                  f"lazy_journal_init=0",
            "-J", "size=4", file, f"{mib}M", env=environment(), stdout=subprocess.DEVNULL)
        return file.read_bytes().ljust(mib << 20, b"\0")


def pi_files(program, drivers):
    """What the boot partition of a Raspberry Pi holds."""
    source = pi_kernel()
    firmware = fetched("arm64", "raspi-firmware") / "usr/lib/raspi-firmware"
    files = {name: (firmware / name).read_bytes() for name in PI_FIRMWARE}
    for tree in PI_TREES:
        files[f"{tree}.dtb"] = (source.modules / "dtb/broadcom" / f"{tree}.dtb").read_bytes()
    overlay = run("dtc", "-q", "-I", "dts", "-O", "dtb", IMAGE / "card/bcm2712d0.dts", stdout=subprocess.PIPE)
    files["overlays/bcm2712d0.dtbo"] = overlay.stdout
    files["kernel8.img"] = gzip.compress((source.modules / "vmlinuz").read_bytes(), 9, mtime=0)
    files["initramfs"] = initramfs(program, source, PI_MODULES, f"{PI_DRIVERS} {drivers}", PI.data_mib, fast)
    files["config.txt"] = PI_CONFIG.encode()
    files["autoboot.off"] = PI_AUTOBOOT.encode()
    files["cmdline.txt"] = f"{PI_CONSOLES} {COMMAND_LINE}\n".encode()
    return files


def pi_kernel():
    """Debian's kernel for arm64, with its device trees."""
    release = versions()["kernel"]["arm64"]
    return kernel(release, "arm64", f"linux-binary-{release}", f"linux-modules-{release}", f"linux-base-{release}")


def x86_files(program, drivers):
    release = versions()["kernel"]["amd64"]
    source = kernel(release, "amd64", f"linux-image-{release}")
    return uefi_files("amd64", "x64", (source.folder / f"boot/vmlinuz-{release}").read_bytes(),
                      "console=tty0 console=ttyS0",
                      initramfs(program, source, X86_MODULES, f"{X86_DRIVERS} {drivers}", UEFI.data_mib, small))


def arm64_files(program, drivers):
    source = pi_kernel()
    return uefi_files("arm64", "aa64", gzip.compress((source.modules / "vmlinuz").read_bytes(), 9, mtime=0),
                      "console=tty0 console=ttyAMA0",
                      initramfs(program, source, UEFI_MODULES, f"{ARM64_DRIVERS} {drivers}", UEFI.data_mib, fast))


def uefi_files(arch, name, linux, consoles, initramfs):
    """What the boot partition of a machine with UEFI holds. All that Secure Boot asks a
    signature of has Debian's. `name`: how UEFI calls the processor."""
    signed = fetched(arch, "shim-signed", f"grub-efi-{arch}-signed") / "usr/lib"
    # Debian's GRUB for CDs is the smaller one: it has neither RAID nor encryption.
    (grub,) = signed.glob(f"grub/*-efi-signed/gcd{name}.efi.signed")
    return {
        f"EFI/BOOT/BOOT{name.upper()}.EFI": (signed / f"shim/shim{name}.efi.signed").read_bytes(),
        f"EFI/BOOT/grub{name}.efi": grub.read_bytes(),
        "boot/grub/grub.cfg": GRUB.format(consoles=consoles).encode(),
        "boot/grub/grubenv": b"# GRUB Environment Block\nsystem=a\n".ljust(1024, b"#"),
        "a/vmlinuz": linux,
        "a/initramfs": initramfs,
    }


def bios_loader():
    """What a PC without UEFI starts: the first bytes of the disk, up to the first partition.
    Its GRUB reads the same configuration as UEFI's. The partition table is left empty."""
    parts = fetched("amd64", "grub-pc-bin") / "usr/lib/grub/i386-pc"
    first = bytearray((parts / "boot.img").read_bytes()[:TABLE_AT])
    # As `grub-bios-setup` does for a hard disk: some firmware calls it a floppy disk.
    first[0x66:0x68] = b"\x90\x90"
    with tempfile.TemporaryDirectory() as folder:
        core = Path(folder, "core")
        run("grub-mkimage", "-O", "i386-pc", "-d", parts, "-o", core, "-p", "(,msdos1)/boot/grub",
            "biosdisk", "part_msdos", "fat", "normal", "linux", "boot", "loadenv", "test", "smbios", "regexp",
            "sleep", "reboot", env=environment())
        return bytes(first).ljust(512, b"\0") + core.read_bytes()


def system_version(name):
    """Of the system in an image, as src/update.rs reads it: the program's, and its kernel's."""
    release = versions()["kernel"]["amd64" if name == "x86" else "arm64"]
    return f"{version()}+{kernel_version(release)}"


def kernel_version(release):
    """`6.12.107` of a kernel that calls itself `6.12.107+deb13-amd64` or `6.12.107-amd64`."""
    found = re.match(r"[0-9]+\.[0-9]+\.[0-9]+", release)
    if not found:
        raise Fault(f"kernel {release}: a board reads no version in it, such as 6.12.107")
    return found[0]


def system(files):
    """Kernel and initial file system in one piece, as a board takes a new system."""
    linux = files["a/vmlinuz"]
    return f"{len(linux)}\n".encode() + linux + files["a/initramfs"]


def format_fat(image, at_mib, size_mib, label):
    """Makes an empty FAT32 in a disk image."""
    # One sector a cluster, or forty megabytes were too few for FAT32.
    run("mkfs.vfat", "-F", "32", "-s", "1", "-n", label, "--invariant", f"--offset={at_mib * 2048}",
        image, size_mib * 1024, env=environment(), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def image(out, files, layout, loader=b""):
    """Writes a disk image. `loader`: what comes before the first partition."""
    mib = 1 << 20
    assert len(loader) <= mib, f"the boot loader takes {len(loader)} bytes"
    out.unlink(missing_ok=True)
    second = 1 + layout.boot_mib
    end = second + layout.data_mib
    with open(out, "wb") as stream:
        stream.truncate((end + layout.boot_mib) * mib)
    table = ("label: dos\nlabel-id: 0x50475749\nunit: sectors\n"
             f"start=2048, size={layout.boot_mib * 2048}, type={layout.kind}, bootable\n"
             f"start={second * 2048}, size={layout.data_mib * 2048}, type=83\n")
    if layout is PI:
        table += f"start={end * 2048}, size={layout.boot_mib * 2048}, type={layout.kind}\n"
    quiet = {"env": environment(), "stdout": subprocess.DEVNULL}
    run("sfdisk", "-q", out, input=table, text=True, **quiet)
    if layout is PI:
        format_fat(out, end, layout.boot_mib, RESERVE)
        end += RESERVE_MIB
    os.truncate(out, end * mib)
    format_fat(out, 1, layout.boot_mib, "PGWITNESS")
    with tempfile.TemporaryDirectory() as folder:
        for name, data in sorted(files.items()):
            file = Path(folder, name)
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(data)
        for path in sorted(Path(folder).rglob("*")):
            name = path.relative_to(folder)
            os.utime(path, (int(EPOCH), int(EPOCH)))
            if path.is_dir():
                run("mmd", "-i", f"{out}@@1M", f"::/{name}", **quiet)
            else:
                run("mcopy", "-m", "-i", f"{out}@@1M", path, f"::/{name}", **quiet)
    with open(out, "r+b") as stream:
        stream.write(loader[:TABLE_AT])
        stream.seek(512)
        stream.write(loader[512:])
        stream.seek(second * mib)
        stream.write(data_partition(layout.data_mib))


def build(name, program, out, drivers=""):
    """One image: `pi`, `x86` or `arm64`, with these drivers beside its own. Returns what its boot
    partition holds."""
    check_tools()
    files, layout = {"pi": (pi_files, PI), "x86": (x86_files, UEFI), "arm64": (arm64_files, UEFI)}[name]
    # What is fetched and unpacked there is everybody's.
    with open(cache() / "cards.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        content = files(program, drivers)
        loader = bios_loader() if name == "x86" else b""
    for file in ("pg-witness.json", "pg-witness.example.txt"):
        content[file] = (IMAGE / "card" / file).read_bytes()
    image(out, content, layout, loader)
    return content
