"""Notifications over TLS: logins, client certificates, the sources of trust, and each way to fail."""

import itertools
import socketserver
import ssl
import threading
import time
from pathlib import Path

import pytest
from framework.certificates import Authority
from framework.prerequisites import require_namespaces
from framework.process import await_that

from e2e.notify.sender import Witness, secret_file
from e2e.notify.servers import Recorder, Rsyslog, Submission, TlsRsyslog

LIMIT_S = 30
SECRET = "hunter2 ä"
LOGIN = f"witness:{SECRET}"
UNTRUSTED = "not issued by a trusted CA"


def mail_target(server: Submission, folder: Path, password: str = SECRET, **more: str) -> dict:
    return {
        "relay": f"localhost:{server.port}",
        "from": "witness@example.org",
        "to": ["dba@example.org"],
        "user": "witness",
        "password_file": secret_file(folder / "password", password),
        **more,
    }


def failures(output: str) -> list[str]:
    """Returns the failed checks in the output of `check-config`."""
    return [line for line in output.splitlines() if line.startswith("failed ")]


@pytest.mark.parametrize("tls, mechanism", [("starttls", "PLAIN"), ("starttls", "LOGIN"), ("implicit", "PLAIN")])
def test_mail_is_sent_after_a_login_over_tls(tmp_path, start, authority, identity, tls, mechanism):
    server = start(Submission, tmp_path, tls, identity, LOGIN, mechanism)
    target = mail_target(server, tmp_path, ca_file=str(authority.cert))
    if tls == "implicit":
        target["relay"] = f"smtps://{target['relay']}"
    witness = Witness(tmp_path, {"smtp": [target]})
    status, output = witness.check("--online")
    assert status == 0 and "TLS, verified, login accepted" in output, output
    assert "MAIL" not in server.commands()
    status, results, _ = witness.send_test()
    assert status == 0, results
    assert [mail["Subject"] for mail in server.mails()] == ["[pg-witness] test notification"]


@pytest.mark.parametrize("mechanism", ["PLAIN", "LOGIN"])
def test_mail_waits_until_a_reload_corrects_the_password(tmp_path, start, authority, identity, mechanism):
    server = start(Submission, tmp_path, "starttls", identity, LOGIN, mechanism)
    notify = {"after": 1, "ca_file": str(authority.cert), "smtp": [mail_target(server, tmp_path, "hunter3")]}
    witness = start(Witness(tmp_path, notify).run)
    cause = "the relay rejects the login (535)"
    await_that(lambda: cause in witness.log.read_text(), LIMIT_S, witness.log.read_text)
    status, output = witness.check("--online")
    assert status == 1 and cause in output and "MAIL" not in server.commands()
    secret_file(tmp_path / "password", SECRET)
    witness.reload(notify)
    await_that(server.mails, LIMIT_S, witness.log.read_text)
    assert "hunter" not in output + witness.log.read_text()


def test_mail_waits_until_a_reload_enables_the_starttls_that_the_relay_requires(tmp_path, start, authority, identity):
    server = start(Submission, tmp_path, "starttls", identity)
    target = {"relay": f"localhost:{server.port}", "from": "witness@example.org", "to": ["dba@example.org"]}
    witness = start(Witness(tmp_path, {"after": 1, "smtp": [target]}).run)
    await_that(lambda: "530 " in witness.log.read_text(), LIMIT_S, witness.log.read_text)
    witness.reload({"after": 1, "ca_file": str(authority.cert), "smtp": [{**target, "tls": "starttls"}]})
    await_that(server.mails, LIMIT_S, witness.log.read_text)


def test_a_relay_without_starttls_gets_neither_password_nor_mail(tmp_path, start, authority, identity):
    server = start(Submission, tmp_path, "off", identity, LOGIN)
    witness = Witness(tmp_path, {"smtp": [mail_target(server, tmp_path, ca_file=str(authority.cert))]})
    status, results, _ = witness.send_test()
    assert status == 1 and "does not offer STARTTLS" in results["smtp-1"]
    assert "does not offer STARTTLS" in witness.check("--online")[1]
    witness.configure({"smtp": [mail_target(server, tmp_path, tls="off")]})
    status, output = witness.check()
    assert status == 78 and "tls" in output, output
    assert set(server.commands()) - {"QUIT"} == {"EHLO"}


