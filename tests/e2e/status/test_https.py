"""The status port over TLS, as Prometheus, a browser, Nagios and our own commands use it.
`etcd3/test_tls_ports.py` tests what it has in common with the etcd3 port."""

import json
import os
import socket
import ssl
import subprocess
import urllib.parse
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import pytest
from framework import paths
from framework.certificates import Authority
from framework.ports import free_port
from framework.prerequisites import require_programs
from framework.process import Process, await_that
from framework.served import LIMIT_S, ServedWitness, command

from e2e.status.browser import Chromium

PROMETHEUS = paths.VENVS.parent / "tools/prometheus/usr/bin/prometheus"
EXPIRY = "pg_witness_certificate_expiry_timestamp_seconds"
#: The verdict of a witness to which Patroni has not written, and the exit status of `status` then.
NO_CLUSTER, NO = "No Patroni cluster has written", 3


@pytest.fixture
def witness(tmp_path) -> Iterator[ServedWitness]:
    with ServedWitness(tmp_path, Authority(tmp_path)) as served:
        yield served


def elected(witness: ServedWitness) -> ServedWitness:
    witness.start()
    await_that(
        lambda: NO_CLUSTER in command("status", witness.file)[1], LIMIT_S, lambda: command("status", witness.file)
    )
    return witness


def not_after(certificate: Path) -> int:
    text = subprocess.check_output(["openssl", "x509", "-noout", "-enddate", "-in", certificate], text=True)
    return ssl.cert_time_to_seconds(text.strip().removeprefix("notAfter="))


def test_prometheus_scrapes_with_a_token_or_a_client_certificate_and_alerts_before_the_expiry(witness, tmp_path):
    require_programs(PROMETHEUS)
    authority, token, port = witness.authority, tmp_path / "token", free_port()
    token.write_text("0123456789abcdef0123456789abcdef\n")
    token.chmod(0o600)
    witness.settings["http"]["token_file"] = str(token)
    witness.renew(days=29)
    mutual, client = ServedWitness(tmp_path, authority, "mutual"), authority.issue("prometheus")
    mutual.renew(days=31)
    mutual.configure(client_ca_file=authority.cert)

    def job(name: str, target: ServedWitness, tls: dict, **more: dict) -> dict:
        return {
            "job_name": name,
            "scheme": "https",
            "tls_config": {"ca_file": str(authority.cert), **tls},
            "static_configs": [{"targets": [f"localhost:{target.ports['http']}"]}],
            **more,
        }

    def query(expression: str) -> dict[str, float]:
        url = f"http://127.0.0.1:{port}/api/v1/query?{urllib.parse.urlencode({'query': expression})}"
        try:
            with urllib.request.urlopen(url, timeout=LIMIT_S) as response:
                return {it["metric"]["job"]: float(it["value"][1]) for it in json.load(response)["data"]["result"]}
        except OSError:
            return {}

    (tmp_path / "prometheus.yml").write_text(
        json.dumps(
            {
                "global": {"scrape_interval": "2s", "evaluation_interval": "1s"},
                "rule_files": [str(paths.ROOT / "image/monitoring/alerts.yml")],
                "scrape_configs": [
                    job("token", witness, {}, authorization={"credentials_file": str(token)}),
                    job("certificate", mutual, {"cert_file": str(client.cert), "key_file": str(client.key)}),
                    job("no token", witness, {}),
                    job("no certificate", mutual, {}),
                ],
            }
        )
    )
    prometheus = Process(
        [
            PROMETHEUS,
            f"--config.file={tmp_path}/prometheus.yml",
            f"--storage.tsdb.path={tmp_path}/tsdb",
            f"--web.listen-address=127.0.0.1:{port}",
        ],
        tmp_path / "prometheus.log",
    )
    try:
        with witness.start(), mutual.start():
            expected = {"token": 1, "certificate": 1, "no token": 0, "no certificate": 0}
            await_that(lambda: query("up") == expected, 60, lambda: f"{query('up')}\n{prometheus.log.read_text()}", 0.2)
            assert query(f'{EXPIRY}{{key="http.cert_file"}}') == {
                "token": not_after(witness.identity.cert),
                "certificate": not_after(mutual.identity.cert),
            }
            alerts = 'ALERTS{alertname="PgWitnessCertificateExpires"}'
            assert set(await_that(lambda: query(alerts), LIMIT_S, "the alert", 0.2)) == {"token"}
    finally:
        prometheus.kill()


def test_a_browser_that_trusts_the_ca_shows_the_page_and_the_warning_until_the_renewal(witness, tmp_path, monkeypatch):
    require_programs("chromium-headless-shell", "certutil")
    database = tmp_path / ".pki/nssdb"
    database.mkdir(parents=True)
    for options in (["-N", "--empty-password"], ["-A", "-t", "C,,", "-n", "ca", "-i", witness.authority.cert]):
        subprocess.run(["certutil", "-d", f"sql:{database}", *options], check=True)
    monkeypatch.setenv("HOME", str(tmp_path))
    witness.renew(days=29)
    elected(witness)
    with Chromium(SimpleNamespace(enter=())) as chromium, chromium.open(f"{witness.url()}/") as browser:
        browser.await_text("#verdict", NO_CLUSTER)
        browser.await_text("body", "(http.cert_file) expires on")
        if folder := os.environ.get("PG_WITNESS_SCREENSHOTS"):
            browser.screenshot(Path(folder, "certificate-expires.png"), whole=True)
        witness.renew()
        witness.reload()
        await_that(lambda: "expires on" not in browser.text(), LIMIT_S, browser.text, 0.2)
        assert browser.complaints == []

        # The browser does verify.
        Authority(tmp_path, "other").issue("witness", "localhost")
        witness.reload()
        assert (
            browser.call("Page.navigate", url=f"{witness.url()}/livez")["errorText"]
            == "net::ERR_CERT_AUTHORITY_INVALID"
        )


