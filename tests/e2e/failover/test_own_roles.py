"""The passwords in a server's files open no session from a client's network."""

import json
import shlex

from framework import paths
from framework.patroni import layouts, replacement
from framework.patroni.administration import PAGE, await_redundancy, await_status, cut_power, shell, sql
from framework.patroni.cluster import APPLICATION_PASSWORD, await_that
from framework.patroni.host import WITNESS_CONFIG
from framework.patroni.installation import PROXY_PORT, print_haproxy_config
from framework.patroni.named import WithTls
from framework.patroni.options import LIGHT, OLDEST, Addon
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import scenario

from .test_encryption import await_new_connections
from .test_rolling_upgrade import ORDER, PreviousRelease, change_to

NEW = {**LIGHT, "fast_failover": True, "stall_failover": True}
CONFINING = ("manual-setup.md", "Confining the cluster's roles")


class WholeNetwork(Addon):
    """The clients' network contains the servers and the witness."""

    def adjust_command(self, command):
        command += ["--clients", f"{self.cluster.network.subnet}.0/24"]

    def customize(self, patroni, node):
        records = patroni["bootstrap"]["dcs"]["postgresql"]["pg_hba"]
        observer = records.pop()
        records.insert(0, observer)


def passwords(node):
    logins = node.settings()["postgresql"]["authentication"].values()
    probe = json.loads(node.host.path(WITNESS_CONFIG).read_text())["probe"]
    return {it["username"]: it["password"] for it in logins if "password" in it} | {probe["user"]: probe["password"]}


def log_in(host, login):
    """Returns the error, if any."""
    return host.shell(shlex.join(["psql", "-Xwc", "", login]), check=False).stderr


def await_confined(s):
    """Tries each password from a client, through its HAProxy, from the witness, and on a server's loopback."""
    primary = s.await_well()
    address = f"host={primary.machine.address}"
    routes = [
        (s.client_host, address),
        (s.client_host, f"host=127.0.0.1 port={PROXY_PORT}"),
        (s.witness.host, address),
    ]
    if not primary.settings()["postgresql"]["listen"].startswith("0.0.0.0"):
        routes.append((primary.host, "host=127.0.0.1"))

    def admitted():
        return [
            (route, role, kind)
            for role, password in passwords(primary).items()
            for host, route in routes
            for kind in ("false", "true", "database")
            if "pg_hba.conf rejects"
            not in log_in(host, f"{route} user={role} password={password} dbname=postgres replication={kind}")
        ]

    await_that(lambda: not admitted(), 30, lambda: str(admitted()))
    assert len(passwords(primary)) == 3
    assert not log_in(s.witness.host, f"{address} user={s.role} password={APPLICATION_PASSWORD}")


def admit_everybody(s):
    """Follows the manual. The record of the observer names its role, and so stays above the others."""
    observer = f"host postgres,{s.database} postgres {s.outside.address}/32 trust"
    shell(s.primary(), f"pg-witness config add dynamic 'postgresql.pg_hba={observer}'")
    for database in ("all", "replication"):
        words = {"app app 10.0.4.0/24": f"{database} all {s.network.subnet}.0/25"}
        Runbook(s, PAGE, "Admitting a client", words=words).run()


def fail_over_with_a_rewind(s):
    old = cut_power(s)
    await_redundancy(s)
    assert "pg_rewind exit code=0" in old.log.read_text()
    return old


@scenario(**NEW, addons=(WholeNetwork,), patroni=OLDEST, sslmode="verify-ca")
@scenario(**NEW, addons=(WholeNetwork, WithTls), sslmode="verify-full")
def test_new_cluster_admits_its_roles_only_from_the_servers(s, sslmode):
    assert sql(s.primary(), "SELECT rolpassword IS NULL FROM pg_authid WHERE rolname = 'postgres'") == "t"
    await_confined(s)
    admit_everybody(s)
    await_confined(s)
    assert all(f" {s.network.subnet}.0/{it}" in print_haproxy_config(s.primary()) for it in (24, 25))
    await_new_connections(s, sslmode)
    fail_over_with_a_rewind(s)
    await_confined(s)


@scenario(**NEW, formed=False)
def test_converted_cluster_admits_its_roles_only_from_the_servers(s):
    server = layouts.start_single_server(s, paths.POSTGRES_BIN)
    records = "host all all all scram-sha-256\nhost replication all all scram-sha-256"
    server.host.shell(f"echo '{records}' >> {layouts.CONFIGURATION}/pg_hba.conf")
    layouts.convert(s)
    await_confined(s)
    admit_everybody(s)
    await_confined(s)
    fail_over_with_a_rewind(s)


@scenario(**NEW, addons=(WholeNetwork, PreviousRelease))
def test_upgrade_step_confines_the_roles_of_the_previous_release(s):
    change_to(s, paths.pg_witness(), ORDER)
    primary, old = s.primary(), passwords(s.primary())
    logins = {it: f"host={primary.machine.address} user={it} password={old[it]} dbname=postgres" for it in old}
    assert len(logins) == 4 and not any(log_in(s.witness.host, it) for it in logins.values())
    s.begin()
    Runbook(s, *CONFINING).run()
    records = shell(primary, "pg-witness config get dynamic postgresql.pg_hba")
    Runbook(s, *CONFINING).run(through=2)
    assert shell(primary, "pg-witness config get dynamic postgresql.pg_hba") == records
    admit_everybody(s)
    await_confined(s)
    assert "password authentication failed" in log_in(s.witness.host, logins["postgres"])
    assert f" {s.network.subnet}.0/24" in print_haproxy_config(primary)
    s.await_unchanged(primary)
    await_new_connections(s, "verify-ca")

    lost = fail_over_with_a_rewind(s)
    lost.crash()
    # The successor gets this version.
    s.addons.remove(s.addon(PreviousRelease))
    replacement.replace(s, lost, is_moved=True)
    await_status(s, r"\(in sync\).*The write check commits")
    await_confined(s)
