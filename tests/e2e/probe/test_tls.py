"""The probe against PostgreSQL with TLS. Where libpq has the same settings, psql is the reference."""

import os
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from framework import paths
from framework.certificates import Authority, Identity
from framework.process import await_that

from e2e.probe.postgres import Server

pytestmark = pytest.mark.long

SSLMODES = ("disable", "allow", "prefer", "require", "verify-ca", "verify-full")
SCRAM = "all all all scram-sha-256"

# The commands of "Creating Certificates" in PostgreSQL's manual, with localhost as the host's name.
SELF_SIGNED = """
openssl req -new -x509 -days 365 -nodes -text -out server.crt -keyout server.key -subj "/CN=localhost"
cp server.crt root.crt
"""
ROOT = """
openssl req -new -nodes -text -out root.csr -keyout root.key -subj "/CN=root.yourdomain.com"
openssl x509 -req -in root.csr -text -days 3650 -extfile /etc/ssl/openssl.cnf -extensions v3_ca \
  -signkey root.key -out root.crt
openssl req -new -nodes -text -out server.csr -keyout server.key -subj "/CN=localhost"
"""
ROOT_AND_SERVER = (
    ROOT
    + """
openssl x509 -req -in server.csr -text -days 365 -CA root.crt -CAkey root.key -CAcreateserial -out server.crt
"""
)
WITH_INTERMEDIATE = (
    ROOT
    + """
openssl req -new -nodes -text -out intermediate.csr -keyout intermediate.key -subj "/CN=intermediate.yourdomain.com"
openssl x509 -req -in intermediate.csr -text -days 1825 -extfile /etc/ssl/openssl.cnf -extensions v3_ca \
  -CA root.crt -CAkey root.key -CAcreateserial -out intermediate.crt
openssl x509 -req -in server.csr -text -days 365 -CA intermediate.crt -CAkey intermediate.key -CAcreateserial \
  -out server.crt
cat intermediate.crt >> server.crt
"""
)

Ask = Callable[..., dict[str, Any]]


@pytest.fixture
def secured(make: Callable[[], Server], authority: Authority) -> Server:
    """A server with a certificate for 127.0.0.1 and only `hostssl`, which is not started yet."""
    server = make()
    server.use_tls(authority.issue("server", "127.0.0.1"))
    server.hba(f"hostssl {SCRAM}")
    return server