@pytest.mark.parametrize("client", ["not required", "trusted", "missing", "untrusted"])
def test_rsyslog_over_tls_reports_success_only_if_it_takes_the_message(tmp_path, start, authority, identity, client):
    rsyslog = start(TlsRsyslog, tmp_path, identity, authority.cert, client != "not required")
    notify = {"syslog": [f"tls://localhost:{rsyslog.port}"], "ca_file": str(authority.cert)}
    if client.endswith("trusted"):
        own = (authority if client == "trusted" else Authority(tmp_path, "other")).issue("witness")
        notify |= {"cert_file": str(own.cert), "key_file": str(own.key)}
    witness = Witness(tmp_path, notify)
    (status, results, _), (check_status, output) = witness.send_test(), witness.check("--online")
    if client in ("not required", "trusted"):
        assert (status, check_status) == (0, 0), (results, output)
        [line] = await_that(rsyslog.lines, LIMIT_S, rsyslog.process.log.read_text)
        assert line.startswith("notice|pg-witness|test|test notification. Sent by")
    else:
        assert (status, check_status, rsyslog.lines()) == (1, 1, []), (results, output)
        assert "certificate" in results["syslog-1"] and "certificate" in failures(output)[0]


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3], ids=["1.2", "1.3"])
def test_a_webhook_that_requires_a_client_certificate(tmp_path, start, authority, identity, version):
    tls = identity.server_context()
    tls.load_verify_locations(authority.cert)
    tls.verify_mode, tls.maximum_version = ssl.CERT_REQUIRED, version
    server, own = start(Recorder, None, tls), authority.issue("witness", key="rsa")
    notify = {"http": [{"url": f"https://127.0.0.1:{server.port}/"}], "ca_file": str(authority.cert)}
    status, results, _ = Witness(tmp_path, notify).send_test()
    assert (status, server.requests) == (1, []) and "requires a client certificate" in results["http-1"], results
    status, results, _ = Witness(tmp_path, {**notify, "cert_file": str(own.cert), "key_file": str(own.key)}).send_test()
    assert (status, len(server.requests)) == (0, 1), results


@pytest.mark.parametrize("trusting", ["target", "notify", "SSL_CERT_FILE", "system"])
def test_only_the_most_specific_source_of_trust_counts(tmp_path, start, authority, identity, trusting):
    require_namespaces()
    server, other = start(Recorder, None, identity.server_context()), Authority(tmp_path, "other")
    sources = ["target", "notify", "SSL_CERT_FILE", "system"]
    sources = sources[sources.index(trusting) :]
    for first, others, expected in ((other, authority, UNTRUSTED), (authority, other, ": accepted")):
        files = {source: str((first if source == trusting else others).cert) for source in sources}
        target, notify = ({"ca_file": files[it]} if it in files else {} for it in ("target", "notify"))
        witness = Witness(tmp_path, {"http": [{"url": f"https://localhost:{server.port}/", **target}], **notify})
        variable = [f"SSL_CERT_FILE={files['SSL_CERT_FILE']}"] if "SSL_CERT_FILE" in files else ["-u", "SSL_CERT_FILE"]
        mount = 'mount --bind "$0" /etc/ssl/certs/ca-certificates.crt && exec "$@"'
        _, results, errors = witness.send_test(
            prefix=["env", *variable, "unshare", "--mount", "sh", "-c", mount, files["system"]]
        )
        assert expected in results["http-1"], errors
    assert len(server.requests) == 1


def test_a_running_witness_reads_a_replaced_ca_file(tmp_path, start, authority, identity):
    server, trusted = start(Recorder, None, identity.server_context()), Authority(tmp_path, "other").cert
    notify = {"after": 1, "http": [{"url": f"https://localhost:{server.port}/hunter2", "ca_file": str(trusted)}]}
    witness = start(Witness(tmp_path, notify).run)
    await_that(lambda: UNTRUSTED in witness.log.read_text(), LIMIT_S, witness.log.read_text)
    authority.cert.replace(trusted)
    # A change ends the pause before the next attempt.
    witness.reload({**notify, "after": 2})
    await_that(lambda: witness.count("accepted"), LIMIT_S, witness.log.read_text)
    assert len(server.requests) == 1 and "hunter2" not in witness.log.read_text()


