import subprocess

import pytest
from contract import releases
from framework.paths import ROOT, pg_witness
from framework.systemd_host import empty_system, system_with
from kit.common import version

from .site import site_of


@pytest.fixture(scope="session")
def package(tmp_path_factory):
    folder = tmp_path_factory.mktemp("package")
    subprocess.run(["strip", "-o", folder / "pg-witness", pg_witness()], check=True)
    return releases.package(ROOT, folder / "pg-witness", version(), folder)


@pytest.fixture
def empty_site(package, tmp_path):
    with site_of(tmp_path, package, empty_system()) as site:
        yield site


@pytest.fixture
def site(package, tmp_path):
    """The servers already have Debian's packages."""
    system = system_with("postgresql-17", "patroni", "python3-etcd", "locales-all", "pgbackrest", "curl")
    with site_of(tmp_path, package, system) as site:
        yield site
