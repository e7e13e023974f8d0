"""Builds the static program and checks the result."""

import contextlib
import fcntl
import os
import shutil
from collections.abc import Iterator
from pathlib import Path

from . import clang, elf, rust, symbols
from .common import ROOT, Fault, Target, registry_remapped, run, target_dir

#: The packages that make a program: the witness alone, and the one of cards, which is PID 1 too.
WITNESS, BOARD = "pg-witness", "pg-witness-board"

#: What a trial program has beside the one of cards: bugs and stalled engines on demand. One program
#: serves all tests.
TRIAL = ("test-hooks", "deliberate-bugs")

#: Nobody unwinds a stripped program whose panics abort.
NO_TABLES = "-Cforce-unwind-tables=no"
#: Nor what its libraries are made of; the script is for LLVM's linker.
NOR_THEIRS = (f"-Clink-arg=--script={ROOT}/image/kit/tables.ld", "-Clink-arg=--no-eh-frame-hdr")
#: The relocations of its own that a static-pie carries fit into a tenth. LLVM's
#: linker knows how.
PACKED = "-Clink-arg=--pack-dyn-relocs=relr"
#: Of functions that became the same machine code, one is left. Data stay apart: some of it is
#: compared by its address.
ONCE = "-Clink-arg=--icf=all"
#: For trial programs, whose profile does not strip.
STRIPPED = "-Cstrip=symbols"
#: The flags of every build.
SMALL = (NO_TABLES, *NOR_THEIRS, PACKED, ONCE, STRIPPED)
#: For processors without instructions for AES and SHA-2.
SOFT = ('--cfg=aes_backend="soft"', '--cfg=sha2_backend="soft"')


def build(targets, cross=False, package=WITNESS, features=()):
    """Builds for all the targets. Returns the programs by the targets' names.

    Any other program than the witness without `features` is put into a folder of its own."""
    if cross:
        with alone("release"):
            for target in targets:
                with_cross(target)
    elif package == WITNESS and not features:
        with alone("release"):
            cargo(targets, "release")
    else:
        with alone("release"), contextlib.ExitStack() as plain:
            for target in targets:
                plain.enter_context(kept(built(target, package)))
            cargo(targets, "release", package, features)
            return {target.name: set_apart(target, package, features) for target in targets}
    return {target.name: program(target) for target in targets}


def for_release(targets: list[Target]) -> dict[str, Path]:
    """Builds the witness with the pinned clang. Returns the stripped binaries; `symbols.of` each is beside it."""
    with alone("release"):
        cargo(targets, "release", pinned=True, settings=symbols.SETTINGS, strip=False)
        for target in targets:
            symbols.split(built(target))
    return {target.name: program(target) for target in targets}


def with_cross(target: Target) -> None:
    """Builds the witness in a container of `cross`, and copies it to where cargo would put it."""
    # cargo would share compiled build scripts between images whose glibc differs (cross-rs/cross#724).
    directory = target_dir() / "cross" / target.name
    # The checkout has another path in the container, and the linker runs in it.
    flags = "\x1f".join(flag.replace(f"={ROOT}/", "=") for flag in SMALL)
    environment = {"CROSS_CONFIG": str(ROOT / "cross.toml"), "CARGO_ENCODED_RUSTFLAGS": flags, **os.environ,
                   "CARGO_TARGET_DIR": str(directory)}
    # The images of `cross` name GNU's linker, with which the binary would be a tenth larger.
    environment[f"CARGO_TARGET_{target.triple.upper().replace('-', '_')}_LINKER"] = "rust-lld"
    run("cross", "build", "--release", "--locked", "--target", target.triple, cwd=ROOT, env=environment)
    file = built(target)
    file.parent.mkdir(parents=True, exist_ok=True)
    # An earlier program is a hard link to a file in cargo's cache, which must not change.
    file.unlink(missing_ok=True)
    shutil.copy2(directory / file.relative_to(target_dir()), file)


