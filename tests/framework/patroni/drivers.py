"""Writers with other drivers than psycopg, and the manual's safe timeouts for each."""

import os
import re
import subprocess
import textwrap
from pathlib import Path
from typing import Any, Protocol

from framework import paths

from .application import INSERT, Application
from .cluster import APPLICATION_PASSWORD
from .node import POSTGRES_PORT

_JARS = ":".join(f"/usr/share/java/{name}.jar" for name in ("postgresql", "HikariCP", "slf4j-api", "slf4j-nop"))
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-cp", _JARS]
JDBC_QUERY = Path(__file__).with_name("Query.java")
#: A client's copy of the certificate, as the manual names it.
TRUSTED_FILE = "/etc/ssl/cluster.crt"
_INSERT = INSERT.format(source="")


class Database(Protocol):
    """A cluster as its writers see it. They run on the host `outside`."""

    outside: Any
    folder: Path
    database: str
    role: str


def safe_timeouts(driver: str) -> str:
    """Returns the settings in the manual's table."""
    found = re.search(rf"^\| {driver} \| `(.*)` \|$", (paths.ROOT / "src/manual/clients.md").read_text(), re.MULTILINE)
    assert found, f"clients.md has no timeouts for {driver}"
    return found[1]


def verifying_url(driver: str) -> str:
    """Returns the manual's URL for HAProxy. It names `TRUSTED_FILE` if the driver needs a file."""
    page = (paths.ROOT / "src/manual/clients.md").read_text()
    found = re.search(rf"^\* (?:[^,\n]*[ ,] ?)?{driver}\b.*:\n\n +(\S+)$", page, re.MULTILINE)
    assert found, f"clients.md has no URL for {driver}"
    return found[1]


def pgbouncer_recipe() -> str:
    """Returns the manual's `pgbouncer.ini`."""
    found = re.search(
        r"^    \[databases\]\n(    .*\n)+", (paths.ROOT / "src/manual/clients.md").read_text(), re.MULTILINE
    )
    assert found, "clients.md has no pgbouncer.ini"
    return textwrap.dedent(found[0])


def configure_pgbouncer(directory: Path, recipe: str, password: str) -> None:
    """Writes the files of a PgBouncer that runs in `directory`."""
    (directory / "userlist.txt").write_text(f'"app" "{password}"\n')
    (directory / "pgbouncer.ini").write_text(recipe.replace("/etc/pgbouncer/", "") + "unix_socket_dir =\n")
    directory.chmod(0o755)


def build_go_client(directory: Path) -> Path:
    """Builds commit.go with Debian's packages of its drivers, and returns the binary."""
    source, binary = Path(__file__).with_name("commit.go"), directory / "commit"
    variables = {**os.environ, "GO111MODULE": "off", "GOPATH": "/usr/share/gocode", "CGO_ENABLED": "0"}
    assert not subprocess.check_output(["gofmt", "-l", source])
    subprocess.run(["go", "build", "-o", binary, source], env=variables, check=True)
    return binary


class JdbcApplication(Application):
    """Ten threads with HikariCP's defaults. With `query_timeout_s`, they call `setQueryTimeout` instead of using the
    manual's timeouts."""

    def __init__(self, name: str, s: Database, port: int = POSTGRES_PORT, query_timeout_s: int = 0) -> None:
        super().__init__(name, s.outside, s.folder, pause_s=1)
        self._query_timeout_s = query_timeout_s
        timeouts = "" if query_timeout_s else f"&{safe_timeouts('JDBC')}"
        self.conninfo = lambda hosts: (
            f"jdbc:postgresql://{','.join(f'{host}:{port}' for host in hosts)}/{s.database}"
            f"?targetServerType=primary&user={s.role}&password={APPLICATION_PASSWORD}{timeouts}"
        )

    def tell(self, hosts: list[str]) -> None:
        """A pool reads its URL only once, so a running application is restarted."""
        super().tell(hosts)
        if self.process:
            self.stop()
            self.start()

    def _command(self) -> list[object]:
        return [
            *JAVA,
            Path(__file__).with_name("PooledWriter.java"),
            self.name,
            self.journal,
            self.conninfo_file,
            self.pause_s,
            self._query_timeout_s,
            _INSERT.replace("%s", "?"),
        ]


class NodeApplication(Application):
    """A pool of node-postgres with the manual's timeouts. That driver connects to only one host."""

    def __init__(self, name: str, s: Database, port: int = POSTGRES_PORT) -> None:
        super().__init__(name, s.outside, s.folder, pause_s=0.2)
        self.conninfo = lambda hosts: (
            f"postgresql://{s.role}:{APPLICATION_PASSWORD}@{hosts[0]}:{port}/{s.database}?sslmode=no-verify"
        )

    def _command(self) -> list[object]:
        return [
            "env",
            f"NODE_PATH={paths.NODE_MODULES}",
            "node",
            Path(__file__).with_name("pooled_writer.js"),
            self.name,
            self.journal,
            self.conninfo_file,
            self.pause_s,
            safe_timeouts("node-postgres"),
            _INSERT % ("$1::text", "$2::bigint"),
        ]
