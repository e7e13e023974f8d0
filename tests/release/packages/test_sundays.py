"""Three weekly updates of the README's cluster under systemd, as PagerDuty, Prometheus and Nagios report them."""

import contextlib
import json
import threading
import urllib.request
from collections import Counter
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from itertools import pairwise

import pytest
from e2e.notify.hosted import ROUTING_KEY, PagerDuty
from e2e.status.test_https import PROMETHEUS
from framework import clock
from framework.network import in_namespace
from framework.paths import ROOT
from framework.patroni.application import Application
from framework.process import Process, await_that

from release.packages.deployment import Deployment, deployed, journal
from release.packages.new_cluster import PASSWORD, Case, wait
from release.packages.test_readme import Machine, story

pytestmark = pytest.mark.timeout(3000)

CASE = Case(12, at_once=True)
SERVICE = "pg-witness-maintain"
#: Shorter than the default, and than a reboot.
AFTER_S = 20
REBOOT_S = 25
#: dpkg calls this script while the package is half-unpacked.
POSTRM = "/var/lib/dpkg/info/postgresql-15.postrm"


class Channels(PagerDuty):
    """Everything that monitors the witness, on the application host."""

    def __init__(self, d: Deployment) -> None:
        super().__init__(None, d.outside.address)
        self.d, self.has_ended = d, threading.Event()
        self.nagios, self.firing, self.pages, self.heartbeats = Counter(), set(), [], []

    def respond(self, path, headers, body):
        if path == "/alive":
            self.heartbeats.append(clock.now())
            return 200, "OK"
        self.pages += [it["class"] for it in [json.loads(body).get("payload")] if it]
        return super().respond(path, headers, body)

    def alerts(self) -> list[dict]:
        def get():
            with urllib.request.urlopen("http://127.0.0.1:9090/api/v1/alerts", timeout=10) as response:
                return json.load(response)["data"]["alerts"]

        with contextlib.suppress(OSError):
            return in_namespace(f"/proc/{self.d.outside.pid}/ns/net", get)
        return []

    def nagios_line(self) -> str:
        """It is empty while the witness reboots, for which the manual has Nagios retry."""
        line = self.d.witness("pg-witness", "status", "--nagios", check=False).stdout
        return line if " | " in line else ""

    def incidents(self) -> set[str]:
        return {it["class"] for it in list(self.open.values())}

    def sample(self) -> None:
        while not self.has_ended.wait(1):
            if line := self.nagios_line():
                self.nagios[line.split()[1]] += 1
                if line.split()[1] not in ("OK", "WARNING"):
                    print(f"{clock.now():.0f} {line}")
            firing = (it["labels"] for it in self.alerts() if it["state"] == "firing")
            self.firing |= {it["alertname"] for it in firing if it["severity"] != "info"}

    def summary(self, day: str) -> tuple[Counter, set[str], list[str]]:
        found, (self.nagios, self.firing, self.pages) = (self.nagios, self.firing, self.pages), (Counter(), set(), [])
        print(f"{day}: Nagios, Prometheus and PagerDuty: {found}; open: {self.incidents()}")
        return found


@contextlib.contextmanager
def monitored(d: Deployment) -> Iterator[Channels]:
    channels = in_namespace(f"/proc/{d.outside.pid}/ns/net", lambda: Channels(d))
    url, config = (
        f"http://{d.outside.address}:{channels.port}",
        json.loads(d.witness.type("cat /etc/pg-witness/config")),
    )
    target = {"url": f"{url}/v2/enqueue", "format": "pagerduty", "token_file": "/etc/pg-witness/pagerduty"}
    config["notify"] = {"http": [target], "alive_url": f"{url}/alive", "after": AFTER_S}
    config["http"] = {"listen": "0.0.0.0:8272", "read_only": True}
    d.witness.type(f"echo {ROUTING_KEY} | install -o pg-witness -m 600 /dev/stdin /etc/pg-witness/pagerduty")
    d.witness.write("/etc/pg-witness/config", json.dumps(config))
    d.witness.type("systemctl restart pg-witness")
    d.await_redundancy()
    scrape = (ROOT / "image/monitoring/scrape.yml").read_text().replace("10.0.0.9", d.witness.address)
    (d.folder / "scrape.yml").write_text(scrape + "global: {evaluation_interval: 15s}\n")
    (d.folder / "alerts.yml").symlink_to(ROOT / "image/monitoring/alerts.yml")
    options = [f"--config.file={d.folder}/scrape.yml", f"--storage.tsdb.path={d.folder}/tsdb"]
    prometheus = Process([*d.outside.enter, PROMETHEUS, *options], d.folder / "prometheus.log")
    sampler = threading.Thread(target=channels.sample)
    sampler.start()
    try:
        yield channels
    finally:
        channels.has_ended.set()
        sampler.join()
        prometheus.kill()
        channels.close()


def outdate(server: Machine) -> None:
    """With a tilde, the installed version is older than that of the archive."""
    server.type(r"sed -Ei '/^Package: postgresql-15$/,/^$/s/^Version: .*/&~/' /var/lib/dpkg/status")


def is_current(server: Machine) -> bool:
    state, version = server.type("dpkg-query -Wf '${db:Status-Abbrev} ${Version}' postgresql-15").split()
    return state == "ii" and not version.endswith("~")


