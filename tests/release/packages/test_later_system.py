"""PostgreSQL 19 on a later system: Debian 13 hosts that take their packages from the testing suite. They keep their
systemd, because a later one does not start with version 1 of cgroups."""

import json
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from release.packages import conversion, new_cluster
from release.packages.conversion import APT, empty_hosts
from release.packages.new_cluster import Case, wait

pytestmark = pytest.mark.timeout(3600)

#: Only PostgreSQL may come from the suite experimental. The index of both suites expires after a
#: week, which a mirror that is a snapshot exceeds. Its signature is still verified.
LATER_PACKAGES = f"""
sed -i 's/^deb /&[check-valid-until=no] /; s/ trixie / testing /; p; s/ testing / experimental /' /etc/apt/sources.list
printf '%s\\n' 'Package: src:postgresql-19' 'Pin: version 19*' 'Pin-Priority: 500' > /etc/apt/preferences
apt-mark hold systemd
apt update
{APT} base-files
sed -i /^VERSION_ID=/d /usr/lib/os-release"""
RELEASE = "echo VERSION_ID=14 >> /usr/lib/os-release"


@pytest.fixture
def d(engine, today, tmp_path):
    with empty_hosts(engine, Case(13), today, tmp_path) as made:
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda server: server.type(f"set -e{LATER_PACKAGES}"), made.servers))
        yield made


def survive_a_power_cut(d):
    primary, standby = d.await_redundancy("fast failover is armed")
    assert primary.sql("SHOW server_version").startswith("19")
    assert primary.sql("SHOW max_locks_per_transaction") == "128"
    for server in d.servers:
        assert server.sql("SELECT setting FROM pg_settings WHERE name = 'pg_witness.commit_guard'") == "on"
    for host in d.members:
        wait(
            d.members,
            lambda host=host: (
                '"unchecked": []' in json.dumps(json.loads(host.type("pg-witness status --json || true")))
            ),
        )
    assert primary.sql("CREATE TABLE kept AS SELECT 1")
    primary.cut_power()
    d.await_promotion(standby)
    primary.power_on()
    assert d.await_redundancy("The write check commits") == (standby, primary)
    for server in d.servers:
        assert server.sql("TABLE kept") == "1"
        # PostgreSQL logs this after each statement that it has rejected, such as one of the probe or the audit.
        journal = server.type("journalctl --unit patroni").splitlines()
        assert not [it for it in journal if "STATEMENT: " in it and "START_REPLICATION" not in it]


def test_script_and_manual_steps_form_one_cluster(d):
    """`pg1` has an unsupported system, because it has no release number."""
    pg1, pg2, witness = d.members
    pg2.type(RELEASE)
    output = new_cluster.generate(replace(d.case, options="--os debian-14"), d.folder)
    assert "has not run these scripts for PostgreSQL 19 on Debian 14" in output
    for host in d.members:
        host.put(d.folder / "orders" / host.name, "/root/")
    # Without a route to the archive, apt cannot update its lists, as with a clock that is behind.
    witness.write("/etc/apt/apt.conf.d/strict", 'APT::Update::Error-Mode "any"; Acquire::Retries 0;\n')
    witness("sh", "/root/witness/install.sh")
    pg2.type("sh pg2/install.sh")
    assert "help other-systems" in pg1.fetch("sh pg1/install.sh", check=False)
    pg1.type(f"{APT} postgresql-19 locales-all python3-venv ./pg-witness_*.deb && pg_dropcluster --stop 19 main")
    d.follow("Other systems", {"SERVER": pg1}, {"DIRECTORY": "pg1"}, page="getting-started.md")
    survive_a_power_cut(d)


def test_server_is_converted_and_its_standby_can_be_replaced(d):
    pg1, pg2, _ = d.members
    for server in d.servers:
        server.type(RELEASE)
    pg1.type(f"{APT} postgresql-19")
    plan = conversion.generate(d)
    assert "has not run these scripts for PostgreSQL 19 on Debian 14" in plan.text
    conversion.take_over(d, plan)
    pg2.type(plan.on_pg2)
    survive_a_power_cut(d)
    pg1.cut_power()
    wait([pg2], lambda: "not connected" in pg2.type("pg-witness raft members"))
    assert "has not run these scripts for PostgreSQL 19 on Debian 14" in pg2.type("pg-witness replace-host pg1")
