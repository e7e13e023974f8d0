"""Samples the status of a healthy cluster on every host, once a second."""

import json
import time
from collections import Counter

from framework import clock
from framework.patroni.archiving import ARCHIVING, begin_load
from framework.patroni.cluster import Cluster
from framework.patroni.options import NEWEST, OLDEST
from framework.patroni.scenario import rotate, scenario
from framework.patroni.shorter_timers import TUNED, UNTUNED, replication_timeouts, tune
from framework.patroni.trial import await_yes, statuses


@scenario(**ARCHIVING, patroni=rotate(OLDEST, NEWEST), bytes_per_s=[0, 1_000_000], tuning=UNTUNED)
@scenario(**ARCHIVING, fast_failover=True, stall_failover=True, bytes_per_s=1_000_000, tuning=TUNED)
def test_soak(s: Cluster, bytes_per_s: int, tuning: str, soak_s: float) -> None:
    tune(s, tuning)
    if bytes_per_s:
        begin_load(s, bytes_per_s)
    else:
        s.application.stop()
    await_yes(s)
    not_yes, marked, not_writable = Counter[str](), Counter[str](), Counter[str]()
    samples, began, first_lsn = 0, clock.now(), _lsn(s)
    while clock.now() - began < soak_s:
        sample = statuses(s)
        for host in s.members:
            samples += 1
            if host not in sample:
                not_yes["no response"] += 1
                continue
            verdict, writes = sample[host]["failover"], sample[host].get("writes", {})
            if verdict["answer"] != "yes":
                not_yes[verdict["reason"]] += 1
            elif verdict["unchecked"]:
                marked[", ".join(verdict["unchecked"])] += 1
            if writes.get("answer") != "yes":
                not_writable[writes.get("reason", "not reported")] += 1
            if verdict["answer"] != "yes" or verdict["unchecked"] or writes.get("answer") != "yes":
                with open(s.folder / "samples.jsonl", "a") as unusual:
                    print(json.dumps({"time": clock.now(), host: sample[host]}), file=unusual)
        time.sleep(1 - (clock.now() - began) % 1)
    seconds = clock.now() - began
    s.seen = {
        "minutes": round(seconds / 60),
        "kb_per_s": round((_lsn(s) - first_lsn) / seconds / 1000),
        "samples": samples,
        "not_yes": dict(not_yes),
        "marked": dict(marked),
        "not_writable": dict(not_writable),
        "replication_timeouts": replication_timeouts(s),
    }
    assert not not_yes and not not_writable, f"not Yes: {dict(not_yes)}; writes not yes: {dict(not_writable)}"


def _lsn(s: Cluster) -> int:
    return int(s.query(s.await_well(), "SELECT pg_current_wal_lsn() - '0/0'::pg_lsn"))
