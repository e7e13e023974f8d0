"""Where the things are that the tests run."""

import os
import pwd
import re
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent.parent
TESTS = ROOT / "tests"
VENVS = Path(os.environ.get("PG_WITNESS_VENVS", "/opt/pg-witness-tests/venvs"))
#: The newest PostgreSQL that apt has installed.
POSTGRES_BIN = max((server.parent for server in Path("/usr/lib/postgresql").glob("*/bin/postgres")),
                   key=lambda folder: float(folder.parent.name),
                   default=Path("/usr/lib/postgresql/15/bin"))
POSTGRES_MAJOR = int(float(POSTGRES_BIN.parent.name))
#: Whether this is a run without namespaces, for which `environment.sh` has chosen the PostgreSQL.
REDUCED = "PG_WITNESS_TEST_REDUCED" in os.environ
if REDUCED:
    POSTGRES_BIN = Path(os.environ["PG_WITNESS_POSTGRES_BIN"])
    POSTGRES_MAJOR = int(re.findall(r"\d+", subprocess.check_output([POSTGRES_BIN / "postgres", "-V"], text=True))[0])
#: The uid of servers that refuse to run as root.
SERVER_USER = os.geteuid() or next((it.pw_uid for it in pwd.getpwall() if it.pw_name == "postgres"), 65534)
#: The packages that `tests/setup` has unpacked because it could not install them.
UNPACKED = VENVS.parent / "tools/system"
HAPROXY = VENVS.parent / "tools/haproxy/usr/sbin/haproxy"
NODE_MODULES = VENVS.parent / "tools/node-postgres/node_modules"
ETCD = Path(os.environ.get("PG_WITNESS_ETCD", VENVS.parent / "tools/etcd3/usr/bin/etcd"))
#: The loader puts the machine's own library folder in place of `$LIB`.
FAKETIME = "/usr/$LIB/faketime/libfaketime.so.1"
if any(UNPACKED.glob("usr/lib/*/faketime")):
    # LD_LIBRARY_PATH has its directory, because LD_PRELOAD allows no space in a path.
    FAKETIME = "libfaketime.so.1"

#: pysyncobj release -> the Patroni release that it is tested with.
PATRONI = {"0.3.11": "3.0.2", "0.3.14": "3.3.7", "0.3.17": "4.1.6"}
NEWEST = "0.3.17"


def python(pysyncobj=NEWEST):
    """The interpreter that has this pysyncobj and its Patroni."""
    return str(venv(pysyncobj) / "bin/python")


def venv(pysyncobj=NEWEST):
    """The environment made by `tests/setup` for this pysyncobj, or for this release of Patroni."""
    return VENVS / f"patroni-{PATRONI.get(pysyncobj, pysyncobj)}"


def pg_witness():
    """The program under test: `PG_WITNESS_BIN`, else what cargo built last."""
    target = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
    return os.environ.get("PG_WITNESS_BIN", str(target / "debug/pg-witness"))
