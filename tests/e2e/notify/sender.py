"""The witness that sends the notifications, and its input."""

import json
import subprocess
import urllib.request
from pathlib import Path

from framework import paths
from framework.ports import free_port
from framework.witness import Standalone


class Witness(Standalone):
    """A witness alone, whose cluster Patroni has never written to: a failover would not work."""

    def __init__(self, folder, notify):
        super().__init__(folder / "pg-witness.json", folder / "log")
        self.page = f"127.0.0.1:{free_port()}"
        self.address = f"127.0.0.1:{free_port()}"
        self.configure(notify)

    def configure(self, notify):
        self.file.write_text(
            json.dumps(
                {
                    "data_dir": str(self.file.parent / "data"),
                    "http": {"listen": self.page},
                    "clusters": [
                        {"name": "orders", "self_addr": self.address, "bind_addr": self.address, "bootstrap": "new"}
                    ],
                    "notify": notify,
                }
            )
        )

    def reload(self, notify):
        self.configure(notify)
        self.request_reload()

    def count(self, result):
        """How many notifications of `http-1` had this result."""
        try:
            with urllib.request.urlopen(f"http://{self.page}/metrics", timeout=5) as answer:
                text = answer.read().decode()
        except OSError:
            return 0
        [value] = [
            line.split()[1]
            for line in text.splitlines()
            if line.startswith(f'pg_witness_notifications_total{{target="http-1",result="{result}"}}')
        ]
        return int(value)

    def send_test(self, *words, prefix=()):
        """`notify --test`: its exit status, the result for each target, and its errors."""
        argv = [*prefix, paths.pg_witness(), "notify", "--test", *words, "--config", str(self.file)]
        done = subprocess.run(argv, capture_output=True, text=True, timeout=60, check=False)
        lines = [line.split(maxsplit=1) for line in done.stdout.splitlines()]
        return done.returncode, {name: result for name, result in lines}, done.stderr

    def check(self, *options: str) -> tuple[int, str]:
        """Runs `check-config`, and returns its exit status and all its output."""
        argv = [paths.pg_witness(), "check-config", *options, self.file]
        done = subprocess.run(argv, capture_output=True, text=True, timeout=60, check=False)
        return done.returncode, done.stdout + done.stderr


def member(role, state, timeline=1):
    """What Patroni writes under a member's key."""
    return json.dumps(
        {
            "role": role,
            "state": state,
            "xlog_location": 1000,
            "timeline": timeline,
            "version": "4.1.5",
            "conn_url": "postgres://127.0.0.1:5432/postgres",
            "api_url": "http://127.0.0.1:8008/patroni",
        }
    )


def secret_file(file: Path, secret: str) -> str:
    """Writes a password or token for its owner alone, and returns the path."""
    file.write_text(f"{secret}\n")
    file.chmod(0o600)
    return str(file)