@pytest.mark.parametrize("key", ["cert_file", "client_ca_file"])
def test_status_warns_from_30_days_before_the_expiry(witness, key):
    file = witness.authority.folder / "witness.crt"
    if key == "client_ca_file":
        file = file.with_stem("client")
        witness.configure(client_ca_file=file)
    for days in (31, 30):
        witness.authority.issue(file.stem, "localhost", days=days)
        witness.reload() if witness.process else witness.start()
        output = command("status", witness.file)[1]
        for section in ("http", "etcd3"):
            assert (f"{file} ({section}.{key}) expires on" in output) == (days == 30), output


@pytest.mark.parametrize("case", ["client_ca_file", "expired"])
def test_commands_on_the_same_host_need_no_options(witness, tmp_path, case):
    if case == "expired":
        witness.renew(days=1, age_days=2)
    witness.configure(client_ca_file=Authority(tmp_path, "clients").cert)
    elected(witness)
    for name in ("alive", "history", "topology", "members"):
        status, output = command(name, witness.file)
        assert status == 0, (name, output)
    status, output = command("status", witness.file)
    assert status == NO and ("(http.cert_file) expired on" in output) == (case == "expired"), output
    status, output = command("check-config", "--online", witness.file)
    assert status == (case == "expired") and output.count("TLS handshake completed") == 2, output
    bundle = tmp_path / "bundle.txt"
    assert command("diagnose", "-c", witness.file, bundle)[0] == 0
    assert (
        NO_CLUSTER in bundle.read_text() and witness.identity.key.read_text().splitlines()[1] not in bundle.read_text()
    )


def test_status_with_url_verifies_and_nagios_is_critical_only_for_a_verdict_or_no_response(witness, tmp_path):
    authority, other, port = witness.authority, Authority(tmp_path, "other"), witness.ports["http"]
    authority.issue("witness", "localhost")
    witness.configure(client_ca_file=authority.cert)
    elected(witness)
    client, foreign = authority.issue("client"), other.issue("foreign")
    good = {"--url": witness.url(), "--ca-file": authority.cert, "--cert-file": client.cert, "--key-file": client.key}
    both = tmp_path / "both.pem"
    both.write_text(client.key.read_text() + client.cert.read_text())
    plain = dict.fromkeys(good)
    for changes, word, cause in [
        ({}, "CRITICAL", NO_CLUSTER),
        ({"--cert-file": both, "--key-file": None}, "CRITICAL", NO_CLUSTER),
        ({"--url": f"https://localhost:{free_port()}"}, "CRITICAL", "no witness answers"),
        ({"--cluster": "billing"}, "UNKNOWN", "billing"),
        ({"--token-file": tmp_path / "absent"}, "UNKNOWN", "absent"),
        ({"--ca-file": tmp_path / "absent"}, "UNKNOWN", "absent: no such file"),
        ({"--ca-file": None}, "UNKNOWN", "not issued by a trusted CA"),
        ({"--ca-file": other.cert}, "UNKNOWN", "not issued by a trusted CA"),
        ({"--url": f"https://127.0.0.1:{port}"}, "UNKNOWN", 'is for "localhost", not for 127.0.0.1'),
        ({"--cert-file": None, "--key-file": None}, "UNKNOWN", "requires a client certificate"),
        (
            {"--cert-file": foreign.cert, "--key-file": foreign.key},
            "UNKNOWN",
            "does not trust the CA of our certificate",
        ),
        ({"--key-file": foreign.key}, "UNKNOWN", "does not match the certificate"),
        ({**plain, "--url": f"http://localhost:{port}"}, "UNKNOWN", "Use https://"),
    ]:
        options = [word for pair in {**good, **changes}.items() if pair[1] for word in pair]
        status, output = command("status", "--nagios", *options)
        assert status == {"CRITICAL": 2, "UNKNOWN": 3}[word], (changes, output)
        assert output.startswith(f"PG-WITNESS {word} - ") and cause in output, (changes, output)


@pytest.mark.parametrize("has_tls", [False, True])
def test_a_request_target_in_absolute_form_is_served(tmp_path, has_tls):
    with ServedWitness(tmp_path, Authority(tmp_path) if has_tls else None) as witness:
        witness.start()
        code, body = witness.request("http", f"{witness.url()}/status.json?cluster=main")
        assert code == 200 and json.loads(body)["status"]["clusters"][0]["cluster"] == "main"
        assert witness.request("http", witness.url())[0] == 200
        if not has_tls:
            # The host of the target takes precedence over the header, also against DNS rebinding.
            with socket.create_connection(("127.0.0.1", witness.ports["http"]), LIMIT_S) as connection:
                connection.sendall(b"GET http://evil.example/status.json HTTP/1.1\r\nHost: localhost\r\n\r\n")
                assert connection.recv(12) == b"HTTP/1.1 421"


def test_a_frozen_witness_is_not_alive_and_is_critical_although_only_the_handshake_fails(witness):
    witness.start().process.pause()
    with ThreadPoolExecutor() as pool:
        alive, nagios = pool.map(lambda words: command(*words, witness.file), [["alive"], ["status", "--nagios"]])
    assert (alive[0], nagios[0]) == (1, 2), (alive, nagios)
