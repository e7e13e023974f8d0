"""A new card, from the manual's commands to its first vote. After each mistake, `report.txt` begins with the cause and the remedy."""

import json
import os
import re
import sys
from pathlib import Path

import pytest
from framework import generated
from framework.paths import ROOT, pg_witness
from framework.patroni.runbook import blocks
from framework.process import Process, await_that

from release.appliance.guest import BOOT_LIMIT_S, Wire, extract, on
from release.appliance.test_generated import behind_a_router
from release.appliance.test_network import Servers
from release.appliance.test_remote import Site

pytestmark = pytest.mark.timeout(1800)

FILE = "orders/witness/pg-witness.json"
COPY, WRITTEN = "mcopy -so -i $CARD@@1M", "is now in report.txt"


class NewSite(Site):
    """Two running servers, the directory of `new-cluster`, and a card with the unchanged image."""

    def __init__(self, wired, home, *options):
        machines, addresses = behind_a_router(wired)
        self.home = home / "home"
        self.home.mkdir()
        self.words = {
            "10.0.1.1": addresses["pg1"],
            "10.0.2.1": addresses["pg2"],
            "10.0.3.9": Wire.guest,
            "10.0.3.1": Wire.host,
        }
        self.create, self.prepare, *_ = self.commands("appliance.md", "Installation")
        printed = generated.shell(" ".join([self.create, *options]), self.home).stdout
        assert self.prepare in printed
        if "--tls" in options:
            generated.follow_first_steps(printed, self.home)
        super().__init__(
            wired.witness, [generated.Server(it, self.home, addresses) for it in machines], self.home / "orders"
        )
        self.pg1.start()
        self.pg2.start()

    def commands(self, page, heading):
        return [
            re.sub(r"10\.0\.\d\.\d", lambda found: self.words[found[0]], "\n".join(it.lines))
            for it in blocks(page, heading)
        ]

    def shell(self, script):
        done = generated.shell(f"CARD={self.witness.image} CREATE='{self.create}'; {script}", self.home)
        assert done.returncode == 0, done

    def flash(self):
        generated.prepare_card(self.prepare, self.home, self.witness.image, self.witness.image)

    def await_vote(self):
        self.witness.await_line("this board is voting")
        await_that(
            lambda: "3 of 3 members" in self.run_once("status").stdout,
            BOOT_LIMIT_S,
            lambda: self.run_once("status").stdout,
            every_s=2,
        )

    def first_paragraph(self):
        self.witness.await_line(WRITTEN, BOOT_LIMIT_S + 60)
        for server in (self.pg1, self.pg2):
            assert not re.search(
                "own-address|address-taken", server.run(os.path.abspath(pg_witness()), "status", "--json").stdout
            )
        self.witness.kill()
        report = extract(self.witness.image, "report.txt").decode()
        print(report.partition("The end of the log")[0])
        assert json.loads((self.home / FILE).read_text())["clusters"][0]["password"] not in report
        return report.splitlines()[2]


def edited(expression):
    return f"sed '{expression}' {FILE} | {COPY} - ::pg-witness.json"


#: Each mistake as a command, and a pattern for its cause and its remedy.
MISTAKES = {
    "no file": ("true", "The card has no configuration. Copy"),
    "wrong name": (f"{COPY} {FILE} ::pg-witness.json.txt", "it is pg-witness.json.txt on .* must replace"),
    "wrong directory": (f"{COPY} orders ::", f"it is {FILE} on .* must replace"),
    "wrong drive": (
        f"truncate -s 256M $CARD; mcopy -i $CARD@@105M {FILE} ::",
        "on the drive PGW-RESERVE. It must replace",
    ),
    "syntax error": (edited('s/2222.,/2222"/'), "pg-witness.json.* not JSON.* Correct the file"),
    "file of a server": (f"{COPY} orders/pg2/pg-witness.json ::", "the file of a database server.* Use the file"),
    "file of another cluster": (
        f"mkdir other; cd other; $CREATE; {COPY} orders/witness/* ::",
        "belongs to another cluster. Replace it",
    ),
    "servers of another cluster": (
        edited("s/\\.1\\([12]:2222\\)/.5\\1/g"),
        "No server of the cluster orders responds.* another cluster",
    ),
    "wrong password": (edited('s/"password": "/&x/'), "has a wrong password.* Replace it"),
    "wrong network": (edited("s/10.78.0/10.80.0/g"), "The gateway 10.80.0.1 does not respond.* Connect it"),
    "no gateway": (edited('s/"gateway[^,]*,//'), 'has no gateway.* Set "gateway"'),
    "no DHCP": (edited('/"appliance"/d'), "no DHCP server has answered.* 52:54:00:12:34:56.* Check the DHCP server"),
    "no cable": (f"{COPY} {FILE} ::", "No link on the network interface: check the cable"),
}


