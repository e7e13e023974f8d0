"""The C compiler for ring, the cryptography of TLS. One clang compiles for all targets.

The pinned one is Debian 12's, which also runs on Debian 13. It is unpacked into the cache, so it needs
no root, and the compilers of this machine do not affect the program's bytes."""

import os
import platform
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterable
from pathlib import Path

from .common import TARGETS, Fault, Target
from .debian import fetched, locked

PACKAGES = ("clang-19", "libclang-cpp19", "libllvm19", "libclang-common-19-dev", "libz3-4")

#: Libraries that the pinned clang takes from this machine.
HOST_PACKAGES = "libedit2 libxml2"

#: ring needs no header of a C library, so this machine's are kept out. `-ffreestanding` stops clang's own
#: headers from including them, and `-fbuiltin` restores the optimizations that it disables. `-g0` keeps the
#: path of cargo's cache out of the debug symbols.
FLAGS = "-nostdlibinc -ffreestanding -fbuiltin -g0 -DRING_CORE_NOSTDLIBINC=1"

#: Variables that the `cc` crate would prefer to ours, or add to them.
OVERRIDING = re.compile(r"(TARGET_)?CFLAGS|(CC|AR|CFLAGS)_.*")


def environment(base: dict[str, str], targets: Iterable[Target], pinned: bool) -> dict[str, str]:
    """Returns `base` with the variables that name the compiler to the `cc` crate.

    Unless `pinned`, a `clang` on the PATH is preferred. Raises Fault if there is no compiler."""
    if not shutil.which("ar", path=base.get("PATH")):
        raise Fault("ar is not installed, and TLS needs it for the C code of ring: install binutils")
    compiler = (not pinned and shutil.which("clang", path=base.get("PATH"))) or str(ensure())
    variables = {name: value for name, value in base.items() if not OVERRIDING.fullmatch(name)}
    for target in targets:
        triple = target.triple.replace("-", "_")
        variables |= {f"CC_{triple}": compiler, f"AR_{triple}": "ar", f"CFLAGS_{triple}": FLAGS}
    return variables


def ensure() -> Path:
    """Returns a script that runs the pinned clang, which is fetched if necessary."""
    try:
        script = _script(fetched(_host(), *PACKAGES))
    except Fault as fault:
        raise Fault(
            f"TLS needs a C compiler, and the pinned clang cannot be fetched: {fault}. To build without "
            "it, install clang"
        ) from None
    ran = subprocess.run([script, "--version"], capture_output=True, text=True, check=False)
    if ran.returncode != 0:
        raise Fault(
            f"the pinned clang does not run ({ran.stderr.strip()}): it needs Debian 12 or later, "
            f"and `apt install {HOST_PACKAGES}`"
        )
    return script


def _host() -> str:
    """Returns Debian's name for this machine's architecture."""
    if platform.machine() not in ("x86_64", "aarch64"):
        raise Fault(f"none is pinned for {platform.machine()}")
    return TARGETS[platform.machine()].debian


@locked("clang")
def _script(folder: Path) -> Path:
    script = folder / "clang"
    libraries = f"{folder}/usr/lib/llvm-19/lib{os.pathsep}{folder}/usr/lib/{platform.machine()}-linux-gnu"
    text = (
        f"#!/bin/sh\nLD_LIBRARY_PATH={shlex.quote(libraries)} "
        f'exec {shlex.quote(f"{folder}/usr/lib/llvm-19/bin/clang")} "$@"\n'
    )
    if not script.exists() or script.read_text() != text:
        new = script.with_suffix(".new")
        new.write_text(text)
        new.chmod(0o755)
        new.rename(script)
    return script