def reboot_in_turn(d: Deployment, count: int) -> None:
    """Expects `count` reboots, which a container cannot complete by itself."""

    def down() -> list[Machine]:
        return [it for it in d.members if it("true", check=False).returncode]

    rebooted = []
    while len(rebooted) < count:
        (host,) = await_that(down, 500, lambda: story(d.members), every_s=0.5)
        booted = clock.now() + REBOOT_S
        await_that(lambda end=booted: len(down()) > 1 or clock.now() > end, 60, "the reboot", every_s=0.5)
        assert down() == [host] and host not in rebooted
        host.power_on()
        rebooted.append(host)
    d.await_redundancy()
    wait(d.members, lambda: not {"updating", "maintenance"} & set(d.witness.type("pg-witness dcs list /").split("/")))
    assert all(map(is_current, d.servers))


def succeed(d: Deployment, channels: Channels) -> None:
    began, soon = clock.now(), (datetime.now(UTC) + timedelta(seconds=20)).strftime("%F %T UTC")
    with contextlib.ExitStack() as uplinks:
        for host in d.members:
            assert host("systemctl", "is-enabled", f"{SERVICE}.timer", check=False).stdout == "disabled\n"
            uplinks.enter_context(host.uplink())
            d.follow("Moving the weekly update", {"HOST": host}, {"Sat 22:00": soon})
            d.follow("Updating every week", {"HOST": host})
        reboot_in_turn(d, 3)
    switchovers = sum(journal(it, began).count("Switching over to") for it in d.servers)
    ends = sorted(it.end for it in d.writers["psycopg"].acknowledged() if it.end > began)
    gaps = [round(later - earlier, 1) for earlier, later in pairwise(ends) if later - earlier > 2]
    silence_s = max(later - earlier for earlier, later in pairwise([began, *channels.heartbeats, clock.now()]))
    print(f"{switchovers} switchovers; interruptions: {gaps}; alive_url was silent for {silence_s:.0f} s")
    assert 1 <= switchovers <= 2 and max(gaps, default=0) < 10 and silence_s < 150
    nagios, firing, pages = channels.summary("first Sunday")
    assert nagios["WARNING"] and nagios["CRITICAL"] == 0 and not firing and not pages


def lose_power_during_dpkg(d: Deployment, channels: Channels) -> None:
    primary, standby = d.await_redundancy()
    outdate(standby)
    standby.type(f"sed -i '1a [ -e /root/cut ] || {{ touch /root/cut; sleep 1000; }}' {POSTRM}")
    with standby.uplink():
        standby.type(f"systemctl start --no-block {SERVICE}")
        wait(d.members, lambda: "cut" in standby.type("ls").split())
    assert "WARNING - " in (line := channels.nagios_line()) and f"the maintenance of {standby.name}" in line

    # The fault of another host is not excused. Once the standby's key has expired, `failsafe_mode` keeps the primary.
    wait(d.members, lambda: f"members/{standby.name}" not in d.witness.type("pg-witness dcs list /"))
    primary.type("systemctl stop pg-witness")
    wait(d.members, lambda: " CRITICAL - " in channels.nagios_line() and "failover-impossible" in channels.incidents())
    primary.type("systemctl start pg-witness")

    standby.cut_power()
    standby.power_on()
    began = clock.now()
    assert not is_current(standby)
    outdate(primary)
    with primary.uplink():
        primary.type(f"systemctl start --no-block {SERVICE}")
        wait(d.members, lambda: "Waiting" in journal(primary, began))
    await_that(lambda: "alarm" in channels.incidents(), 420, lambda: story(d.members), every_s=1)
    print(f"the alarm was notified {clock.now() - began:.0f} s after the power cut: {channels.nagios_line()}")
    assert f"The maintenance of {standby.name} has failed: “it was cut off" in channels.nagios_line()
    wait(d.members, lambda: "PgWitnessAlarm" in [it["labels"]["alertname"] for it in channels.alerts()])
    wait(d.members, lambda: f"update of {standby.name} has not completed" in journal(primary, began))
    assert d.await_redundancy()[0] is primary
    channels.summary("second Sunday")


def repair(d: Deployment, channels: Channels) -> None:
    """The primary's run is still waiting. The witness has nothing to install."""
    primary, _ = d.await_redundancy()
    with contextlib.ExitStack() as uplinks:
        for host in d.members:
            uplinks.enter_context(host.uplink())
            if host is not primary:
                d.follow("Minor upgrades and reboots", {"HOST": host}, {"start": "start --no-block"})
        reboot_in_turn(d, 2)
    wait(d.members, lambda: " OK - " in channels.nagios_line() and not channels.incidents())
    wait(d.members, lambda: "PgWitnessAlarm" not in [it["labels"]["alertname"] for it in channels.alerts()])
    _, _, pages = channels.summary("third Sunday")
    assert not pages and "needs no maintenance" in d.witness.type(f"journalctl -u {SERVICE}")


def test_three_sundays(engine, today, tmp_path) -> None:
    with deployed(engine, CASE, today, tmp_path) as d, monitored(d) as channels:
        batches = Application("batches", d.outside, d.folder, pause_s=0, batch_mb=4)
        d.start_writer(batches, f"host=127.0.0.1 port=5000 user=app password={PASSWORD}", 2)
        for server in d.servers:
            outdate(server)
        succeed(d, channels)
        lose_power_during_dpkg(d, channels)
        repair(d, channels)
        assert not d.lost_commits()

        # The alarm's repair does no harm on a host that is intact.
        with (primary := d.await_redundancy()[0]).uplink():
            d.follow("Repairing an interrupted update", {"HOST": primary})
        assert d.await_redundancy()[0] is primary
