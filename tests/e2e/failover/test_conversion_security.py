"""The certificate of a converted server, and the secrets of its `pg_hba.conf`."""

import json
import re

import pytest
import yaml
from framework import paths
from framework.certificates import Authority
from framework.patroni import layouts, replacement
from framework.patroni.cluster import await_that
from framework.patroni.host import SCOPE
from framework.patroni.layouts import CONFIGURATION, DATA
from framework.patroni.runbook import Runbook
from framework.patroni.scenario import scenario

from e2e.probe.postgres import majors

from .test_conversion_plan import ETC, INSTANCE, RESTART, host, plan, server, sql  # noqa: F401
from .test_encryption import (
    RECOMMENDED,
    await_new_connections,
    await_presented,
    fail_over_and_rewind,
    is_encrypted,
    self_signed,
)

LDAP = "host all directory all ldap ldapserver=127.0.0.1 ldapbasedn=x ldapbinddn=y"
RADIUS = 'host all dialup all radius radiusservers="127.0.0.1,127.0.0.2"'
RULES = "SELECT type, user_name, auth_method, options, error FROM pg_hba_file_rules"
OWN = "/etc/ssl/own"


def replace_standby(s, prepare=lambda new, directory: None):
    def install(new, directory):
        replacement.install_files(new, directory)
        prepare(new, directory)
        layouts.copy_layout(new, directory)

    old = s.standby()
    old.crash()
    new, directory = replacement.replace(s, old, is_moved=True, install=install)
    replacement.change_password(s, directory)
    replacement.assert_only_the_new_password_works(s, directory)
    return new


@scenario(**RECOMMENDED, formed=False)
def test_server_without_ssl_gets_the_key_and_publishes_no_secret(s):
    def assert_secret_is_private():
        for node in s.nodes.values():
            assert "ldapbindpasswd=hush #1" in s.query(node, RULES)
            assert "directory" in (config := json.dumps(node.ask_rest_api("/config"))) and "hush" not in config
            assert node.host.shell("stat -c '%U %a' /etc/patroni/hba-1.secret").stdout == "postgres 600\n"
        assert not s.witness.host.shell("grep -rl hush /var/lib/pg-witness /etc/pg-witness", check=False).stdout
        assert "directory" in (stored := s.witness.host.shell("pg-witness dcs get config").stdout)
        assert "hush" not in stored

    def assert_key_needs_no_restart():
        assert s.query(first, "SHOW ssl_cert_file") == "/etc/patroni/cluster.crt"

    first = layouts.start_single_server(s, paths.POSTGRES_BIN)
    first.host.shell(f"""echo '{LDAP} ldapbindpasswd="hush #1" # was hush0' >> {CONFIGURATION}/pg_hba.conf""")
    layouts.convert(s, before_restart=assert_key_needs_no_restart)
    assert "ssl is turned on" in s.printed and "hush" not in s.printed
    await_new_connections(s, "verify-ca")
    await_presented(s, s.generated / "pg1/cluster.crt", "verify-ca")
    assert [is_encrypted(s, it, "sslmode=disable") for it in s.nodes.values()] == ["f", "f"]
    assert_secret_is_private()
    fail_over_and_rewind(s)
    assert_secret_is_private()
    s.patronictl("reinit", "--force", "--wait", SCOPE, first.name, limit_s=120)
    s.await_well()
    assert_secret_is_private()
    new = replace_standby(s)
    assert_secret_is_private()

    Runbook(s, "existing-server.md", "Secrets in pg_hba", words={"SECRET": "later"}).run()
    edit = "sed -i s/hba-1.secret/ldap.secret/"
    new.host.install("/usr/local/bin/editor", f'#!/bin/sh\n{edit} "$1"\n', mode="755")
    new.host.shell("EDITOR=editor patronictl edit-config --force")
    await_that(lambda: all("ldapbindpasswd=later" in s.query(it, RULES) for it in s.nodes.values()), 30, "the secret")
    s.switch_over(s.primary(), new)


@scenario(**RECOMMENDED, formed=False, sslmode=["verify-full", "require"])
def test_own_certificate_of_a_converted_server_survives_its_renewal_and_a_failover(s, sslmode):
    """The certificate with a CA is outside the data directory, and the self-signed one has PostgreSQL's default path."""
    authority, has_ca = Authority(s.folder), sslmode == "verify-full"
    directory = OWN if has_ca else DATA

    def install(node, pair):
        node.host.shell(f"""set -e; umask 022; mkdir -p {directory}; cd {directory}
            install -o postgres -m 600 {pair[0]} server.crt; install -o postgres -m 600 {pair[1]} server.key""")

    def renew(*nodes):
        shared = self_signed(s.folder)
        for node in nodes:
            install(node, authority.issue(node.name, node.machine.address) if has_ca else shared)
        return (authority.cert,) if has_ca else (shared[0], "verify-ca")

    def prepare_successor(new, generated):
        if has_ca:
            install(new, authority.issue("old", s.first_addresses["pg1"]))
            (check,) = re.findall(r"(?m)^require_certificate .*", (generated / "install.sh").read_text())
            refusal = new.host.shell(f"cd {generated}; . ./functions.sh; {check}", check=False)
            assert f"must be a valid certificate for {new.machine.address}" in refusal.stderr, refusal
            renew(new)

    first = layouts.start_single_server(s, paths.POSTGRES_BIN)
    trusted = renew(*s.nodes.values()) if has_ca else renew(first)
    settings = ["ssl = on"]
    if has_ca:
        first.host.shell(f"cp {authority.cert} {OWN}/root.crt")
        settings += [f"ssl_cert_file = '{OWN}/server.crt'", f"ssl_key_file = '{OWN}/server.key'"]
    else:
        # libpq would verify with this file, which is meant for another server.
        first.host.shell(
            f"install -D -m 644 {authority.cert} ~postgres/.postgresql/root.crt; chmod 755 ~postgres/.postgresql"
        )
    first.host.shell(sql(*(f"ALTER SYSTEM SET {it}" for it in settings), "SELECT pg_reload_conf()"))
    await_that(lambda: s.query(first, "SHOW ssl", "postgres") == "on", 10, "the reload")
    layouts.convert(s)
    assert ("WARNING: your certificate" in s.printed) != has_ca and "server.crt stays" in s.printed
    await_presented(s, *trusted)
    await_new_connections(s, sslmode)
    assert [is_encrypted(s, it, "sslmode=disable") for it in s.nodes.values()] == ["f", "f"]

    trusted = renew(*s.nodes.values())
    for node in s.nodes.values():
        s.query(node, "SELECT pg_reload_conf()")
    await_presented(s, *trusted)
    fail_over_and_rewind(s)
    await_new_connections(s, sslmode)
    replace_standby(s, prepare_successor)
    await_presented(s, *trusted)
    await_new_connections(s, sslmode)


