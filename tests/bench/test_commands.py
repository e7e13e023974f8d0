"""The time for which a person waits for each command that changes no cluster, and for the status page."""

import json
import struct
import time
from statistics import median

import pytest
from bench.test_site_capacity import SITES, hosts_of_sites, start
from bench.test_witness_footprint import number_in
from framework.patroni.host import STORE_DIR
from framework.patroni.options import LIGHT
from framework.patroni.scenario import scenario
from framework.patroni.sites import FIRST_PORT

RUNS = 5
#: The limits of a query, of a command that waits for other hosts, and of one that probes a host that is down.
QUERY_S, WAITING_S, TIMEOUTS_S = 1, 8, 30
#: A command that takes longer runs only once.
REPEATED_UP_TO_S = 2

QUERIES = (
    "status",
    "status -v",
    "status --json",
    "status --nagios",
    "history",
    "topology",
    "members",
    "check-config",
    "diagnose -",
)
PROBES = ("health-check", "check-config --online")
OFFLINE = (
    "--help",
    "help monitoring",
    "help quorum lost",
    "completions bash",
    "new-cluster shop pg1=10.0.1.1 pg2=10.0.2.1 witness=10.0.3.9",
)
#: The requests of the status page for the list of sites and for one site, and that of Prometheus.
PATHS = ("", "clusters.json", "status.json?cluster=site1", "events.json?after=0", "metrics")


def limit(name):
    return int(number_in("src/util/limits/report.rs", rf"const {name}: \w+ = (?:Duration::from_secs\()?(\d+)"))


def crc32c(data):
    crc = 0xFFFF_FFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F6_3B78 if crc & 1 else 0)
    return crc ^ 0xFFFF_FFFF


def full_history(site):
    """Returns the file `history` (src/driver/history.rs) with one failover a day, of which the last was to pg1."""
    count, blocks = limit("FAILOVERS_MAX"), []
    for number in count, *range(1, count):
        old, new = ("pg1", "pg2") if (count - number) % 2 else ("pg2", "pg1")
        failover = {
            "number": number,
            "path": f"/service/{site}",
            "from": old,
            "to": new,
            "timeline": number + 1,
            "at-ms": int(time.time() - (count - number + 2) * 86_400) * 1000,
            "without-ms": 18_000,
            "cause": "expired",
            "synchronous": True,
            "old-lsn": number << 24,
            "new-lsn": number << 24,
        }
        record = json.dumps(failover).encode()
        body = struct.pack("<I", len(record)) + record
        blocks.append((struct.pack("<I", crc32c(body)) + body).ljust(4096, b"\0"))
    return b"".join(blocks)


def exit_statuses(command, has_fault):
    """Returns those that report a result, so that no error counts as a fast run."""
    if "--nagios" in command:
        return (1, 2) if has_fault else (0, 1)
    if "--online" in command:
        return (int(has_fault),)
    return (0, 3, 4) if has_fault else (0,)


def command_s(member, command, has_fault):
    """Returns the duration of one process, without the time for entering its host."""
    script = f"began=$EPOCHREALTIME; {command} >&2; echo $? $began $EPOCHREALTIME"
    done = member.host.shell(f"cd $(mktemp -d -p /dev/shm) && bash -c '{script}'", limit_s=300)
    status, began, ended = map(float, done.stdout.split())
    assert status in exit_statuses(command, has_fault), (command, status, done.stderr)
    return ended - began


def request_s(member, path):
    began = time.monotonic()
    assert member.get(path), path
    return time.monotonic() - began


def median_s(measure, *arguments):
    runs = [measure(*arguments)]
    while len(runs) < RUNS and median(runs) <= REPEATED_UP_TO_S:
        runs.append(measure(*arguments))
    return median(runs)


class Timings:
    """Checks the limits after the last measurement, so that a slow command does not hide the other figures."""

    def __init__(self, member):
        self.member, self.fault, self.rows = member, "", []

    def add(self, name, seconds, limit_s):
        name += self.fault and f", {self.fault}"
        print(f"{seconds:8.3f} s  {name}")
        self.rows.append((name, round(seconds, 3), limit_s))

    def commands(self, commands, limit_s, program="pg-witness"):
        for command in (f"{program} {it}" for it in commands):
            seconds = median_s(command_s, self.member, command, bool(self.fault))
            self.add(command.removeprefix("pg-witness "), seconds, limit_s)

    def probes(self):
        self.commands(PROBES, TIMEOUTS_S if self.fault else WAITING_S)

    def inject(self, fault, cause):
        """Times the status that notices the fault. Later ones do not wait for a member that has missed a request."""
        # The cached replies of the members must have expired.
        time.sleep(limit("STATUS_FRESH"))
        cause()
        self.fault = fault
        self.add("the first status", command_s(self.member, "pg-witness status", True), WAITING_S)

    def check(self, speed_limit):
        for row in sorted(self.rows, key=lambda it: it[1] > it[2]):
            speed_limit(*row)


@pytest.mark.benchmark
@pytest.mark.timeout(900)
@pytest.mark.parametrize("count", (1, SITES))
def test_on_a_witness(count, tmp_path, speed_limit):
    with hosts_of_sites(tmp_path) as (witness, servers):
        for site in (f"site{number + 1}" for number in range(count)):
            witness.host.shell(f"mkdir -m 700 {STORE_DIR}/{site}")
            (witness.data / site / "history").write_bytes(full_history(site))
        start(witness, servers, count)
        assert witness.get("history.txt").count("pg2 -> pg1") == count * limit("FAILOVERS_MAX") // 2

        timings, member = Timings(witness), f"{witness.machine.address}:{FIRST_PORT + 1}"
        of_one_site = "status site1", "dcs list --cluster site1", "dcs get leader --cluster site1"
        timings.commands((*QUERIES, *of_one_site, f"raft status {member}", f"raft members {member}"), QUERY_S)
        timings.probes()
        if count == 1:
            timings.commands(OFFLINE, QUERY_S)
        for path in PATHS:
            timings.add(f"GET /{path}", median_s(request_s, witness, path), QUERY_S)
        timings.inject("all sites cut off", lambda: servers.machine.isolate("drop"))
        timings.commands(["status"], QUERY_S)
        timings.probes()
    timings.check(speed_limit)


@pytest.mark.benchmark
@pytest.mark.timeout(900)
def test_on_the_largest_witness_whose_status_asks_all_members(tmp_path, speed_limit):
    with hosts_of_sites(tmp_path) as (witness, servers):
        start(witness, servers, limit("REFRESHED_CLUSTERS_MAX"))
        timings = Timings(witness)
        timings.inject("all sites cut off", lambda: servers.machine.isolate("drop"))
    timings.check(speed_limit)


@scenario(**LIGHT, fast_failover=True, stall_failover=True, tier="benchmark", raft_leader="primary", ends_degraded=True)
def test_on_a_server(s, speed_limit):
    lost, timings = s.primary(), Timings(s.standby())

    def measure():
        timings.commands(["list"], TIMEOUTS_S, "patronictl")
        timings.commands((*QUERIES, "dcs list", "raft status", "raft members"), QUERY_S)
        timings.probes()

    measure()
    timings.inject("other server off", lost.crash)
    s.await_failover(lost)
    measure()
    timings.check(speed_limit)
