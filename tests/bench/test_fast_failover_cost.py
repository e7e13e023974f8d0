"""What armed fast failover costs a healthy cluster: CPU time, and lines in the logs of Patroni and PostgreSQL."""

import re
import time

from framework.patroni.archiving import ARCHIVING
from framework.patroni.cluster import Cluster
from framework.patroni.early_release import await_reason
from framework.patroni.mishaps import patronictl
from framework.patroni.scenario import scenario
from framework.patroni.secured import SECURED
from framework.patroni.trial import await_yes, statuses

MEASURED_S = 60


def _measure(s: Cluster) -> tuple[dict[str, dict[str, float]], set[str]]:
    """Returns the CPU seconds per hour and the RSS in MB of each pg-witness, and the lines that the servers
    have logged meanwhile, without their numbers."""
    processes = {
        "witness": s.witness.program.process,
        **{role: s.in_role(role).store.process for role in ("primary", "standby")},
    }
    ends = {node: node.log.stat().st_size for node in s.nodes.values()}
    before, began = {role: process.cpu_s() for role, process in processes.items()}, time.monotonic()
    s.endure(MEASURED_S)
    hours = (time.monotonic() - began) / 3600
    used = {
        role: {
            "cpu": round((process.cpu_s() - before[role]) / hours, 1),
            "rss": round(process.rss_kib() * 1024 / 1e6, 2),
        }
        for role, process in processes.items()
    }
    lines = [line for node, end in ends.items() for line in node.log.read_bytes()[end:].decode().split("\n")[:-1]]
    # Checkpoints have their own schedule.
    return used, {
        re.sub(r"\d+", "", line) for line in lines if not re.search("checkpoint|restartpoint|restart point", line)
    }


@scenario(**ARCHIVING, tier="benchmark", security="plain text")
@scenario(**SECURED, tier="benchmark", security="TLS")
def test_fast_failover_costs_little(s: Cluster, security: str) -> None:
    s.await_well()
    await_yes(s)
    off, usual = _measure(s)
    patronictl("edit-config --force -s pg_witness.fast_failover=true")(s)
    await_reason(s, "armed")
    armed, lines = _measure(s)
    s.seen = {
        "off": off,
        "armed": armed,
        "raft": {role: statuses(s)[s.in_role(role).name]["raft"]["state"] for role in off},
    }
    assert lines <= usual, f"additional log lines with {security}: {lines - usual}"
    for role in off:
        assert armed[role]["cpu"] <= 2 * off[role]["cpu"], f"on the {role}: {s.seen}"