@on("virt, lts", cluster="wired")
@pytest.mark.parametrize("mistake", MISTAKES)
def test_mistake_explains_itself(wired, tmp_path, mistake):
    site, (script, pattern) = NewSite(wired, tmp_path), MISTAKES[mistake]
    site.shell(script)
    if mistake == "file of a server":
        # That file has no static address.
        Servers(wired, Wire.guest)
    site.witness.start()
    if mistake == "no cable":
        await_that((site.witness.folder / "monitor").exists, BOOT_LIMIT_S, site.witness.output)
        site.witness.monitor("set_link net off")
    assert re.search(pattern, site.first_paragraph())

    # The mistake has left no state that keeps the corrected card from voting.
    site.shell(f"{COPY} orders/witness/* ::")
    site.witness.start()
    site.await_vote()


@on("raspi4b", cluster="wired")
def test_prepared_image_votes_on_a_raspberry_pi_4(wired, tmp_path):
    site = NewSite(wired, tmp_path)
    site.flash()
    site.witness.start()
    site.await_vote()
    assert "U-Boot" in site.witness.output()
    site.pg1.kill()
    site.pg2.kill()
    site.pg2.start()
    await_that(
        lambda: site.run_once("dcs", "list").returncode == 0 and site.witness.page("/readyz") == "ready\n",
        BOOT_LIMIT_S,
        site.witness.output,
        every_s=2,
    )


@on("raspi4b, panics", cluster="wired")
def test_early_panic_is_visible_on_the_serial_console(wired):
    wired.witness.start(once=True)
    wired.witness.await_line("Kernel panic")
    assert "is PID 1" not in wired.witness.output()


@on("virt, lts", cluster="wired")
def test_after_two_years_the_certificate_is_renewed_and_the_image_is_old(wired, tmp_path):
    site = NewSite(wired, tmp_path, "--tls")
    site.edit(lambda config: config["appliance"].update(ntp=[Wire.host]))
    site.flash()
    site.witness.start()
    site.await_vote()

    def status():
        return site.run_once(
            "status", "--url", f"https://{Wire.guest}:8272", "--ca-file", "ca.crt", "--token-file", "witness/token"
        )

    before = status()
    assert "over a year old" not in before.stdout
    Process([sys.executable, Path(__file__).with_name("time_server.py"), 730], tmp_path / "time", wired.machine)
    await_that(lambda: "The OS image is over a year old" in status().stdout, BOOT_LIMIT_S, status, every_s=2)
    assert status().returncode == before.returncode

    old = site.served_certificate()
    create, send = site.commands("appliance-updates.md", "Renewing the certificate")
    site.shell(create)
    done = site.pg2.run("env", "-C", "..", os.path.abspath(pg_witness()), *send.split()[1:])
    assert "is permanent" in done.stdout, done
    assert old != site.served_certificate() == (site.files / "server.crt").read_text()


@pytest.mark.smoke
def test_checklist_for_real_hardware_quotes_current_messages():
    checklist = (ROOT / "tests/README.md").read_text().partition("### Confirming a real")[2].partition("\n## ")[0]
    source = "".join(
        it.read_text() for part in ("image/board/src", "src/failover/vote") for it in (ROOT / part).rglob("*.rs")
    )
    messages = re.findall("`(.+?)`", checklist)
    assert messages and [it for it in messages if it not in source] == []