def trial(target):
    """Builds the appliance's binary for tests, with the assertions that deliberate bugs need.

    Tests install it as an update. Without optimization, it would not fit on a Raspberry Pi's boot partition."""
    with alone("dev"):
        cargo([target], "dev", BOARD, TRIAL, settings=("panic='abort'", "opt-level='z'", "incremental=false"))
    return built(target, BOARD, "debug")


def soft(target):
    """The program of a board, for tests only: wherever it runs, it does without the instructions for AES
    and SHA-2 that a Raspberry Pi 3 or 4 lacks."""
    with alone("release"), kept(built(target, BOARD)):
        cargo([target], "release", BOARD, flags=SOFT)
        return set_apart(target, BOARD, ["soft"])


def cargo(targets, profile, package=WITNESS, features=(), pinned=False, settings=(), flags=(), strip=True):
    """`features` of the witness; `settings` of the profile, beside those in Cargo.toml; `flags` for rustc."""
    triples = [word for target in targets for word in ("--target", target.triple)]
    more = [word for setting in settings for word in ("--config", f"profile.{profile}.{setting}")]
    named = features if package == WITNESS else [f"{WITNESS}/{feature}" for feature in features]
    small = [flag for flag in SMALL if strip or flag != STRIPPED]
    run("cargo", "build", "--profile", profile, "--locked", "--package", package, "--features", ",".join(named),
        "--target-dir", target_dir(), *triples, *more, cwd=ROOT,
        env=prepare(targets, (*small, *flags), pinned))


@contextlib.contextmanager
def alone(profile: str) -> Iterator[None]:
    """Holds a lock: cargo puts every program of a profile in the same place, so no other
    of that profile may be built until it is taken from there."""
    target_dir().mkdir(parents=True, exist_ok=True)
    with open(target_dir() / f"image-{profile}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


@contextlib.contextmanager
def kept(file):
    """Puts a file back where it was, or leaves none where there was none."""
    aside = file.with_name(f"{file.name}.kept")
    if file.exists():
        file.rename(aside)
    try:
        yield
    finally:
        file.unlink(missing_ok=True)
        if aside.exists():
            aside.rename(file)


def set_apart(target, package, traits):
    """Copies what was built into a folder named after what it has beside the plain witness."""
    folder = target_dir() / "with" / ",".join(["appliance", *traits] if package == BOARD else traits)
    folder.mkdir(parents=True, exist_ok=True)
    fresh = shutil.copy2(built(target, package), folder / f"pg-witness-{target.name}.new")
    return fresh.replace(folder / f"pg-witness-{target.name}")


def built(target, package=WITNESS, profile="release"):
    """Where cargo puts the program."""
    return target_dir() / target.triple / profile / package


def prepare(targets, more=(), pinned=False):
    """An environment in which cargo builds for these targets, the same bytes
    wherever its folders are. Where there is no Rust, one is fetched.

    `pinned`: with the clang of `versions.toml`, even if there is one on the PATH."""
    os.environ["PATH"] = rust.path()
    rust.add_targets(targets)
    environment = clang.environment(dict(os.environ), targets, pinned)
    run("cargo", "fetch", "--locked", "--quiet", cwd=ROOT)
    flags = [f"--remap-path-prefix={ROOT}=/pg-witness", f"--remap-path-prefix={target_dir()}=/pg-witness/target",
             *registry_remapped("/crates"), *more]
    environment["CARGO_ENCODED_RUSTFLAGS"] = "\x1f".join(flags)
    return environment


def program(target):
    """The file that was built. Raises Fault unless it is static and stripped."""
    file = built(target)
    found = elf.read(file)
    wrong = [what for holds, what in (
        (found.static, "it is not static"),
        (found.stripped, "it is not stripped"),
    ) if not holds]
    if wrong:
        raise Fault(f"{file}: {'; '.join(wrong)}")
    return file
