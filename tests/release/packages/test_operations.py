"""`replace-host`, and the runbooks of `recovery.md` and `upgrading.md`, on each kind of cluster that we make. The tests
of one kind share its cluster, and replace only the words that the pages tell the reader to replace."""

import contextlib
import re
import secrets
import shlex

import pytest
from contract.releases import LATEST
from framework import clock

from release.packages.conversion import (
    empty_hosts,
    generate,
    install_postgresql,
    other_versions,
    take_over,
)
from release.packages.new_cluster import (
    PASSWORD,
    Case,
    NamedHost,
    admission,
    set_up,
    wait,
)
from release.packages.test_readme import commands

pytestmark = pytest.mark.timeout(1800)

CONVERTED, CONVERTED_BY_RELEASE = Case(12), Case(13, generator=LATEST)
CLUSTERS = {
    "debian_12_of_release": Case(12, "--tls --fast-failover", at_once=True, generator=LATEST),
    "debian_13_of_release": Case(13, "--os debian-13 --fast-failover", at_once=True, generator=LATEST),
    "converted": CONVERTED,
    "converted_by_release": CONVERTED_BY_RELEASE,
}
DISKS = "install -d -o postgres /srv/disk /srv/tablespace"
RECOVERY = "recovery.md"


def convert(d):
    pg1, pg2 = d.servers
    install_postgresql(d, 15)
    pg1.port = pg2.port = 5433
    pg1.type(
        f"{DISKS} && pg_dropcluster --stop 15 main && "
        "pg_createcluster -p 5433 15 main -- --waldir /srv/disk/wal && systemctl start postgresql@15-main"
    )
    assert pg1.sql("CREATE TABLESPACE fast LOCATION '/srv/tablespace'") and pg1.sql(
        "ALTER SYSTEM SET default_tablespace = fast"
    )
    plan = generate(d)
    run_on_empty_server(d, pg2, plan.prepare)
    take_over(d, plan)
    pg2.type(plan.on_pg2)


def run_on_empty_server(d, server, line):
    if d.case is CONVERTED:
        assert "write to /srv/disk, write to /srv/tablespace." in server.fetch(line, check=False)
        server.type(DISKS)
    server.type(line)


@pytest.fixture(scope="module", params=CLUSTERS)
def deployment(request, engine, today, tmp_path_factory):
    with (
        empty_hosts(engine, CLUSTERS[request.param], today, tmp_path_factory.mktemp("operations")) as d,
        contextlib.ExitStack() as d.successors,
    ):
        d.package = today
        if d.case is CONVERTED:
            convert(d)
        elif d.case is CONVERTED_BY_RELEASE:
            install_postgresql(d, 17)
            take_over(d, generate(d))
        else:
            set_up(d.case, d.members, today, d.folder)
        for host in d.members:
            host.type(f"rm -rf orders {host.name}")
        primary, _ = d.await_redundancy()
        create, allow = admission()
        primary.type(f"yes {PASSWORD} | {create} && {allow}")
        primary.sql("GRANT CREATE ON TABLESPACE fast TO app")
        assert primary.sql("CREATE TABLE kept AS SELECT 1")
        yield d


@pytest.fixture
def d(deployment):
    yield deployment
    assert all(server.sql("TABLE kept") == "1" for server in deployment.await_redundancy())


def name(host):
    return host.name.removesuffix("n")


def roles(d):
    primary, standby = d.await_redundancy()
    return {"PRIMARY": primary, "SURVIVOR": primary, "STANDBY": standby, "OTHER_SERVER": standby, "WITNESS": d.witness}


def refusal(host, line):
    return host.type(f"! {line} 2>&1")


@contextlib.contextmanager
def uninterrupted_writes(d, primary):
    d.start_psycopg(
        f"writer{clock.now():.0f}",
        f"host={primary.address} port={primary.port} user=app password={PASSWORD} client_encoding=UTF8",
    )
    try:
        d.await_writes()
        began = clock.now()
        yield
        gaps = d.gaps(began)
        print(f"longest interval without a commit: {gaps}")
        assert not d.errors(began) and not d.lost_commits() and max(gaps.values()) < 5
    finally:
        d.stop_writers()
        d.writers.clear()


def interrupt(host, line, before):
    """Runs the script of `line`, and hangs up when it reaches the command `before`."""
    trap = f'[ "$BASH_COMMAND" != "{before}" ] || {{ echo interrupted >&2; kill -HUP $$; }}'
    script = f"trap {shlex.quote(trap)} DEBUG; . ./{line.removeprefix('sh ')}"
    assert "interrupted" in host.fetch(shlex.join(["env", "--default-signal=HUP", "bash", "-Tc", script]), check=False)