@pytest.mark.long
@pytest.mark.parametrize("major", [it for it in majors() if it >= 14])
def test_each_version_reads_the_same_secrets_from_their_files(host, major):  # noqa: F811
    data, as_postgres = "/var/lib/postgresql/data", f"runuser -u postgres -- {majors()[major]}"
    host.shell(f"""set -e; rm -rf /etc/postgresql/*; {as_postgres}/initdb --no-sync -A peer {data}
        {as_postgres}/pg_ctl start -D {data} -l {data}/log -o '-k /var/run/postgresql'""")
    records = [f'{RADIUS} radiussecrets="""hush a"",hush"']
    if "--with-ldap" in host.shell(sql("SELECT setting FROM pg_config")).stdout:
        options = [
            'ldapbindpasswd="hush #,""1" # hush',
            "ldapbindpasswd=hush\\ ldapport=1",
            'ldapport=1,"ldapbindpasswd=hush"',
        ]
        records += [f"{LDAP} {it}" for it in options]
    file = host.path(f"{data}/pg_hba.conf")
    file.write_text("\n".join(["local all all peer", *records, ""]))
    before = host.shell(sql(RULES)).stdout
    assert before.count("hush") > len(records), before
    if major >= 16:
        host.install(f"{data}/more.conf", "hostssl all all all trust\n", "postgres")
        file.write_text(file.read_text() + "include more.conf\n")
        assert f"line 1 of {data}/more.conf: hostssl all all all trust" in plan(host).stderr
        host.path(f"{data}/more.conf").write_text("")
    assert (done := plan(host)).returncode == 0, done
    generated = "/var/lib/orders/pg1"
    text = host.path(f"{generated}/patroni.yml").read_text()
    assert "hush" not in text + done.stdout
    host.shell(f"install -d /etc/patroni; install -o postgres {generated}/*.secret /etc/patroni")
    file.write_text("\n".join(yaml.safe_load(text)["bootstrap"]["dcs"]["postgresql"]["pg_hba"]))
    assert before in host.shell(sql(RULES)).stdout


@pytest.mark.long
def test_snakeoil_certificate_is_kept_by_the_steps_of_the_plan(server):  # noqa: F811
    assert "instead of Debian's snakeoil certificate" in plan(server).stdout
    for setting, file in (("cert", "certs/ssl-cert-snakeoil.pem"), ("key", "private/ssl-cert-snakeoil.key")):
        server.shell(f"install -o postgres -m 600 /etc/ssl/{file} {ETC}/{setting}")
        server.shell(f"pg_conftool {INSTANCE} set ssl_{setting}_file {ETC}/{setting}")
    server.shell(RESTART)
    assert f"your certificate {ETC}/cert stays, but the servers cannot verify it" in plan(server).stdout


@pytest.mark.long
def test_ca_of_the_system_verifies_a_certificate_whose_key_has_a_passphrase(server, tmp_path):  # noqa: F811
    authority, bundle = Authority(tmp_path), "/etc/ssl/certs/ca-certificates.crt"
    pair = authority.issue("pg1", server.machine.address)
    settings = {"ssl_cert_file": f"{ETC}/cert", "ssl_key_file": f"{ETC}/key", "ssl_passphrase_command": "echo hush"}
    server.shell(f"""set -e; install -m 644 {pair.cert} {ETC}/cert
        openssl pkey -in {pair.key} -aes128 -passout pass:hush | install -o postgres -m 600 /dev/stdin {ETC}/key""")
    server.shell(sql(*(f"ALTER SYSTEM SET {name} = '{it}'" for name, it in settings.items())) + f"; {RESTART}")
    assert "because its root CA is neither" in plan(server).stdout
    server.shell(f"cat {authority.cert} >> {bundle}")
    assert "verify each other with its CA" in plan(server).stdout
    patroni = yaml.safe_load(server.path("/var/lib/orders/pg2/patroni.yml").read_text())
    assert patroni["postgresql"]["authentication"]["replication"]["sslrootcert"] == bundle
    for name, status in (("pg1", 0), ("pg2", 1)):
        script = server.path(f"/var/lib/orders/{name}/install.sh").read_text()
        (check,) = re.findall(r"(?m)^require_certificate .*", script)
        done = server.shell(f"cd /var/lib/orders/{name}; . ./functions.sh; {check}", check=False)
        assert done.returncode == status, done
