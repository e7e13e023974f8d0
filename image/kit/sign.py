"""Signs what is published, with minisign. What a program is stands in the signed comment:
src/appliance/update/mod.rs reads it."""

import base64
import getpass
import os
import re
import shutil
import subprocess

from .common import Fault
from .deb import disk_format

#: A public key of minisign. The pattern also finds one among the strings of a program.
PUBLIC_KEY = "RW[Q-T][A-Za-z0-9+/]{53}"


def check_update_key():
    """Raises Fault if the key that is built into the program is none: its boards would know no key."""
    key = os.environ.get("PG_WITNESS_UPDATE_KEY")
    if key and not re.fullmatch(PUBLIC_KEY, key):
        raise Fault("PG_WITNESS_UPDATE_KEY is no public key of minisign; set it to the second line of the "
                    "file that ends in .pub")


def refuse_built_in_key(content: bytes, name: str) -> None:
    """Raises Fault if `content` has a public key: every appliance that installs the release would trust it."""
    if found := re.search(PUBLIC_KEY.encode(), content):
        raise Fault(f"{name} contains the update key {found[0].decode()}, but a release must have no built-in key: "
                    "build it without PG_WITNESS_UPDATE_KEY")


def password(key):
    """Asks for the password of a secret key, if it has one."""
    if not shutil.which("minisign"):
        raise Fault("install this package: minisign")
    lines = key.read_text().splitlines()
    encrypted = base64.b64decode(lines[1] if len(lines) > 1 else "")[2:4] == b"Sc"
    return getpass.getpass(f"Password of {key}: ") if encrypted else ""


def sign(file, key, secret, comment):
    """Writes `file`.minisig."""
    done = subprocess.run(["minisign", "-S", "-s", key, "-m", file, "-t", comment],
                          input=f"{secret}\n", capture_output=True, text=True)
    if done.returncode != 0:
        raise Fault(f"minisign: {done.stderr.strip() or done.stdout.strip()}")


def comment(version, architecture, expires=None, name="pg-witness"):
    """What a board is told of a program: `architecture` as Rust calls it. `name`:
    `pg-witness-system` for a whole system."""
    end = f" expires {expires}" if expires else ""
    return f"{name} {version} {architecture} state-format {disk_format('FORMAT_WRITTEN')}{end}"
