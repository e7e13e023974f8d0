"""What `new-cluster` reads from its own host, against a real PostgreSQL in Debian's layout. Each refusal's remedy is executed."""

import re
import shlex

import pytest
import yaml
from framework import paths
from framework.network import Network
from framework.patroni.host import Host
from framework.patroni.options import NEWEST
from framework.process import Process, await_that

pytestmark = pytest.mark.long

INSTANCE = f"{paths.POSTGRES_MAJOR} main"
ETC, DATA = (f"{parent}/postgresql/{paths.POSTGRES_MAJOR}/main" for parent in ("/etc", "/var/lib"))
RESTART = f"pg_ctlcluster {INSTANCE} restart"
SSL_OFF = f"pg_conftool {INSTANCE} set ssl off; {RESTART}"


def sql(*statements):
    return "runuser -u postgres -- psql -XAt " + " ".join(f"-c {shlex.quote(it)}" for it in statements)


@pytest.fixture
def host(tmp_path):
    with Network("c") as network:
        machine = network.machine("pg1", 11)
        made = Host(machine, tmp_path, NEWEST)
        made.machine = machine
        yield made
        made.close()


@pytest.fixture
def server(host):
    host.shell(
        f"rm -rf /etc/postgresql/*; mount -t tmpfs tmpfs /var/log; pg_createcluster --start {INSTANCE} -- --no-sync"
    )
    return host


def plan(host, options="--existing", hosts="pg1=HERE pg2=10.0.2.1 witness=10.0.3.9"):
    hosts = hosts.replace("HERE", host.machine.address)
    return host.shell(f"cd /var/lib; rm -rf orders; pg-witness new-cluster orders {hosts} {options}", check=False)


def move_wal(target):
    return f"pg_ctlcluster {INSTANCE} stop; mv $(realpath {DATA}/pg_wal) {target}; ln -sfT {target} {DATA}/pg_wal; pg_ctlcluster {INSTANCE} start"


#: The command that makes each variation, words of its refusal, and the remedy if the refusal has no command.
REFUSED = {
    "pg_hba.conf of root": (f"chown root {ETC}/pg_hba.conf", "pg_hba.conf", None),
    "directory of root": (f"chown root: {ETC}", "does not belong to postgres", None),
    "data file of root": (f'touch "{DATA}/it\'s mine"', "mine", None),
    "home of root": ("chown root: /var/lib/postgresql", "change /var/lib/postgresql,", None),
    "read-only key": (f"install -o postgres -m 400 /dev/null {DATA}/server.key", "overwrite", None),
    "linked key": (f"ln -s /etc/hostname {DATA}/server.key", "is a symbolic link", None),
    "full_page_writes": (f"pg_conftool {INSTANCE} set full_page_writes off; {RESTART}", "could not be rewound", None),
    "altered certificate": (sql("ALTER SYSTEM SET ssl_key_file = 'a.key'"), "override the cluster's certificate", None),
    "dormant hostssl": (
        f"{SSL_OFF}; echo 'hostssl all all all radius radiusservers=127.0.0.1 radiussecrets=hush' >> {ETC}/pg_hba.conf",
        "pg_hba.conf: hostssl all all all radius. To keep",
        f"sed -i /^hostssl/d {ETC}/pg_hba.conf",
    ),
    "hostnossl": (
        f"{SSL_OFF}; sed -i '1i hostnossl all all all reject' {ETC}/pg_hba.conf",
        "bypass a record in line 1",
        f"sed -i s/^hostnossl/host/ {ETC}/pg_hba.conf",
    ),
    "dormant CA": (
        f"pg_conftool {INSTANCE} set ssl_ca_file missing.crt; {SSL_OFF}",
        "activate ssl_ca_file",
        f"pg_conftool {INSTANCE} remove ssl_ca_file; {RESTART}",
    ),
    "altered ssl": (f"{sql('ALTER SYSTEM SET ssl = off')}; {RESTART}", "ALTER SYSTEM has set it", None),
    "invalid setting": (f"echo 'work_mem = much' > {ETC}/conf.d/a.conf", "work_mem", f"rm {ETC}/conf.d/a.conf"),
    "invalid record": (
        f"sed -i '1i host all' {ETC}/pg_hba.conf",
        "line 1 of pg_hba.conf",
        f"sed -i 1d {ETC}/pg_hba.conf",
    ),
    "pg_wal in a directory of root": (
        move_wal("/var/lib/wal"),
        "move the WAL into a subdirectory",
        move_wal("/var/lib/postgresql/wal"),
    ),
    "no room for WAL": (
        f"pg_conftool {INSTANCE} set max_wal_size 20GB; {RESTART}",
        "lower max_wal_size",
        f"pg_conftool {INSTANCE} set max_wal_size 2GB; {RESTART}",
    ),
    "ident_file": (
        f"mv {ETC}/pg_ident.conf /etc; pg_conftool {INSTANCE} set ident_file /etc/pg_ident.conf; {RESTART}",
        "move the file there",
        f"mv /etc/pg_ident.conf {ETC}; pg_conftool {INSTANCE} remove ident_file; {RESTART}",
    ),
}


