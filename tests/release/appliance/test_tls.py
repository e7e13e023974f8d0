"""TLS on a board, whose certificates, keys and password files are on the boot partition."""

import functools
import json
from pathlib import Path

import pytest
from framework.certificates import Authority, https_server
from framework.prerequisites import not_applicable
from framework.process import await_that

from release.appliance.guest import BOOT_LIMIT_S, PAGE, Guest, Wire, insert, on
from release.appliance.test_cards import on_data
from release.appliance.updates import ENDS, HURRY, WEB_PORT, made, program

pytestmark = pytest.mark.timeout(1800)

NAME = "witness.example.org"
HTTP = {"listen": f":::{PAGE}", "hosts": [NAME], "cert_file": "/boot/witness.crt", "key_file": "/boot/witness.key"}


@pytest.fixture
def card(card, request):
    """The test of updates needs the program for tests, because the published one ignores `HURRY`."""
    return functools.partial(card, trial="key" in request.fixturenames)


@pytest.fixture
def ca(wired, tmp_path: Path) -> Authority:
    """A CA whose certificate is on the card, with the certificate and key of the witness."""
    authority = Authority(tmp_path)
    for file in (authority.cert, *authority.issue("witness", NAME)):
        insert(wired.witness.image, file.name, file.read_text())
    return authority


def watcher(witness: Guest, ca: Authority, key: str):
    """Returns a value about the process from the page over HTTPS, or None if it does not answer."""
    status = witness.fetch(
        f"https://{NAME}:{PAGE}/status.json", "--cacert", ca.cert, "--resolve", f"{NAME}:{PAGE}:{Wire.guest}"
    )
    return json.loads(status)["status"]["watcher"][key] if status else None


@on("virt", cluster="wired")
def test_the_page_updates_and_notifications_use_tls(wired, ca, key, tmp_path):
    witness, url = wired.witness, f"https://{Wire.host}:{WEB_PORT}"
    web = tmp_path / "web"
    web.mkdir()
    file = made(tmp_path, key, "91.0.0", program(ENDS))
    for end in ("", ".minisig"):
        Path(f"{file}{end}").replace(web / f"pg-witness-aarch64{end}")
    insert(witness.image, "probe.password", "secret\r\n")
    witness.configure(
        http=HTTP,
        probe={"user": "witness", "password_file": "/boot/probe.password"},
        # The second target is verified with the image's bundle, which lacks this CA.
        notify={"http": [{"url": f"{url}/private", "ca_file": "/boot/ca.crt"}, {"url": f"{url}/public"}]},
        appliance={
            "address": f"{Wire.guest}/24",
            "update_keys": [key.public],
            "update_from": url,
            "update_ca_file": "/boot/ca.crt",
        },
    )
    with https_server(Wire.host, WEB_PORT, ca.issue("web", Wire.host), web, wired.machine) as log:
        witness.start(HURRY)
        await_that(
            lambda: "Version 91.0.0 waits" in str(watcher(witness, ca, "notes")),
            BOOT_LIMIT_S,
            witness.output,
            every_s=1,
        )
        await_that(lambda: "POST /private" in log.read_text(), BOOT_LIMIT_S, witness.output)
        witness.await_line("not issued by a trusted CA")
        assert "POST /public" not in log.read_text()


@on("virt", cluster="wired")
def test_pid_1_serves_the_page_with_the_certificate_while_the_witness_is_down(wired, ca):
    witness = wired.witness
    witness.configure(http=HTTP, appliance={"address": f"{Wire.guest}/24"})
    # The witness exits because this file is in the place of the cluster's directory.
    on_data(witness.image, "debugfs", "-w", "-R", "write /dev/null main")
    witness.start()
    await_that(
        lambda: "The witness ended" in str(watcher(witness, ca, "notes")), BOOT_LIMIT_S, witness.output, every_s=1
    )
    assert "The witness ended" not in (witness.page("/status.json") or "")


@on("x86", cluster="wired")
def test_the_promise_about_memory_holds_with_https(wired, ca, published, tmp_path):
    if not published:
        pytest.skip(not_applicable("the program for tests is larger"))
    witness = wired.witness
    for node in wired.nodes:
        node.start()
    wired.await_leader(wired.nodes)
    url = f"https://{Wire.host}:{WEB_PORT}"
    witness.configure(
        http=HTTP,
        appliance={"address": f"{Wire.guest}/24"},
        notify={"http": [{"url": f"{url}/hook", "ca_file": "/boot/ca.crt"}]},
    )
    with https_server(Wire.host, WEB_PORT, ca.issue("web", Wire.host), tmp_path, wired.machine) as log:
        witness.start()
        await_that(lambda: "POST /hook" in log.read_text(), BOOT_LIMIT_S, witness.output)
        wired.settle()
    rss = watcher(witness, ca, "memory-bytes")
    print(f"RSS of the witness with HTTPS: {rss / 1e6:.2f} MB")
    assert rss < 8_000_000
