"""The statements of clients.md about Go's drivers, with Debian's packages of them."""

import os
import shlex
import subprocess
from pathlib import Path

from framework.patroni.cluster import APPLICATION_PASSWORD
from framework.patroni.drivers import safe_timeouts
from framework.patroni.installation import PROXY_PORT
from framework.patroni.options import LIGHT
from framework.patroni.scenario import scenario

SOURCE = Path(__file__).with_name("commit.go")
#: The name under which each driver registers with database/sql.
DRIVERS = {"pgx": "pgx", "lib/pq": "postgres"}


@scenario(**LIGHT, dynamic={"synchronous_mode_strict": True})
def test_only_lib_pq_reports_an_unreplicated_commit_as_a_success(s):
    binary, variables = (
        s.folder / "commit",
        {**os.environ, "GO111MODULE": "off", "GOPATH": "/usr/share/gocode", "CGO_ENABLED": "0"},
    )
    assert not subprocess.check_output(["gofmt", "-l", SOURCE])
    subprocess.run(["go", "build", "-o", binary, SOURCE], env=variables, check=True)

    def commit(driver, connection=None):
        proxy = f"host=127.0.0.1 port={PROXY_PORT} user=app dbname=app password={APPLICATION_PASSWORD} {safe_timeouts(driver)}"
        command = [str(binary), DRIVERS[driver], f"{connection or proxy} sslmode=disable", "SELECT lo_create(0)"]
        return s.client_host.shell(shlex.join(command)).stdout.strip()

    for driver in DRIVERS:
        assert commit(driver) == "success"
        assert "unrecognized configuration parameter" in commit(driver, s.conninfo([s.primary().machine.address]))
    standby = s.standby()
    standby.stop()
    assert commit("lib/pq") == "success"
    assert "deadline exceeded" in commit("pgx")
    standby.start()
