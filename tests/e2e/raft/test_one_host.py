"""The witness as a process of its own: who answers for whom on one host, and what a
reload does."""

import json
import os
import signal
import subprocess
import urllib.request
from pathlib import Path

import pytest
from framework import paths, witness
from framework.ports import free_port
from framework.prerequisites import require_inspection
from framework.process import await_that

pytestmark = pytest.mark.ours


class Witness(witness.Standalone):
    """One witness of two data nodes that nobody started."""

    def __init__(self, folder, name, page, password=None):
        self.address = f"127.0.0.1:{free_port()}"
        self.partners = [f"127.0.0.1:{free_port()}" for _ in range(2)]
        super().__init__(folder / f"{name}.yml", folder / f"{name}.log")
        self.data = folder / f"{name}.d"
        self.page = page
        self.configure(password)
        self.run(["env", f"PG_WITNESS_HTTP_LISTEN={page}"])

    def configure(self, password):
        witness.configure(self.file, self.address, self.partners, self.data, password, self.address)

    def env(self):
        return {"PG_WITNESS_HTTP_LISTEN": self.page}

    def command(self, *words):
        return subprocess.run([paths.pg_witness(), *words], capture_output=True, text=True, timeout=60,
                              env={**os.environ, **self.env()})

    def look(self, name):
        return self.command(name, "--config", str(self.file))

    def status(self):
        """What the page shows without a script. The file may be none that a command reads."""
        with urllib.request.urlopen(f"http://{self.page}/status.txt", timeout=10) as answer:
            return answer.read().decode()

    def accepts(self, folder, password):
        file = folder / "password"
        file.write_text(password)
        file.chmod(0o600)
        done = self.command("raft", "members", self.address, "--password-file", str(file))
        return done.returncode == 0


def test_a_command_is_answered_by_its_own_witness(tmp_path):
    page = f"127.0.0.1:{free_port()}"
    first = Witness(tmp_path, "first", page)
    try:
        first.await_log("the status is at")
        second = Witness(tmp_path, "second", page)
        second.await_log("cannot listen on")
        second.process.kill()
        assert first.look("alive").returncode == 0
        for name in ("alive", "status", "members"):
            done = second.look(name)
            assert done.returncode == 1, done
            assert first.address in done.stderr and second.address in done.stderr, done
    finally:
        first.process.kill()


def test_a_reload_compares_with_what_is_in_force(tmp_path):
    one = Witness(tmp_path, "one", f"127.0.0.1:{free_port()}", "right")
    try:
        # It derives its key now; a reload is taken when that is done.
        one.await_log("the status is at")
        one.request_reload()
        one.await_log("configuration reloaded")
        one.file.write_text("raft: {self_addr: nowhere}\n")
        one.request_reload()
        one.await_log("configuration not reloaded: ")
        assert "The configuration was not reloaded" in one.status()
        one.configure("new")
        one.request_reload()
        one.await_log("password changed")
        assert "The configuration was not reloaded" not in one.status()
        assert one.accepts(tmp_path, "right") and one.accepts(tmp_path, "new")
    finally:
        one.process.kill()


def test_a_reload_that_waits_holds_up_nothing(tmp_path):
    """A pipe stands for what else may be slow: a disk, or the name server."""
    one = Witness(tmp_path, "one", f"127.0.0.1:{free_port()}")
    try:
        one.await_log("the status is at")
        require_inspection(one.process.pid)
        text = one.file.read_bytes()
        one.file.unlink()
        os.mkfifo(one.file, 0o600)
        with open(one.file, "r+b", buffering=0) as pipe:
            one.request_reload()
            opened = Path(f"/proc/{one.process.pid}/fd")
            await_that(lambda: str(one.file) in map(os.path.realpath, opened.iterdir()), 30, one.log.read_text)
            assert one.status()
            pipe.write(text)
        one.await_log("configuration reloaded")
    finally:
        one.process.kill()


def test_the_page_stays_open_while_the_probes_are_changed(tmp_path):
    file, log = tmp_path / "pg-witness.json", tmp_path / "log"
    page, address = (f"127.0.0.1:{free_port()}" for _ in range(2))

    def configure(interval):
        file.write_text(json.dumps({
            "data_dir": str(tmp_path / "data"), "http": {"listen": page}, "probe": {"interval": interval},
            "clusters": [{"name": "orders", "self_addr": address, "bootstrap": "new"}]}))

    configure(10)
    process = witness.launch(file, log)
    try:
        await_that(lambda: "the status is at" in log.read_text(), witness.LOG_LIMIT_S, log.read_text)
        for reloads in (1, 2):
            configure(10 + reloads)
            os.kill(process.pid, signal.SIGHUP)
            await_that(lambda: log.read_text().count("configuration reloaded") == reloads, witness.LOG_LIMIT_S, log.read_text)
        assert log.read_text().count("the status is at") == 1
    finally:
        process.kill()