def replace(d, survivor, old, address=None):
    """Runs `replace-host` and the commands that it prints, up to the change of the password. Returns the new host."""
    (third,) = set(d.members) - {survivor, old}
    new = d.successors.enter_context(NamedHost(old.engine, f"{old.name}n", *other_versions(), release=d.case.release))
    new.connect(old.network, address or old.address)
    new.port, directory = old.port, f"orders-{old.name}"
    wait([survivor], lambda: "not connected" in survivor.type("pg-witness raft members"))
    state = "cat /etc/pg-witness/config /etc/patroni/config.yml; patronictl -c /etc/patroni/config.yml show-config"
    before = survivor.type(state)
    output = survivor.type(f"pg-witness replace-host {old.name}" + (f"={address}" if address else ""))
    print(output)
    assert survivor.type(state) == before
    lines = [line for block in commands(output) for line in block]
    if d.case.tls:
        survivor.type("mkdir -p orders")
        survivor.put(d.folder / "orders/ca.key", "/root/orders/")
        survivor.type(lines.pop(0))
    (install,), updates = ([it for it in lines if it.endswith(script)] for script in ("install.sh", "update.sh"))
    for line in lines[: lines.index(install)]:
        new.type(line)
    d.last_steps = [f"cd {directory} && {it}" for it in lines[lines.index("sh password.sh") :]]
    survivor.engine("cp", f"{survivor.name}:/root/{directory}", d.folder)
    new.put(d.folder / directory / old.name, "/root/")
    new.put(d.package, "/root/")
    assert "this host " in refusal(survivor, f"sh {directory}/{old.name}/install.sh")
    if old is d.witness:
        new.type(install)
        d.witness = new
    else:
        new.type("install -D /dev/null /var/lib/postgresql/9/main/PG_VERSION")
        assert "must have no database" in refusal(new, install)
        new.type("rm -r /var/lib/postgresql")
        run_on_empty_server(d, new, install)
        d.servers[d.servers.index(old)] = new
    d.members[d.members.index(old)] = new
    if address:
        for host in (new, third):
            host.put(d.folder / directory / "update.sh", "/root/")
        assert "two surviving hosts" in refusal(new, updates[1])
        for host, line in zip((survivor, third), updates, strict=True):
            if d.case is CONVERTED_BY_RELEASE:
                interrupt(host, line, before="await 120 is_complete")
                interrupt(host, line, before="restart_and_rejoin")
            host.fetch(line)
        assert old.address not in survivor.type(state).split("\nbootstrap:")[0] + survivor.type(state.split(";")[1])
    d.await_redundancy("fast failover is armed")
    assert not any("partner_addrs" in host.type("pg-witness status -v || true") for host in d.members)
    return new


def complete_replacement(d, old):
    """Runs the remaining commands that `replace-host` has printed."""
    primary, standby = d.await_redundancy()
    change, *switchover = d.last_steps

    def alarms():
        statuses = (it("pg-witness", "status", "--json", check=False).stdout for it in d.members)
        return [not it or "unfinished-replacement" in it for it in statuses]

    assert all(alarms())
    with uninterrupted_writes(d, primary):
        for host in (standby, primary, d.witness):
            host.put(d.folder / f"orders-{old.name}", "/root/")
            host.type(change)
        wait(d.members, lambda: not any(alarms()))
    for line in switchover:
        assert d.await_redundancy()[0] is primary and "Successfully" in primary.type(line)


def check_return(d, survivor, old):
    """The old host joins the Raft group, but its PostgreSQL stays down."""
    directory = f"orders-{old.name}"
    old.power_on()
    wait([old], lambda: "already a node named" in old.type("journalctl -u patroni"))
    assert not old.sql("SELECT 1")
    assert "has returned" in refusal(survivor, f"sh {directory}/update.sh")
    old.cut_power()
    wait([survivor], lambda: "not connected" in survivor.type("pg-witness raft members"))
    survivor.fetch(f"sh {directory}/update.sh")
    d.await_redundancy("fast failover is armed")


def check_return_at_the_same_address(d, survivor, old):
    """While the network delivers the address to the old host, that host is accepted as the standby."""
    old.power_on()
    wait([survivor, old], lambda: old.sql("SELECT status FROM pg_stat_wal_receiver") == "streaming")
    assert survivor.sql("SELECT pg_is_in_recovery()") == "f"
    old.cut_power()


