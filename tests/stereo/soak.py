"""Samples the status of a healthy production-like cluster on every host, once a second."""

import json
import os
import time
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass

from framework import clock

from .fault import await_yes, statuses
from .production import Production
from .scenario import Outcome, Variant
from .table import markdown

#: The environment variable by which the suite passes `--soak-minutes` to its workers.
MINUTES = "STEREO_SOAK_MINUTES"
HEAD = ["soak", "minutes", "WAL, kB/s", "samples", "not Yes", "marked Yes", "`writes` not yes"]


@dataclass(frozen=True)
class Load:
    """0 means that nothing is written at all."""

    name: str
    bytes_per_s: int

    def __str__(self) -> str:
        return self.name


def duration_s() -> float:
    return 60 * float(os.environ.get(MINUTES, "2"))


def run(s: Production, load: Load) -> None:
    if load.bytes_per_s:
        s.begin_load(load.bytes_per_s)
    else:
        s.application.stop()
    await_yes(s)
    not_yes, marked, not_writable = Counter[str](), Counter[str](), Counter[str]()
    samples, began, first_lsn = 0, clock.now(), _lsn(s)
    while clock.now() - began < duration_s():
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
    s.seen = {"minutes": round(seconds / 60), "kb_per_s": round((_lsn(s) - first_lsn) / seconds / 1000), "samples": samples,
              "not_yes": dict(not_yes), "marked": dict(marked), "not_writable": dict(not_writable)}
    assert not not_yes and not not_writable, f"not Yes: {dict(not_yes)}; writes not yes: {dict(not_writable)}"


def _lsn(s: Production) -> int:
    return int(s.query(s.await_well(), "SELECT pg_current_wal_lsn() - '0/0'::pg_lsn"))


def is_row(variant: Variant) -> bool:
    return any(isinstance(argument, Load) for argument in variant.arguments)


def table(outcomes: Iterable[Outcome], variants: dict[str, Variant]) -> str:
    def cell(value: int | dict[str, int]) -> str:
        if isinstance(value, int):
            return str(value)
        return "; ".join(f"{count} ({reason})" for reason, count in value.items()) or "0"

    return str(markdown(HEAD, [[outcome.scenario, *map(cell, outcome.seen.values())]
                               for outcome in outcomes if outcome.scenario in variants and outcome.seen]))
