"""The time without commits during planned work, on hosts with systemd, for the clients of `clients.md`."""

import random
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from statistics import median

import pytest
from framework import clock
from framework.paths import ROOT
from release.packages.conftest import engine, today  # noqa: F401
from release.packages.deployment import DEBIAN_13, PROXIED, Deployment, deployed
from release.packages.test_readme import Machine

pytestmark = [pytest.mark.benchmark, pytest.mark.timeout(1800)]

#: A client that has not committed this long after the work is counted as stranded.
STRANDED_S = 30
#: A run may exceed the published worst run by one `loop_wait`.
NOISE_S = 2
#: For each client in `PROXIED`, these replace a higher published worst run, so that a new measurement does not raise a limit.
CEILINGS_S = {
    "switchover": (2.1, 3.8, 2.2, 2.6),
    "restart of the primary": (1.9, 2.4, 1.9, 2.0),
    "restart of the primary with 20 s of dirty buffers": (1.6, 2.4, 1.6, 1.6),
    "reboot of the primary": (2.3, 2.5, 2.3, 2.3),
    "reboot of the primary with 20 s of dirty buffers": (2.0, 2.3, 1.9, 1.9),
    "reboot of the standby": (0.1, 0.2, 0.2, 0.1),
}


@dataclass(frozen=True)
class Work:
    """`do` receives the deployment, the primary and the standby."""

    do: Callable[[Deployment, Machine, Machine], object]
    runs: int
    #: The limit for each client's median.
    limit_s: float
    is_dirty: bool = False

    @property
    def is_unnoticed(self) -> bool:
        return self.limit_s <= 1


def reboot(host: Machine, successor: Callable[[], object] = lambda: None) -> None:
    host.power_off()
    successor()
    host.power_on()


def reboot_primary(d: Deployment, primary: Machine, standby: Machine) -> None:
    reboot(primary, lambda: d.await_promotion(standby))


def restart_pg_witness(d: Deployment, *_: Machine) -> None:
    for host in d.members:
        host.type("systemctl restart pg-witness")
        d.await_redundancy()


def reload_and_cut_power(d: Deployment, primary: Machine, standby: Machine) -> None:
    d.outside.type("systemctl reload haproxy")
    d.writers["libpq"].await_writes(120)
    primary.cut_power()
    d.await_promotion(standby)


WORK = {
    "switchover": Work(lambda _, primary, __: primary.type("patronictl switchover --force"), 20, 2.5),
    "restart of the primary": Work(lambda _, primary, __: primary.type("systemctl restart patroni"), 3, 4),
    "reboot of the primary": Work(reboot_primary, 8, 4),
    "restart of the primary with 20 s of dirty buffers": Work(
        lambda _, primary, __: primary.type("systemctl restart patroni"), 1, 4, is_dirty=True
    ),
    "reboot of the primary with 20 s of dirty buffers": Work(reboot_primary, 1, 4, is_dirty=True),
    "reboot of the standby": Work(lambda _, __, standby: reboot(standby), 3, 1),
    "reboot of the witness": Work(lambda d, *_: reboot(d.witness), 3, 1),
    "restart of each pg-witness": Work(restart_pg_witness, 2, 1),
    "power cut after a reload of HAProxy": Work(reload_and_cut_power, 1, 10),
}


@pytest.fixture(scope="module")
def d(engine, today, tmp_path_factory) -> Iterator[Deployment]:  # noqa: F811
    with deployed(engine, DEBIAN_13, today, tmp_path_factory.mktemp("planned")) as made:
        yield made


def published_worst_s(name: str) -> dict[str, float]:
    """Returns each client's worst run in the published row with this name, if there is one, up to its ceiling."""
    table = (ROOT / "tests/bench/RESULTS.md").read_text().partition("| planned work |")[2].partition("\n\n")[0]
    row = re.search(rf"^\| {name} \|.*", table, re.MULTILINE)
    if not row:
        return {}
    published = map(float, re.findall(r"/ ([\d.]+)", row[0]))
    return {client: min(seconds) for client, *seconds in zip(PROXIED, published, CEILINGS_S[name], strict=True)}


def measure(d: Deployment, work: Work) -> tuple[dict[str, float], dict[str, list[str]]]:
    """Returns each client's seconds without commits, and its errors."""
    primary, standby = d.await_redundancy(*["fast failover is armed"] * (work.do is reload_and_cut_power))
    if work.is_dirty:
        d.make_dirty(primary)
    # The work begins at any moment of the loops of Patroni and HAProxy.
    d.writers["libpq"].await_writes(random.randint(1, 40))
    began = clock.now()
    work.do(d, primary, standby)
    stranded = d.free_stranded(STRANDED_S)
    if work.do is reload_and_cut_power:
        primary.power_on()
    d.await_redundancy()
    return d.gaps(began) | dict.fromkeys(stranded, float("inf")), d.errors(began)


@pytest.mark.parametrize("name", WORK)
def test_planned_work(d: Deployment, name: str, record_property) -> None:
    work = WORK[name]
    runs = [measure(d, work) for _ in range(work.runs)]
    seconds = {client: [gaps[client] for gaps, _ in runs] for client in d.writers}
    for client, values in seconds.items():
        record_property(client, f"{median(values):.2f} / {max(values):.2f}")
    assert not d.lost_commits()
    assert all(median(seconds[client]) <= work.limit_s and max(seconds[client]) <= 10 for client in PROXIED), seconds
    assert all(max(seconds[client]) <= worst_s + NOISE_S for client, worst_s in published_worst_s(name).items()), (
        seconds
    )
    if work.is_unnoticed:
        assert not any(errors for _, errors in runs), runs
    if name == "switchover":
        # HikariCP waits longer after each failed login.
        # PgBouncer reconnects every 0.33 s, and can lose one attempt to the old primary.
        allowed_s = {client: 0.63 if client == "pgbouncer" else 0.3 for client in PROXIED}
        assert all(
            median(seconds[client]) <= median(seconds["libpq"]) + allowed_s[client]
            for client in PROXIED
            if client != "jdbc"
        ), seconds