@pytest.mark.parametrize("variation", REFUSED)
def test_server_is_refused_until_the_remedy_has_run(server, variation):
    change, words, remedy = REFUSED[variation]
    server.shell(change)
    refusal = plan(server, "--existing --tls")
    assert refusal.returncode == 1 and words in refusal.stderr and not server.path("/var/lib/orders").exists(), refusal
    assert "hush" not in refusal.stderr
    if not remedy:
        command = re.search(r" run (.*)", refusal.stderr)[1]
        remedy = sql(*command.split(" and ")) if command.startswith("ALTER") else command
    server.shell(remedy)
    accepted = plan(server, "--existing --tls")
    assert accepted.returncode == 0, accepted


def test_postgresql_reads_the_same_rules_from_the_carried_records(server):
    file = server.path(f"{ETC}/pg_hba.conf")
    file.write_text(
        file.read_text()
        + '#host all old \\\n  10.1.0.0/16 md5\nhost all new\\\r\n  10.2.0.0/16 md5\nhostssl\tall "a\tb" 10.3.0.0/16 md5\n'
    )
    # A setting that awaits a restart does not keep PostgreSQL from starting.
    server.shell(f"{RESTART}; pg_conftool {INSTANCE} set shared_buffers 64MB")
    rules = sql("SELECT type, database, user_name, address, auth_method, error FROM pg_hba_file_rules")
    before = server.shell(rules).stdout
    assert plan(server).returncode == 0
    patroni = yaml.safe_load(server.path("/var/lib/orders/pg1/patroni.yml").read_text())
    file.write_text("\n".join(patroni["bootstrap"]["dcs"]["postgresql"]["pg_hba"]))
    assert before in server.shell(rules).stdout


@pytest.mark.parametrize("through", ["/run/postgresql", "127.0.0.1", "HERE"])
def test_plan_names_local_sessions_and_overriding_settings(server, tmp_path, through):
    server.shell(
        f"pg_conftool {INSTANCE} set listen_addresses '*'; sed -i '1i host shop all all trust' {ETC}/pg_hba.conf; {RESTART}"
    )
    through = through.replace("HERE", server.machine.address)
    assert "WARNING" not in plan(server).stdout
    server.shell(sql("ALTER SYSTEM SET work_mem = '8MB'", "CREATE DATABASE shop"))
    Process(["sh", "-c", sql("SELECT pg_sleep(60)") + f" -h {through} shop"], tmp_path / "session", server.machine)
    await_that(lambda: "do not follow the primary: postgres in shop." in plan(server).stdout, 30, lambda: plan(server))
    assert "on both servers: work_mem." in plan(server).stdout


@pytest.mark.parametrize("name, option", [("pg1", "--prepare"), ("witness", "--prepare"), ("pg2", "--help")])
def test_script_refuses_an_unknown_option_first(server, name, option):
    assert plan(server).returncode == 0
    refusal = server.shell(f"sh /var/lib/orders/{name}/install.sh {option}", check=False)
    assert (refusal.returncode, refusal.stdout) == (1, "") and f"install.sh: {option}: " in refusal.stderr, refusal


def test_existing_server_must_be_named_first(server):
    refusal = plan(server, hosts="pg2=10.0.2.1 pg1=HERE witness=10.0.3.9")
    assert refusal.returncode == 1 and "lacks the address 10.0.2.1" in refusal.stderr, refusal


@pytest.mark.parametrize(
    "system, hosts, options, expected",
    [
        (13, "pg1=10.0.1.1 pg2=HERE witness=10.0.3.9", "", "17 on Debian 13"),
        (13, "pg1=HERE pg2=10.0.2.1 witness=10.0.3.9", "--postgresql 15", "15 on Debian 13"),
        (13, "pg1=HERE pg2=10.0.2.1 witness=10.0.3.9", "--os debian-12", "15 on Debian 12"),
        (13, "pg1=10.0.1.1 pg2=10.0.2.1 witness=HERE", "", "15 on Debian 12"),
        (15, "pg1=HERE pg2=10.0.2.1 witness=10.0.3.9", "", "19 on Debian 15"),
        (11, "pg1=10.0.1.1 pg2=10.0.2.1 witness=HERE", "", "15 on Debian 12"),
        (11, "pg1=HERE pg2=10.0.2.1 witness=10.0.3.9", "", "15 on Debian 12"),
    ],
)
def test_server_supplies_the_default_system(host, system, hosts, options, expected):
    host.shell(f"rm /etc/os-release; printf 'ID=debian\\nVERSION_ID={system}\\n' > /etc/os-release")
    output = plan(host, options, hosts).stdout
    assert f"PostgreSQL {expected}" in output
    assert ("help other-systems" in output.splitlines()[0]) == (system == 11 and "pg1=HERE" in hosts)
