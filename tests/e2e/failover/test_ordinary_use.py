"""Ordinary applications and tuning work on the README's cluster, also after a failover."""

from framework.patroni.administration import PAGE, README, await_status, cut_power, shell, sql
from framework.patroni.cluster import APPLICATION_PASSWORD, await_that
from framework.patroni.options import LIGHT, Addon
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import scenario


def setting_of_each(s, name):
    return {sql(node, f"SHOW {name}") for node in s.nodes.values()}


def restart(s, name, value):
    book = Runbook(s, PAGE, "Changing a setting", words={"shared_buffers": name, "256MB": value})
    book.skip(through=1)
    book.run()


class DebianHostsFile(Addon):
    """localhost has both addresses, as after an installation of Debian."""

    def prepare_host(self, member):
        member.host.shell("echo '::1 localhost' >> /etc/hosts")


@scenario(**LIGHT, addons=(DebianHostsFile,))
def test_localhost_requires_a_password(s):
    for node in s.nodes.values():
        for host in ("localhost", "127.0.0.1", "::1"):
            login = f"psql -XAtw -h {host} -U app -c 'SELECT 1' app"
            assert shell(node, f"PGPASSWORD={APPLICATION_PASSWORD} {login}") == "1"
            assert "no password supplied" in node.host.shell(login, check=False).stderr


@scenario(**README)
def test_pg_cron_runs_its_job_after_a_failover(s):
    book = Runbook(s, PAGE, "Scheduling jobs with pg_cron")
    book.run(through=2)
    restart(s, "shared_preload_libraries", "pg_cron")
    book.run()

    def await_job():
        primary = s.await_well()
        since = sql(primary, "SELECT now()")
        runs = f"SELECT status FROM cron.job_run_details WHERE start_time > '{since}' AND end_time IS NOT NULL"
        assert await_that(lambda: sql(primary, runs, database="app"), 90, "a job", every_s=2) == "succeeded"

    await_job()
    cut_power(s)
    await_job()
    await_status(s, "differs|cannot load", is_present=False)


@scenario(**README)
def test_plain_status_prints_the_command_for_a_max_wal_size_above_wal_keep_size(s):
    primary = s.primary()
    shell(primary, "patronictl -c /etc/patroni/config.yml edit-config --force -p max_wal_size=512GB")
    await_status(s, "wal_keep_size=524288MB")
    assert s.witness.host.shell("pg-witness status --nagios", check=False).returncode == 0
    (command,) = [it for it in shell(primary, "pg-witness status").splitlines() if "wal_keep_size=" in it]
    primary.host.shell(command)
    await_status(s, "wal_keep_size", is_present=False)
    await_that(lambda: setting_of_each(s, "wal_keep_size") == {"512GB"}, 30, "the new setting")
