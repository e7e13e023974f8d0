"""HTTP notifications through tinyproxy, from `tests/setup notify`."""

import pytest
from framework.certificates import Authority
from framework.ports import free_port
from framework.prerequisites import require_programs
from framework.process import Process, await_that

from e2e.notify.sender import Witness, secret_file
from e2e.notify.servers import TOOLS, Recorder, is_open

LIMIT_S = 30
PASSWORD = "hunter2"


class Proxy:
    """Requires the login of `witness`, and opens tunnels only to `tunnel_port`."""

    def __init__(self, folder, tunnel_port):
        require_programs(TOOLS / "usr/bin/tinyproxy")
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        config = folder / "tinyproxy.conf"
        config.write_text(
            f"Port {self.port}\nListen 127.0.0.1\nLogLevel Connect\nConnectPort {tunnel_port}\n"
            f"BasicAuth witness {PASSWORD}\n"
        )
        self.process = Process([TOOLS / "usr/bin/tinyproxy", "-d", "-c", config], folder / "tinyproxy.log")
        await_that(lambda: is_open(self.port), LIMIT_S, self.process.log.read_text)


@pytest.fixture
def secure(start, identity):
    return start(Recorder, None, identity.server_context())


@pytest.fixture
def proxy(start, tmp_path, secure):
    return start(Proxy, tmp_path, secure.port)


@pytest.fixture
def notify(tmp_path, authority, recorder, secure, proxy):
    token = secret_file(tmp_path / "token", "tk_4711")
    return {
        "ca_file": str(authority.cert),
        "proxy": proxy.url,
        "proxy_user": "witness",
        "proxy_password_file": secret_file(tmp_path / "password", PASSWORD),
        "http": [
            {"url": f"http://127.0.0.1:{recorder.port}/plain?a=b", "token_file": token},
            {"url": f"https://localhost:{secure.port}/private", "token_file": token},
        ],
        "alive_url": f"https://localhost:{secure.port}/alive",
    }


def test_http_and_https_targets_are_reached_through_the_proxy(tmp_path, notify, recorder, secure, proxy):
    witness = Witness(tmp_path, notify)
    status, results, errors = witness.send_test()
    assert status == 0, (results, errors)
    [(_, path, headers, _)] = recorder.requests
    assert path == "/plain?a=b" and "tinyproxy" in headers["Via"] and headers["Authorization"] == "Bearer tk_4711"
    assert sorted(request[1] for request in secure.requests) == ["/alive", "/private"]
    assert not any("Proxy-Authorization" in request[2] for request in recorder.requests + secure.requests)
    log = proxy.process.log.read_text()
    assert log.count(f"CONNECT localhost:{secure.port} ") == 2 and "private" not in log
    status, output = witness.check("--online")
    assert "TLS, verified" in output and f"through the proxy 127.0.0.1:{proxy.port}" in output
    assert proxy.process.log.read_text().count(f"CONNECT localhost:{secure.port} ") == 4
    assert PASSWORD not in f"{results} {errors} {output}"


def test_running_witness_takes_the_proxy_from_its_variables(
    tmp_path, start, notify, recorder, secure, proxy, monkeypatch
):
    for key in ("proxy", "proxy_user", "proxy_password_file"):
        monkeypatch.setenv(f"PG_WITNESS_NOTIFY_{key.upper()}", notify.pop(key))
    monkeypatch.setenv("PG_WITNESS_NOTIFY_NO_PROXY", "example.org, 127.0.0.0/8")
    witness = start(Witness(tmp_path, {**notify, "after": 1}).run)
    await_that(lambda: recorder.requests and secure.requests, LIMIT_S, witness.log.read_text)
    assert "Via" not in recorder.requests[0][2]
    assert f"CONNECT localhost:{secure.port} " in proxy.process.log.read_text()


@pytest.mark.parametrize(
    "fault, plain, tunnelled",
    [
        ("no login", "login required (HTTP 407); set proxy_user", "login required (HTTP 407); set proxy_user"),
        ("wrong password", "the proxy 127.0.0.1", "login rejected"),
        ("proxy down", "Connection refused", "FAILED: proxy 127.0.0.1"),
        ("forbidden port", ": accepted", "(HTTP 403)"),
        ("untrusted target", ": accepted", "not issued by a trusted CA"),
    ],
)
def test_failure_names_its_cause_and_never_bypasses_the_proxy(
    tmp_path, notify, recorder, secure, proxy, fault, plain, tunnelled
):
    if fault == "no login":
        del notify["proxy_user"], notify["proxy_password_file"]
    elif fault == "wrong password":
        secret_file(tmp_path / "password", "hunter3")
    elif fault == "proxy down":
        proxy.process.kill()
    elif fault == "forbidden port":
        notify["http"][1]["url"] = f"https://localhost:{recorder.port}/private"
        del notify["alive_url"]
    else:
        notify["ca_file"] = str(Authority(tmp_path, "other").cert)
    status, results, errors = Witness(tmp_path, notify).send_test()
    assert status == 1 and plain in results["http-1"] and tunnelled in results["http-2"], results
    assert (len(recorder.requests), secure.requests) == (int(plain == ": accepted"), [])
    assert "hunter" not in f"{results} {errors}"


def test_https_proxy_is_ignored_with_a_warning(tmp_path, start, authority, secure, proxy, monkeypatch):
    monkeypatch.setenv("https_proxy", f"http://witness:{PASSWORD}@127.0.0.1:{proxy.port}")
    witness = Witness(
        tmp_path, {"after": 1, "ca_file": str(authority.cert), "http": [{"url": f"https://localhost:{secure.port}/"}]}
    )
    status, _, errors = witness.send_test()
    start(witness.run)
    await_that(lambda: len(secure.requests) == 2, LIMIT_S, witness.log.read_text)
    assert status == 0 and "CONNECT" not in proxy.process.log.read_text()
    for output in (errors, witness.log.read_text()):
        assert "https_proxy: ignored" in output and "notify.proxy" in output and PASSWORD not in output