@pytest.mark.parametrize(
    "defect, cause",
    [
        ("untrusted", UNTRUSTED),
        ("expired", "certificate expired on "),
        ("mismatched", 'is for "other.example.org", not for localhost'),
        ("plain text", "plain text"),
    ],
)
def test_a_bad_server_gets_nothing_and_the_cause_is_named(tmp_path, start, authority, identity, defect, cause):
    if defect == "untrusted":
        identity = Authority(tmp_path, "other").issue("bad", "localhost")
    elif defect == "expired":
        identity = authority.issue("bad", "localhost", days=1, age_days=2)
    elif defect == "mismatched":
        identity = authority.issue("bad", "other.example.org")
    is_plain = defect == "plain text"
    web = start(Recorder, None, None if is_plain else identity.server_context())
    mail = start(Submission, tmp_path, "off" if is_plain else "starttls", identity, LOGIN)
    rsyslog = start(TlsRsyslog, tmp_path, identity, authority.cert)
    url = f"https://localhost:{web.port}/hunter2"
    witness = Witness(
        tmp_path,
        {
            "ca_file": str(authority.cert),
            "alive_url": url,
            "http": [{"url": url, "token_file": secret_file(tmp_path / "token", "hunter2")}],
            "smtp": [mail_target(mail, tmp_path, tls="implicit" if is_plain else "starttls")],
            # Without TLS, rsyslog never responds: see the next test.
            "syslog": [] if is_plain else [f"tls://localhost:{rsyslog.port}"],
        },
    )
    (status, results, errors), (check_status, output) = witness.send_test(), witness.check("--online")
    assert (status, check_status) == (1, 1)
    assert len(results) == len(failures(output)) == 4 - is_plain
    assert all(cause in line for line in [*results.values(), *failures(output)]), (results, output)
    assert "hunter2" not in f"{results} {errors} {output}"
    assert (web.requests, rsyslog.lines()) == ([], []) and not {"AUTH", "MAIL"} & set(mail.commands())


@pytest.mark.long
def test_a_peer_that_waits_in_the_other_protocol_is_named_after_the_time_limit(tmp_path, start, authority, identity):
    rsyslog, mail = start(Rsyslog, tmp_path), start(Submission, tmp_path, "implicit", identity, LOGIN)
    witness = Witness(
        tmp_path,
        {
            "ca_file": str(authority.cert),
            "syslog": [f"tls://localhost:{rsyslog.port}"],
            "smtp": [mail_target(mail, tmp_path)],
        },
    )
    status, results, _ = witness.send_test()
    assert status == 1 and "TLS handshake did not complete within 10 s" in results["syslog-1"]
    assert "implicit" in results["smtp-1"], results
    assert mail.commands() == [] and not any("pg-witness" in line for line in rsyslog.lines())


def test_plain_text_to_a_tls_port_fails_and_suggests_tls(tmp_path, start, authority, identity):
    web, rsyslog = (
        start(Recorder, None, identity.server_context()),
        start(TlsRsyslog, tmp_path, identity, authority.cert),
    )
    witness = Witness(
        tmp_path,
        {"http": [{"url": f"http://localhost:{web.port}/hunter2"}], "syslog": [f"tcp://localhost:{rsyslog.port}"]},
    )
    status, results, _ = witness.send_test()
    assert (status, web.requests, rsyslog.lines()) == (1, [], [])
    assert "FAILED" in results["http-1"] and "https" in results["http-1"] and "hunter2" not in results["http-1"], (
        results
    )
    assert "FAILED" in results["syslog-1"] and "tls://" in results["syslog-1"], results


@pytest.mark.parametrize("silent_connections, delay_s", [(0, 0), (1, 0), (2, 0), (1, 2)])
def test_tls_port_is_recognized_without_a_reset(tmp_path, silent_connections, delay_s):
    """rsyslog 8.2504 may read all of the plain text, and then close with or without an alert. It can do the same
    with an empty connection, and replies late on a busy host."""
    connections = itertools.count()

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            self.rfile.read()
            if next(connections) == silent_connections:
                time.sleep(delay_s)
                self.wfile.write(bytes.fromhex("15030300020232"))

    with socketserver.TCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        status, results, _ = Witness(tmp_path, {"syslog": [f"tcp://127.0.0.1:{server.server_address[1]}"]}).send_test()
        server.shutdown()
    assert status == 1 and "tls://" in results["syslog-1"], results
