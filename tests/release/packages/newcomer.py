"""A checkout on a fresh Debian system, in a container with Docker's default capabilities and without an init."""

import contextlib
import os
import re
import ssl
import subprocess
from collections.abc import Iterator
from pathlib import Path

from framework.paths import ROOT
from kit.common import target_dir

from release.packages import debian
from release.packages.engine import Engine
from release.packages.test_readme import UPLINK, Machine

#: Like /root, this directory is closed to other accounts.
HOME = "/home/first last"
CHECKOUT = f"{HOME}/pg witness"
AUTHORITIES = "/etc/authorities.crt"


class Newcomer(Machine):
    """`account` is `root` or `user`. It gets this host's Rust, and the results of earlier builds on the same release."""

    def __init__(self, engine: Engine, release: int, account: str) -> None:
        self.engine, self.name, self.account = engine, f"newcomer-{release}-{account}", account
        rust = subprocess.check_output(["rustc", "--print", "sysroot"], text=True).strip()
        builds = target_dir() / f"newcomer-{release}"
        engine("import", debian.base(release), self.name)
        engine(
            *("run", "--detach", "--name", self.name, "--network", "none"),
            f"--volume={rust}:/opt/rust:ro",
            f"--volume={builds}/cargo:{HOME}/.cargo",
            f"--volume={builds}/target:{CHECKOUT}/target",
            *(self.name, "sleep", "infinity"),
        )
        self.pid = engine("inspect", "--format", "{{.State.Pid}}", self.name).stdout.strip()

    @contextlib.contextmanager
    def prepared(self) -> Iterator[None]:
        """Creates the account and the checkout, and connects the host to the package archives."""
        self.write("/etc/resolv.conf", f"nameserver {UPLINK}.3\n")
        self.write("/etc/hosts", Path("/etc/hosts").read_text())
        self.write("/etc/dpkg/dpkg.cfg.d/fast", "force-unsafe-io\n")
        self.put(os.path.realpath(ssl.get_default_verify_paths().cafile), AUTHORITIES)
        self("sh", "-ec", f"useradd --home-dir '{HOME}' user; chmod 700 '{HOME}'; rm -r /var/lib/apt/lists/*")
        self.copy_checkout()
        with self.uplink():
            yield

    def copy_checkout(self) -> None:
        files = subprocess.check_output(["git", "ls-files", "-z", "-co", "--exclude-standard"], cwd=ROOT)
        # A new modification time of this directory would make cargo rebuild.
        command = ["tar", "-c", "--no-recursion", "--null", "-T", "-", "src/manual"]
        archive = subprocess.check_output(command, input=files, cwd=ROOT)
        subprocess.run(self.command("tar -x", "root"), input=archive, check=True)
        self("chown", "-R", f"{self.account}:", HOME)

    def command(self, line: str, account: str | None = None) -> list[str]:
        """Returns the command that runs a shell line in the checkout."""
        variables = {
            **{name: value for name, value in os.environ.items() if re.fullmatch(r"(?i).*_proxy|PIP_INDEX_URL", name)},
            "HOME": HOME,
            "PATH": "/opt/rust/bin:/usr/bin" + (":/usr/sbin" if (account or self.account) == "root" else ""),
            "PIP_CERT": AUTHORITIES,
            "CARGO_HTTP_CAINFO": AUTHORITIES,
        }
        return [
            *("docker", "--host", f"unix://{self.engine.socket}", "exec", "--interactive"),
            *("--user", account or self.account, "--workdir", CHECKOUT),
            *(f"--env={name}={value}" for name, value in variables.items()),
            *(self.name, "sh", "-c", line),
        ]

    def run(self, line: str, status: int = 0, account: str | None = None) -> str:
        """Returns both output streams of a line that must end with `status`."""
        done = subprocess.run(
            self.command(f"exec 2>&1; {line}", account), input="", capture_output=True, text=True, check=False
        )
        assert done.returncode == status, f"{line}: {done.stdout[-10000:]}{done.stderr}"
        return done.stdout

    def processes(self) -> set[str]:
        """Returns the PID and the command line of each process that has not ended."""
        rows = self.engine("top", self.name, "-o", "pid,args").stdout.splitlines()[1:]
        return {" ".join(row.split()) for row in rows if "<defunct>" not in row}
