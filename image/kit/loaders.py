"""What starts a system: the firmware of a Raspberry Pi and U-Boot, or GRUB. Their scripts are in
`image/card`."""

import shutil
import struct
import subprocess
import tempfile
import zlib
from pathlib import Path

from .common import IMAGE, run
from .debian import fetched
from .disk import EPOCH, TABLE_AT, environment
from .pins import Pinned
from .system import Kernel, System

#: After a crash of the kernel the machine restarts. `image/board/src/oops.rs` decides from when on an
#: error in it (`oops`) is one.
#: With huge pages the kernel would keep a twentieth of the memory free for them. The tests
#: of its own ciphers would take a quarter of the time until PID 1 starts on a PC. `jent_mod_init` would
#: take another tenth: it tests a source of randomness that nobody uses here.
COMMAND_LINE = ("panic=10 loglevel=4 transparent_hugepage=never cryptomgr.notests "
                "initcall_blacklist=jent_mod_init rdinit=/init")

#: The screen, the serial line of a Pi 5, and that of the others, which qemu has too. `earlycon` uses the line
#: that the device tree names, so that a panic is visible before the kernel has started the serial driver.
PI_CONSOLES = "earlycon console=tty0 console=ttyAMA10,115200 console=ttyS1,115200"

PI_TREES = """bcm2837-rpi-3-b bcm2837-rpi-3-b-plus bcm2837-rpi-3-a-plus bcm2837-rpi-cm3-io3
    bcm2837-rpi-zero-2-w bcm2711-rpi-4-b bcm2711-rpi-400 bcm2711-rpi-cm4-io""".split()
PI5_TREES = ["bcm2712-rpi-5-b", "bcm2712-d-rpi-5-b"]

PI_FIRMWARE = ["bootcode.bin", "start.elf", "fixup.dat", "start4.elf", "fixup4.dat"]

#: U-Boot reads this from a card, in the place of its own settings: it waits for no key, which noise on
#: the serial line would press, and leaves USB and the network to Linux. From USB it starts with its own.
UBOOT_SETTINGS = ("bootdelay=-2", "devtype=mmc", "devnum=0",
                  "bootcmd=load mmc 0:1 0x02400000 boot.scr && source 0x02400000; sleep 10; reset",
                  "fdt_high=ffffffffffffffff", "initrd_high=ffffffffffffffff",
                  "stdin=serial", "stdout=serial,vidconsole", "stderr=serial,vidconsole")

#: How UEFI calls each processor, and its serial line.
UEFI = {"amd64": ("x64", "ttyS0"), "arm64": ("aa64", "ttyAMA0")}

#: Files by their names.
Files = dict[str, bytes]


def pi_files(pinned: Pinned, system: System) -> Files:
    """What the boot partition of a Raspberry Pi holds."""
    source = Kernel.of(pinned)
    firmware = fetched("arm64", "raspi-firmware") / "usr/lib/raspi-firmware"
    trees = PI_TREES if pinned.is_long_term else PI_TREES + PI5_TREES
    overlay = run("dtc", "-q", "-I", "dts", "-O", "dtb", IMAGE / "card/bcm2712d0.dts", stdout=subprocess.PIPE)
    return {
        **{name: (firmware / name).read_bytes() for name in PI_FIRMWARE},
        **{f"{tree}.dtb": device_tree(source, tree) for tree in trees},
        "overlays/bcm2712d0.dtbo": overlay.stdout,
        "config.txt": (IMAGE / "card/config.txt").read_bytes(),
        "cmdline.txt": f"{PI_CONSOLES} {COMMAND_LINE}\n".encode(),
        "u-boot.bin": (fetched("arm64", "u-boot-rpi") / "usr/lib/u-boot/rpi_arm64/u-boot.bin").read_bytes(),
        "uboot.env": uboot_settings(),
        "boot.scr": uboot_script((IMAGE / "card/boot.cmd").read_bytes()),
        "kernel8.img": system.linux,
        "initramfs": system.initramfs,
    }


def device_tree(source: Kernel, name: str) -> bytes:
    """Debian's. U-Boot looks for its settings at the first controller, which on a Pi 4 would be that for WLAN."""
    with tempfile.TemporaryDirectory() as folder:
        tree = Path(shutil.copy(source.file(f"{name}.dtb"), folder))
        if name.startswith("bcm2711"):
            # Kernels differ in the name of its bus.
            bus = run("fdtget", tree, "/aliases", "emmc2bus", stdout=subprocess.PIPE).stdout.decode().strip()
            run("fdtput", "-t", "s", tree, "/aliases", "mmc0", f"{bus}/mmc@7e340000")
        return tree.read_bytes()


def uboot_settings() -> bytes:
    """As `mkenvimage -s 0x4000` writes them."""
    settings = "\0".join(UBOOT_SETTINGS).encode().ljust(0x4000 - 4, b"\0")
    return struct.pack("<I", zlib.crc32(settings)) + settings


def uboot_script(text: bytes) -> bytes:
    """As `mkimage -A arm64 -T script -C none` writes it."""
    body = struct.pack(">II", len(text), 0) + text

    def header(checksum: int) -> bytes:
        return struct.pack(">7I4B32x", 0x27051956, checksum, int(EPOCH), len(body), 0, 0, zlib.crc32(body), 5, 22, 6, 0)

    return header(zlib.crc32(header(0))) + body


def uefi_files(pinned: Pinned, system: System) -> Files:
    """What the boot partition of a machine with UEFI holds. All that Secure Boot asks a
    signature of has Debian's."""
    name, serial = UEFI[pinned.arch]
    signed = fetched(pinned.arch, "shim-signed", f"grub-efi-{pinned.arch}-signed") / "usr/lib"
    # Debian's GRUB for CDs is the smaller one: it has neither RAID nor encryption.
    (grub,) = signed.glob(f"grub/*-efi-signed/gcd{name}.efi.signed")
    script = (IMAGE / "card/grub.cfg").read_text()
    return {
        f"EFI/BOOT/BOOT{name.upper()}.EFI": (signed / f"shim/shim{name}.efi.signed").read_bytes(),
        f"EFI/BOOT/grub{name}.efi": grub.read_bytes(),
        "boot/grub/grub.cfg": script.replace("@COMMAND_LINE@", f"console=tty0 console={serial} {COMMAND_LINE}").encode(),
        "boot/grub/grubenv": b"# GRUB Environment Block\nsystem=a\n".ljust(1024, b"#"),
        "a/vmlinuz": system.linux,
        "a/initramfs": system.initramfs,
    }


def uboot_block() -> bytes:
    """What is in front of the first partition of a Raspberry Pi's card (`image/card/boot.cmd`)."""
    return bytes(0x400 * 512) + b"system=a\n"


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