def psql_uses_tls(server: Server, host: str, options: dict[str, object]) -> bool | None:
    """Returns None if psql cannot log in."""
    settings = {"host": host, "port": server.port, "user": "scrammer", "dbname": "postgres", **options}
    done = subprocess.run(
        [
            paths.POSTGRES_BIN / "psql",
            "-XAtc",
            "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()",
            " ".join(f"{name}={value}" for name, value in settings.items()),
        ],
        env={"PGPASSWORD": "pass word", "HOME": "/nonexistent"},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    return {"t": True, "f": False}.get(done.stdout.strip())


@pytest.fixture
def like_psql(ask: Ask, password: Path) -> Ask:
    """Logs in with the probe and with psql, and asserts that both succeed or fail, with the same transport."""

    def compare(server: Server, host: str = "127.0.0.1", **options: object) -> dict[str, Any]:
        said = ask(server.url(host), user="scrammer", password_file=password, **options)
        uses_tls = said["tls"] != "off" if said["login"] == "primary" else None
        assert uses_tls == psql_uses_tls(server, host, options), (options, said)
        return said

    return compare


def await_probes(server: Server, count: int) -> None:
    await_that(lambda: server.output().count("connection received") >= count, 30, server.output)


@pytest.mark.parametrize(
    "has_tls, line, expected",
    [
        (False, "host", ["off", "off", "off", "tls-failed", "tls-failed", "tls-failed"]),
        (True, "host", ["off", "off", "unverified", "unverified", "verified", "verified"]),
        (True, "hostssl", ["28000", "unverified", "unverified", "unverified", "verified", "verified"]),
        (True, "hostnossl", ["off", "off", "off", "28000", "28000", "28000"]),
    ],
    ids=["no-tls", "host", "hostssl", "hostnossl"],
)
def test_each_sslmode_connects_as_psql_does(secured, authority, like_psql, has_tls, line, expected):
    secured.set(ssl="on" if has_tls else "off")
    secured.hba(f"{line} {SCRAM}")
    secured.start()
    results = []
    for mode in SSLMODES:
        said = like_psql(secured, sslmode=mode, **({"sslrootcert": authority.cert} if "verify" in mode else {}))
        results.append(said["tls"] if said["login"] == "primary" else said["sqlstate"] or said["answer"])
        assert said["health"] == ("unknown" if said["answer"] == "tls-failed" else "healthy"), said
    assert results == expected


def test_hostssl_server_logs_nothing_at_default_settings(server, authority, ask, password):
    server.use_tls(authority.issue("server", "127.0.0.1", key="rsa"))
    server.hba(f"hostssl {SCRAM}")
    server.set(log_connections="off", log_disconnections="off")
    server.start()
    before = server.output()
    # Before release 13, PostgreSQL logs a missing role also if the client sends no password.
    said = ask(server.url(), user="no_such_role" if server.major >= 13 else "scrammer")
    assert (said["text"], said["tls"], said["tls_failure"]) == ("asked for SCRAM-SHA-256", "unverified", None)
    said = ask(server.url(), user="scrammer", password_file=password, sslmode="verify-full", sslrootcert=authority.cert)
    assert (said["login"], said["tls"]) == ("primary", "verified"), said
    # A smart shutdown waits for the backends, so the log is then complete.
    server.stop(signal.SIGTERM)
    added = server.output()[len(before) :].splitlines()
    assert "database system is shut down" in added[-1]
    assert [
        line
        for line in added
        if f"[{server.pid}]" not in line and "shutting down" not in line and "checkpoint" not in line
    ] == []


def test_rejected_login_is_reported(secured, ask, password, tmp_path):
    secured.start()
    said = ask(secured.url(), user="scrammer", password_file=password, sslmode="disable")
    assert said["answer"] == "accepting"
    assert said["login"].startswith("refused: ") and "no encryption" in said["login"], said
    wrong = tmp_path / "wrong"
    wrong.write_text("another")
    said = ask(secured.url(), user="scrammer", password_file=wrong)
    assert (said["answer"], said["tls"]) == ("accepting", "unverified")
    assert said["login"].endswith("(SQLSTATE 28P01)"), said


@pytest.mark.parametrize("line, sslmode", [("hostnossl", "prefer"), ("hostssl", "allow")])
def test_fallback_is_remembered(secured, watch, line, sslmode):
    secured.hba(f"{line} {SCRAM}")
    secured.start()
    answers = watch(secured.url(), interval=0.2, sslmode=sslmode)
    await_probes(secured, 8)
    assert secured.output().count("FATAL") == 1, secured.output()
    assert answers() == ["accepting"]


def test_probe_returns_to_tls_when_plain_text_is_no_longer_admitted(secured, watch, password):
    secured.hba(f"hostnossl {SCRAM}")
    secured.start()
    answers = watch(secured.url(), interval=0.2, user="scrammer", password_file=password)
    await_that(lambda: "connection authorized" in secured.output(), 30, secured.output)
    secured.hba(f"hostssl {SCRAM}")
    await_that(lambda: secured.output().count("SSL enabled") >= 3, 30, secured.output)
    assert secured.output().count("FATAL") == 2, secured.output()
    assert answers() == ["accepting"]


@pytest.mark.parametrize(
    "recipe", [SELF_SIGNED, ROOT_AND_SERVER, WITH_INTERMEDIATE], ids=["self-signed", "root", "intermediate"]
)
def test_certificates_of_the_postgresql_manual_are_verified_as_psql_does(
    secured, authority, like_psql, tmp_path, recipe
):
    subprocess.run(["sh", "-ec", recipe], cwd=tmp_path, check=True, capture_output=True)
    secured.use_tls(Identity(tmp_path / "server.crt", tmp_path / "server.key"))
    secured.start()
    root = tmp_path / "root.crt"
    for host, sslmode, ca, is_accepted in [
        ("localhost", "verify-full", root, True),
        ("127.0.0.1", "verify-ca", root, True),
        ("127.0.0.1", "verify-full", root, False),
        ("localhost", "verify-ca", authority.cert, False),
        ("localhost", "require", authority.cert, False),
    ]:
        said = like_psql(secured, host, sslmode=sslmode, sslrootcert=ca)
        assert said["answer"] == ("accepting" if is_accepted else "tls-failed"), (host, sslmode, said)
        assert (said["tls"] == "verified") == is_accepted


@pytest.mark.parametrize("version", ["TLSv1.2", "TLSv1.3"])
def test_client_certificate_is_presented(secured, authority, like_psql, tmp_path, version):
    secured.set(
        ssl_ca_file=f"'{secured.install(authority.cert, 'root.crt')}'",
        ssl_min_protocol_version=f"'{version}'",
        ssl_max_protocol_version=f"'{version}'",
    )
    secured.hba(f"hostssl {SCRAM} clientcert=verify-full")
    secured.start()

    def log_in(identity: Identity) -> dict[str, Any]:
        return like_psql(
            secured, sslmode="verify-full", sslrootcert=authority.cert, sslcert=identity.cert, sslkey=identity.key
        )

    assert log_in(authority.issue("scrammer"))["login"] == "primary"
    assert f"SSL enabled (protocol={version}" in secured.output()
    assert log_in(authority.issue("somebody"))["login"].startswith("refused: ")
    said = like_psql(secured, sslmode="require")
    assert said["answer"] == "accepting" and "requires a valid client certificate" in said["login"], said
    said = log_in(Authority(tmp_path, "other").issue("scrammer"))
    assert (said["answer"], said["health"]) == ("tls-failed", "unknown"), said
    assert "does not trust the CA of our certificate" in said["tls_failure"]


@pytest.mark.parametrize(
    "issuer, host, age_days, cause",
    [
        ("ca", "127.0.0.1", 400, "certificate expired on"),
        ("ca", "127.0.0.1", -2, "is not valid before"),
        ("other", "127.0.0.1", 0, "not issued by a trusted CA"),
        ("ca", "db.example.org", 0, 'is for "db.example.org", not for 127.0.0.1'),
    ],
    ids=["expired", "not-yet-valid", "untrusted", "mismatched"],
)
def test_bad_certificate_leaves_the_health_unknown(
    secured, authority, like_psql, tmp_path, issuer, host, age_days, cause
):
    signer = authority if issuer == "ca" else Authority(tmp_path, issuer)
    secured.use_tls(signer.issue("server", host, age_days=age_days))
    secured.start()
    said = like_psql(secured, sslmode="verify-full", sslrootcert=authority.cert)
    assert (said["answer"], said["health"]) == ("tls-failed", "unknown"), said
    assert cause in said["tls_failure"] and cause in said["text"], said
    assert "scrammer" not in secured.output()
    assert like_psql(secured)["tls"] == "unverified"


def issue_chain(
    folder: Path,
    name: str = "localhost",
    alt_names: str = "DNS:localhost",
    ca_key: str = "P-256",
    key: str = "P-256",
    ca_options: str = "",
    options: str = "",
) -> Identity:
    """Writes root.crt, and returns a server certificate that it has issued."""
    request = "openssl req -x509 -noenc -newkey ec -pkeyopt ec_paramgen_curve"
    subprocess.run(
        [
            "sh",
            "-ec",
            f"""
        {request}:{ca_key} -subj /CN=root -keyout root.key -out root.crt {ca_options}
        {request}:{key} -subj /CN={name} -keyout server.key -out server.crt -CA root.crt -CAkey root.key \
          -addext basicConstraints=CA:FALSE -addext subjectAltName={alt_names} {options}
        """,
        ],
        cwd=folder,
        check=True,
        capture_output=True,
    )
    return Identity(folder / "server.crt", folder / "server.key")


@pytest.mark.parametrize(
    "name, alt_names, accepted",
    [
        ("localhost", "IP:127.0.0.1", ["localhost", "127.0.0.1"]),
        ("127.0.0.1", "DNS:localhost", ["localhost", "127.0.0.1"]),
        ("localhost", "DNS:127.0.0.1", ["127.0.0.1"]),
        ("127.0.0.1", "IP:127.0.0.2", []),
    ],
)
def test_common_name_beside_alternative_names_is_matched_as_psql_does(
    secured, like_psql, tmp_path, name, alt_names, accepted
):
    secured.use_tls(issue_chain(tmp_path, name, alt_names))
    secured.start()
    for host in ("localhost", "127.0.0.1"):
        said = like_psql(secured, host, sslmode="verify-full", sslrootcert=tmp_path / "root.crt")
        assert (said["tls"] == "verified") == (host in accepted), (host, said)


def test_certificate_marked_ca_false_issues_nothing(secured, like_psql, tmp_path):
    secured.use_tls(issue_chain(tmp_path, ca_options="-addext basicConstraints=CA:FALSE"))
    secured.start()
    said = like_psql(secured, sslmode="verify-ca", sslrootcert=tmp_path / "root.crt")
    assert '"root" is marked CA:FALSE' in said["tls_failure"], said


@pytest.mark.parametrize(
    "properties, cause",
    [
        ({"ca_key": "P-521"}, '"root" has a P-521 key'),
        ({"key": "P-521"}, "does not support, such as P-521"),
        ({"options": "-sha512"}, "ECDSA with SHA-512"),
        ({"options": "-addext certificatePolicies=critical,1.2.3.4"}, "critical extension certificatePolicies"),
    ],
    ids=["p521-ca", "p521-server", "sha512", "policies"],
)
def test_unsupported_chain_that_psql_accepts_is_rejected_with_its_cause(secured, ask, tmp_path, properties, cause):
    secured.use_tls(issue_chain(tmp_path, **properties))
    secured.start()
    options = {"sslmode": "verify-full", "sslrootcert": tmp_path / "root.crt"}
    assert psql_uses_tls(secured, "localhost", options)
    said = ask(secured.url("localhost"), **options)
    assert said["answer"] == "tls-failed" and cause in said["tls_failure"], said


def test_prefer_falls_back_from_an_untrusted_certificate_and_names_the_cause(secured, like_psql, tmp_path):
    secured.hba(f"host {SCRAM}")
    secured.start()
    said = like_psql(secured, sslrootcert=Authority(tmp_path, "other").cert)
    assert (said["login"], said["tls"]) == ("primary", "off"), said
    assert "not issued by a trusted CA" in said["tls_failure"]


def test_renewed_certificate_ends_the_failure(secured, authority, watch):
    secured.use_tls(authority.issue("server", "127.0.0.1", age_days=400))
    secured.start()
    answers = watch(secured.url(), interval=0.2, retry_pause=0.2, sslmode="verify-full", sslrootcert=authority.cert)
    await_probes(secured, 5)
    secured.use_tls(authority.issue("server", "127.0.0.1"))
    os.kill(secured.pid, signal.SIGHUP)
    await_that(lambda: "accepting" in answers(), 30, answers)
    assert set(answers()) <= {"tls-failed", "accepting"}