def test_lost_primary_is_replaced(d):
    old, survivor = d.await_redundancy()
    assert "no surviving server is the primary" in refusal(survivor, f"pg-witness replace-host {old.name}")
    assert "still responds" in refusal(old, f"pg-witness replace-host {survivor.name}")
    assert "on a surviving server" in refusal(d.witness, "pg-witness replace-host pg2")
    old.cut_power()
    d.await_promotion(survivor)
    address = None if d.case is CLUSTERS["debian_13_of_release"] else "10.0.5.1"
    with uninterrupted_writes(d, survivor):
        new = replace(d, survivor, old, address)
        if address:
            check_return(d, survivor, old)
    new.power_off()
    if not address:
        check_return_at_the_same_address(d, survivor, old)
    new.power_on()
    complete_replacement(d, old)
    assert d.await_redundancy()[0] is new
    new.type(f"patronictl -c /etc/patroni/config.yml switchover --force --candidate {name(survivor)}")
    assert d.await_redundancy("fast failover is armed")[0] is survivor
    survivor.cut_power()
    d.await_promotion(new)
    survivor.power_on()


def test_lost_witness_is_replaced(d):
    primary, standby = d.await_redundancy()
    assert "still responds" in refusal(primary, "pg-witness replace-host witness")
    d.witness.cut_power()
    with uninterrupted_writes(d, primary):
        replace(d, standby, d.witness, None if d.case is CONVERTED else "10.0.5.9")


def test_each_password_of_patroni_changes(d):
    hosts = roles(d)
    primary, standby = hosts["PRIMARY"], hosts["STANDBY"]
    logins = re.findall(r'username: (\w+)\s+password: "\w+"', primary.type("cat /etc/patroni/config.yml"))
    assert len(logins) == primary.type("cat /etc/patroni/config.yml").count("password:") >= 4
    with uninterrupted_writes(d, primary):
        # Both services have the user `patroni`. Only version 0.10.0 gives `postgres` a password, which nothing needs.
        for login in ("etcd3", "REST API", *(it for it in logins if it not in ("patroni", "postgres"))):
            d.change_password(login, secrets.token_hex(24))
    # The old primary needs the new passwords to rejoin.
    assert d.await_redundancy()[0] is primary
    primary.cut_power()
    d.await_promotion(standby)
    primary.power_on()


def test_quorum_is_recovered_and_the_old_members_return(d):
    hosts = roles(d)
    survivor, lost = hosts["SURVIVOR"], (hosts["OTHER_SERVER"], d.witness)
    assert d.follow("Choosing the primary", hosts, page=RECOVERY).count("timeline: 0") == 2
    for host in lost:
        host.cut_power()
    wait([survivor], lambda: "NO QUORUM" in survivor.type("pg-witness status || true"))
    assert "pg-witness recover orders" in refusal(survivor, "pg-witness replace-host witness")
    wait([survivor], lambda: survivor.sql("SELECT pg_is_in_recovery()") == "t")
    d.follow("Loss of quorum", hosts, page=RECOVERY)
    d.await_promotion(survivor)
    d.follow("If PostgreSQL does not finish its shutdown", hosts, page=RECOVERY)
    d.await_promotion(survivor)
    for host in lost:
        host.power_on()
        wait([host], lambda host=host: "reset" in host.type("pg-witness status || true"))
    d.follow("When an old member returns", hosts, {"OTHER_SERVER": name(lost[0])}, page=RECOVERY)
    lost[0].type("grep 'CREATE TABLE public.kept' ~postgres/before-reset.sql")
    wait(
        d.members,
        lambda: (
            "bootstrapped from leader"
            in lost[0].type("journalctl _SYSTEMD_INVOCATION_ID=$(systemctl show -P InvocationID patroni)")
        ),
    )


def reset_system_id(d, hosts):
    d.follow("Resetting the system ID", hosts, page=RECOVERY)
    assert d.await_redundancy()[0] is hosts["PRIMARY"]
    for server in d.servers:
        server.type('eval "$(pg-witness env)"; rm -rf "$PGDATA.old" /srv/*.old /srv/disk/*.old')


def test_standbys_data_is_kept(d):
    hosts = roles(d)
    d.follow("A reverted primary", hosts, page="manual-setup.md")
    hosts["STANDBY"].type("grep 'CREATE TABLE public.kept' standby.sql")
    d.follow("Keeping the standby's data", hosts, page="manual-setup.md")
    reset_system_id(d, hosts | {"PRIMARY": hosts["STANDBY"], "STANDBY": hosts["PRIMARY"]})


def test_cold_backup_is_restored(d):
    hosts = roles(d)
    d.follow("Restoring the data directory", hosts, steps=[1], page=RECOVERY)
    hosts["PRIMARY"].type('eval "$(pg-witness env)"; tar -cPf backup.tar "$PGDATA" /srv')
    d.follow("Restoring the data directory", hosts, steps=[2], page=RECOVERY)
    hosts["PRIMARY"].type("tar -xPf backup.tar --keep-old-files && rm backup.tar")
    reset_system_id(d, hosts)
