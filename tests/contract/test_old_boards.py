"""An update leaves a board's PID 1 as it is. Today's program runs under that of 0.10.0, which is played
here: its words, paths and times stand below as that commit has them, and must never follow a change."""

import hashlib
import json
import os
import platform
import re
import select
import shutil
import socket
import subprocess

import pytest
from framework.raft.harness import LIMIT_S, Cluster
from framework import paths
from framework.network import Network
from framework.process import Process, await_that

from kit import sign

from . import answers

pytestmark = pytest.mark.ours

USER = 1000
NOTIFY_SOCKET = "pg-witness-pid1"
HEARTBEAT_S = 4
MESSAGE_BYTES = 512
END_S = 10
STATE_FORMAT = 2
KEY = "RWRyyf6zMd1uI+86/hSkvqS+FftYESiT6fQK8qvK06nUQnDEWRvazvTa"
STATES = r"voting|following without a vote|recovering|searching for a leader|not voting.*"

#: A program without the hooks for tests ignores this, and lets five quiet minutes pass before an update.
HURRY, QUIET_S = "PG_WITNESS_HURRY=60", 300


class OldBoard:
    """The witness of a cluster as the child of PID 1, in a root that has only what PID 1 makes."""

    def __init__(self, cluster):
        self.cluster, self.witness = cluster, cluster.witness
        self.root = self.witness.folder / "root"
        for folder in ("boot", "data", "etc", "proc", "programs", "run/appliance", "tmp"):
            (self.root / folder).mkdir(parents=True)
        os.chown(self.root / "data", USER, USER)
        for name in ("leaves-out", "update-receipt"):
            self.tell(name, "")
        shutil.copy(paths.pg_witness(), self.root / "programs/pg-witness")
        # Unlike a board's, the program of the tests may be linked dynamically.
        needed = subprocess.run(["ldd", paths.pg_witness()], capture_output=True, text=True).stdout
        for library in re.findall(r"(/\S+) \(0x", needed):
            copy = self.root / library.lstrip("/")
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(library, copy)
        self.socket = self.witness.machine.do(lambda: socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        self.socket.bind(f"\0{NOTIFY_SOCKET}")
        self.configure()

    def configure(self, appliance=(), **settings):
        file = self.root / "boot/pg-witness.json"
        main = {"name": "main", "self_addr": self.witness.address,
                "partner_addrs": self.cluster.partners_of(self.witness), **settings}
        appliance = {"hostname": "pg-witness", "address": "dhcp", **dict(appliance)}
        file.write_text(json.dumps({"appliance": appliance, "clusters": [main]}))
        os.chown(file, USER, USER)
        file.chmod(0o700)

    def start(self, *variables):
        self.witness.process = Process([
            "env", "--ignore-environment", "HOME=/", f"NOTIFY_SOCKET=@{NOTIFY_SOCKET}",
            f"WATCHDOG_USEC={HEARTBEAT_S * 1_000_000}", "PG_WITNESS_APPLIANCE=1", *variables,
            "unshare", "--mount-proc", f"--root={self.root}", "--wd=/", f"--setuid={USER}", f"--setgid={USER}",
            "/programs/pg-witness", "run", "/boot/pg-witness.json",
        ], self.witness.log, self.witness.machine)

    def tell(self, name, text):
        (self.root / "run/appliance" / name).write_text(text)

    def hear(self, pattern, limit_s=LIMIT_S):
        """Waits for a message that matches. Each heartbeat on the way must say a state that PID 1 knows."""
        def heard():
            if not select.select([self.socket], [], [], limit_s)[0]:
                return None
            message = self.socket.recv(MESSAGE_BYTES).decode()
            if "WATCHDOG=1" in message.splitlines():
                assert re.search(rf"^STATUS=({STATES})$", message, re.MULTILINE), message
            return re.search(pattern, message, re.MULTILINE)

        await_that(heard, limit_s, lambda: f"{pattern}\n{self.witness.output()}", every_s=0)

    def shows(self, path):
        return answers.fetch(self.witness.machine, f"GET 127.0.0.1:8272{path}")[2]


@pytest.fixture
def board(tmp_path):
    with Network("old") as network, Cluster(tmp_path, network=network) as cluster:
        board = OldBoard(cluster)
        with board.socket:
            yield board


@pytest.mark.timeout(600)
def test_a_new_program_is_proven_and_makes_way_for_the_next(board):
    cluster, witness = board.cluster, board.witness
    board.tell("update", "91.0.0")
    board.start(HURRY)
    board.hear(r"\AX_UPDATE_WAITS=main: .")

    for node in cluster.nodes:
        node.start()
    board.hear(r"^STATUS=voting$")
    cluster.lead(cluster.a)
    # The proof of its vote: the leader says that it has acknowledged a new entry.
    cluster.must_write(cluster.a, "/proof")
    cluster.settle()

    board.hear(r"\AX_UPDATE_PERMITTED=91\.0\.0\Z", QUIET_S + LIMIT_S)
    # The watchdog is fed only while they come.
    for _ in range(3):
        board.hear(r"^WATCHDOG=1$", HEARTBEAT_S)
    assert witness.process.terminate(END_S) == 0


def test_it_shows_what_pid_1_tells_and_leaves_a_program_where_that_looks(board, tmp_path):
    board.tell("notes", "No link: is the cable in?\n")
    board.tell("start", "power-loss")
    board.tell("events", "3 1782736496789 2 WARN there is no watchdog\n")
    board.start()
    board.hear(r"^WATCHDOG=1$")
    status = board.shows("/status.json")
    assert "No link: is the cable in?" in status and '"power-loss"' in status
    assert "there is no watchdog" in board.shows("/events.json")

    signature = f"untrusted comment: x\nRUQf\ntrusted comment: {sign.comment('91.0.0', 'aarch64')}\nabcd\n"
    (tmp_path / "next").write_text("program")
    (tmp_path / "next.minisig").write_text(signature)
    command = [paths.pg_witness(), "update", "push", board.witness.address, tmp_path / "next"]
    push, offered = Process(command, tmp_path / "push.log", board.witness.machine), board.root / "data/update/offered"
    await_that(lambda: offered.exists() and offered.read_text() == signature + "program", LIMIT_S, push.log.read_text)
    board.tell("update-receipt", f"#{hashlib.sha256(b'abcd').hexdigest()[:16]} 1 offered It waits.")
    await_that(lambda: "It waits." in push.log.read_text(), LIMIT_S, push.log.read_text)


def test_an_earlier_pid_1_is_reported(board):
    board.start()
    board.hear(r"^WATCHDOG=1$")
    assert "older than 0.10.0" not in board.shows("/status.txt")
    (board.root / "run/appliance/leaves-out").unlink()
    assert "older than 0.10.0" in board.shows("/status.json")


@pytest.mark.parametrize("pid_1", ["has not judged it", "has judged it"])
def test_it_fetches_a_system_of_the_same_version_only_if_pid_1_would_judge_it(board, tmp_path, pid_1):
    name, web, update = "91.0.0+6.1.2", tmp_path / "web", board.root / "data/update"
    comment = sign.comment(name, platform.machine(), name="pg-witness-system")
    web.mkdir()
    (web / f"pg-witness-{platform.machine()}").write_text("system")
    (web / f"pg-witness-{platform.machine()}.minisig").write_text(f"x\nRUQf\ntrusted comment: {comment}\nabcd\n")
    board.tell("system", name)
    if pid_1 == "has judged it":
        update.mkdir()
        (update / "judged").write_text("#" + hashlib.sha256(b"abcd").hexdigest()[:16])
    board.configure({"update_keys": [KEY], "update_from": "http://127.0.0.1:8000"})
    machine = board.witness.machine
    server = Process(["python3", "-m", "http.server", 8000, "--directory", web], tmp_path / "web.log", machine)
    try:
        await_that(lambda: machine.run("curl", "-sI", "127.0.0.1:8000", check=False).returncode == 0, LIMIT_S,
                   "the web server")
        board.start()
        await_that(lambda: (update / "offered").exists() or "has no new version" in board.witness.output(), LIMIT_S,
                   board.witness.output)
    finally:
        server.kill()
    assert (update / "offered").exists() == (pid_1 == "has not judged it")


def test_it_is_told_that_state_was_lost(board):
    """S7: then it founds no cluster."""
    board.start("PG_WITNESS_BOOTSTRAP=join")
    board.hear(r"^WATCHDOG=1$")
    assert re.search(r"bootstrap +join", board.shows("/diagnose.txt"))


def test_its_last_line_says_why_it_has_ended(board):
    board.configure(no_such_key=1)
    board.start()
    assert await_that(lambda: board.witness.process.exit_status, LIMIT_S, "its end") > 0
    assert re.match(r"pg-witness: .*no_such_key", board.witness.output().splitlines()[-1])


def test_a_release_is_signed_in_words_that_it_takes():
    for expires, end in ((None, ""), ("2027-12-31", " expires 2027-12-31")):
        said = re.fullmatch(rf"pg-witness 91\.0\.0 aarch64 state-format (\d+){end}",
                            sign.comment("91.0.0", "aarch64", expires))
        assert said and int(said[1]) <= STATE_FORMAT
