"""Servers under systemd with different default locales, automatic updates, and a volume that is not mounted."""

import pytest
from contract.releases import LATEST
from framework.paths import ROOT

from release.packages.conversion import APT, empty_hosts
from release.packages.new_cluster import Case, set_up, wait

pytestmark = pytest.mark.timeout(1800)

CASES = {"new": Case(12, at_once=True), "released": Case(12, "--tls", at_once=True, generator=LATEST)}
LOCALES = {"pg1": "de_DE", "pg2": "sv_SE"}
HOME = "/var/lib/postgresql"


@pytest.fixture(scope="module", params=CASES)
def d(request, engine, today, tmp_path_factory):
    with empty_hosts(engine, CASES[request.param], today, tmp_path_factory.mktemp("system")) as made:
        for server in made.servers:
            name = LOCALES[server.name]
            server.type(
                f"apt update && {APT} locales && echo '{name}.UTF-8 UTF-8' > /etc/locale.gen && locale-gen && "
                f"update-locale LANG={name}.UTF-8 && systemctl daemon-reexec"
            )
        set_up(made.case, made.members, today, made.folder)
        made.await_redundancy()
        yield made


def test_standby_has_the_locales_of_the_primary(d):
    primary, standby = d.await_redundancy()
    assert f"LANG={standby.sql('SHOW lc_collate')}\n" in primary.type("cat /etc/default/locale")
    assert primary.sql("CREATE DATABASE french TEMPLATE template0 LOCALE 'fr_FR.UTF-8'")
    wait(d.members, lambda: standby.sql("SELECT 1", "french") == "1")


def test_locale_outside_the_archive_survives_an_update(d):
    command = "localedef --no-archive"
    assert f"`{command}`" in (ROOT / "src/manual/getting-started.md").read_text()
    for server in d.await_redundancy():
        server.type(f"{command} -i de_DE -f UTF-8 de_XX.UTF-8")
        server.fetch("apt-get install -y --reinstall locales-all")
        assert "1,00" in server.sql("SET lc_monetary = 'de_XX.UTF-8'; SELECT 1::money")


def test_script_names_the_custom_locale_that_it_spares(d):
    d.outside.put(ROOT / "src/cli/new_cluster/script/functions.sh", "/root/")
    note = d.outside.type(". ./functions.sh; install_all_locales C.utf8 de_XX.UTF-8")
    assert note.split("would delete:")[1].split() == ["de_XX.UTF-8"]


def test_only_a_manual_upgrade_replaces_postgresql(d):
    _, standby = d.await_redundancy()

    def outdated():
        return {it for it in ("postgresql-15", "hostname") if standby.type(f"dpkg-query -W {it}").strip().endswith("~")}

    standby.type(f"{APT} unattended-upgrades")
    # With a tilde, the installed version is older than that of the archive.
    standby.type(r"sed -Ei '/^Package: (postgresql-15|hostname)$/,/^$/s/^Version: .*/&~/' /var/lib/dpkg/status")
    standby.fetch("unattended-upgrade")
    assert outdated() == {"postgresql-15"}
    d.follow("Updating by hand", {"HOST": standby, "WITNESS": d.witness}, page="manual-setup.md")
    assert not outdated()


def test_patroni_does_not_start_without_its_volume(d):
    _, standby = d.await_redundancy()
    # The data moves to a volume, and an old copy remains below the mount point. In a container, systemd ignores a device in fstab.
    standby.type(
        f"systemctl stop patroni && cp -a {HOME} /srv/volume && echo '/srv/absent.img {HOME} ext4 nofail 0 0' > /etc/fstab"
    )
    standby.cut_power()
    standby.power_on()
    wait(
        d.members,
        lambda: (
            "inactive"
            in standby.type("systemctl is-system-running --wait >/dev/null; systemctl is-active patroni || true")
        ),
    )
    assert standby("systemctl", "start", "patroni", check=False).returncode != 0
    standby.type(
        f"echo '/srv/volume {HOME} none bind 0 0' > /etc/fstab && systemctl daemon-reload && systemctl start patroni"
    )
    d.await_redundancy()


@pytest.mark.parametrize(
    ("fault", "error"),
    [("chown root", "keyfile=/etc/patroni/"), ("chmod 644", "FATAL: private key file")],
    ids=["Patroni", "PostgreSQL"],
)
def test_status_quotes_the_error_from_the_journal(d, fault, error):
    _, standby = d.await_redundancy()
    # A translated log is not quoted.
    standby.type("patronictl -c /etc/patroni/config.yml edit-config --force -p lc_messages=C")
    standby.type(f"{fault} /etc/patroni/*.key && systemctl restart patroni")
    wait(d.members, lambda: error in standby.type("pg-witness status || true"))
    standby.type("chown postgres /etc/patroni/*.key && chmod 600 /etc/patroni/*.key")
    d.await_redundancy()
