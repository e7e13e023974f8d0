"""New versions of the program, good and bad, and how a board gets them."""

import struct
import subprocess
from contextlib import contextmanager

from release.appliance.guest import Wire
from framework.paths import pg_witness
from release.appliance.test_power_cuts import Writer

from kit import sign

#: So much shorter are quiet times, but not the time for the proof.
HURRY = "PG_WITNESS_HURRY=60"
WEB_PORT = 8000

# Programs for aarch64 that vote in no group.
ENDS = (0xD2800BA8, 0xD28000E0, 0xD4000001)  # exit(7)
HANGS = (0xD2800928, 0xD2800000, 0xD2800001, 0xD2800002, 0xD2800003, 0xD4000001, 0x17FFFFFA)  # ppoll()


def program(instructions):
    """The smallest program with this code."""
    code = struct.pack(f"<{len(instructions)}I", *instructions)
    start, size = 0x400000, 120 + len(code)
    ident = b"\x7fELF" + bytes([2, 1, 1]) + bytes(9)
    head = ident + struct.pack("<HHIQQQIHHHHHH", 2, 183, 1, start + 120, 64, 0, 0, 64, 56, 1, 0, 0, 0)
    return head + struct.pack("<IIQQQQQQ", 1, 5, 0, start, start, size, size, 0x1000) + code


def told_by(variable, content):
    """The same trial program, but for the variable that plants a bug: the program on the card reads
    another one."""
    usual = b"PG_WITNESS_BUG"
    assert usual in content and len(variable) == len(usual)
    return content.replace(usual, variable.encode())


class Key:
    """A key pair of minisign's without a password."""

    def __init__(self, folder, name):
        self.secret = folder / f"{name}.key"
        public = folder / f"{name}.pub"
        subprocess.run(["minisign", "-G", "-W", "-s", self.secret, "-p", public], check=True, capture_output=True)
        self.public = public.read_text().splitlines()[1]

    def sign(self, file, version, architecture="aarch64", **more):
        sign.sign(file, self.secret, "", sign.comment(version, architecture, **more))
        return file


def made(folder, key, version, content, **more):
    """A signed program in a file."""
    file = folder / f"pg-witness-{version}-aarch64"
    file.write_bytes(content)
    return key.sign(file, version, **more)


def wired_board(key):
    """The configuration of a board on a `Wire` that looks for versions at the host (`web`)."""
    return {"address": f"{Wire.guest}/24", "update_keys": [key.public], "update_from": f"http://{Wire.host}:{WEB_PORT}"}


def push(cluster, file, refused=None):
    """As an operator does, from a data node. `refused`: how the reason begins, if the board is to refuse it.
    Returns what the command prints."""
    password = cluster.folder / "password"
    password.write_text(cluster.password)
    password.chmod(0o600)
    done = cluster.machine.run(pg_witness(), "update", "push", "--password-file", password, cluster.witness.address,
                               file, check=False, capture_output=True, text=True)
    if refused:
        assert done.returncode == 1 and f"A new version was refused: {refused}" in done.stderr, done
    else:
        assert done.returncode == 0, done.stderr
    return done.stdout


@contextmanager
def writing(cluster):
    """Somebody writes all the while, as Patroni does, and nothing of it is lost."""
    writer = Writer(cluster.a, 0, pause_s=1)
    yield
    writer.stop()
    cluster.settle()
    lost = writer.lost(cluster.b)
    assert len(writer.acknowledged) > 5 and not lost, f"{len(writer.acknowledged)} acknowledged, lost: {lost}"
