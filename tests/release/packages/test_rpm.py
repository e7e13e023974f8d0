"""Installation, upgrade and removal of the rpm, under a running systemd."""

import functools

import pytest
from framework.raft.harness import Cluster
from kit import deb, rpm
from kit.common import epoch

from release.packages import rpm_host
from release.packages.debian import CONFIG, STATE, Debian, ServedWitness

pytestmark = pytest.mark.timeout(1500)

ENVIRONMENT = "/etc/pg-witness/environment"
CONTROLLER = "/usr/bin/patroni_raft_controller"


@pytest.fixture(scope="module")
def prepared(engine, tmp_path_factory):
    with Debian(engine, "rpm") as running:
        rpm_host.prepare(running, tmp_path_factory.mktemp("base"))
        yield running


@pytest.fixture
def host(prepared):
    """The host without pg-witness. The tests share it, because preparing one is slow."""
    yield prepared
    for name in ("pg-witness", "patroni"):
        prepared("rpm", "--erase", name, check=False)
    prepared("rm", "-rf", STATE, "/var/lib/private/pg-witness", "/etc/pg-witness")
    prepared("userdel", "pg-witness", check=False)


@pytest.fixture(scope="module")
def package(prepared, built, tmp_path_factory):
    """A function that returns the path, on the host, of the same binary packaged as some version."""

    @functools.cache
    def of(version):
        file = rpm.package(built("x86_64").read_bytes(), "x86_64", version, "", epoch(), tmp_path_factory.mktemp("rpm"))
        return prepared.put(file, f"/root/{file.name}")

    return of


def exists(host, path):
    return host("stat", path, check=False).returncode == 0


def test_voter_survives_upgrade_downgrade_and_reinstallation(host, package, tmp_path):
    host("dnf", "install", "-y", package("99.0"))
    assert host.unit("ActiveState", "UnitFileState") == ["inactive", "enabled"]
    assert host("rpm", "--verify", "pg-witness").stdout == ""
    with Cluster(tmp_path, password="secret") as cluster:
        ServedWitness(cluster, host)
        cluster.start()
        config = host("cat", CONFIG).stdout

        def assert_restarted_as_voter(before):
            cluster.settle()
            (pid,) = host.unit("MainPID")
            log = host("journalctl", f"_PID={pid}", "--output", "cat").stdout
            assert pid != before and "a voter" in log.partition("state found")[2], log
            assert host("stat", "-c", "%U", f"/proc/{pid}").stdout == "pg-witness\n"
            assert host.unit("UnitFileState") == ["enabled"] and exists(host, CONTROLLER)
            assert host("cat", CONFIG).stdout == config
            return pid

        (pid,) = host.unit("MainPID")
        host("sh", "-c", f"echo '# ours' >>{ENVIRONMENT}")
        for arguments in ([package("99.1")], ["--oldpackage", package("99.0")]):
            host("rpm", "--upgrade", *arguments)
            pid = assert_restarted_as_voter(pid)
            assert "# ours" in host("cat", ENVIRONMENT).stdout

        host("dnf", "remove", "-y", "pg-witness")
        assert host.unit("ActiveState", "LoadState") == ["inactive", "not-found"]
        for path in (
            "/usr/bin/pg-witness",
            CONTROLLER,
            "/etc/systemd/system/multi-user.target.wants/pg-witness.service",
        ):
            assert not exists(host, path), path
        assert "# ours" in host("cat", f"{ENVIRONMENT}.rpmsave").stdout

        host("rpm", "--install", package("99.1"))
        host("systemctl", "start", "pg-witness")
        assert_restarted_as_voter(pid)


def test_upgrade_leaves_a_disabled_service_disabled(host, package):
    host("rpm", "--install", package("99.0"))
    # Without a configuration the service would not start in any case.
    host("touch", CONFIG)
    host("systemctl", "disable", "pg-witness")
    host("rpm", "--upgrade", package("99.1"))
    assert host.unit("ActiveState", "UnitFileState") == ["inactive", "disabled"]


def test_downgrade_is_refused_below_the_format_on_disk(host, package, tmp_path):
    host("rpm", "--install", package("99.1"))
    newer = int(deb.disk_format()) + 1
    (tmp_path / "hard-state").write_bytes(b"pgwitVOT" + newer.to_bytes(4, "little"))
    host("mkdir", STATE)
    host.put(tmp_path / "hard-state", STATE)
    refused = host("dnf", "downgrade", "-y", package("99.0"), check=False)
    assert refused.returncode != 0 and f"in format {newer}" in refused.stdout + refused.stderr, refused
    assert host("rpm", "--query", "pg-witness").stdout == "pg-witness-99.1-1.x86_64\n"
    assert host("rpm", "--verify", "pg-witness").stdout == ""


@pytest.mark.parametrize("patroni_first", [True, False])
def test_controller_of_patronis_package_takes_precedence(host, package, tmp_path, patroni_first):
    patroni = rpm_host.stand_in(
        tmp_path,
        "patroni",
        f"%description\n%install\nmkdir -p %buildroot/usr/bin\n"
        f"echo Python >%buildroot{CONTROLLER}\n%files\n{CONTROLLER}",
    )
    files = [host.put(patroni, "/root/patroni.rpm"), package("99.0")]
    for file in files if patroni_first else reversed(files):
        host("rpm", "--install", file)
    assert host("rpm", "--verify", "pg-witness", "patroni").stdout == ""
    host("rpm", "--erase", "pg-witness")
    assert host("cat", CONTROLLER).stdout == "Python\n"
