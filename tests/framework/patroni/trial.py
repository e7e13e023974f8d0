"""Tests the verdict under one condition: reads the status on every host, cuts the primary's power,
pastes the remedy, and compares all with what the application saw. `test_verdict.py` has the table."""

import json
import re
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from framework import clock

from . import truth
from .application import Write
from .archiving import begin_load
from .cluster import Cluster, await_that
from .node import Node
from .options import NEWEST, TIMERS
from .trouble import (
    NOBODY,
    NOTICE_S,
    TAKES_OVER,
    WRITES_WAIT,
    cluster,
    offers,
    page,
    release_holds,
    what_follows,
)
from .truth import Result, Status

#: A No or Unknown is final when it has lasted this long.
SETTLED_S = 15
#: The link to the standby fails this long before the power, so that asynchronous commits are in flight.
IN_FLIGHT_S = 1.0
#: Writes succeed if no pause between two was longer, and fail if the current pause is.
PAUSE_S = 6


@dataclass(frozen=True)
class Condition:
    """One row. It does not state the verdict: the power cut shows which is right."""

    name: str
    make: Callable[[Cluster], object]
    #: The cluster is healthy: every sample must be Yes.
    healthy: bool = False
    #: The topics, such as `verdict`, on which the status must be wrong, each with the documented reason.
    limits: Mapping[str, str] = field(default_factory=dict)
    #: The name of the command that must be offered after the power cut.
    offers: str | None = None
    #: The manual's repair on the standby, without which the offered command cannot work. It runs after that command.
    repair: str | None = None
    #: Misleading advice that the status must not contain before the power cut.
    never_says: str | None = None
    #: Bytes of WAL a second, besides the application's five rows. None: nothing is written at all.
    load: int | None = 100_000
    synchronous: bool = True
    dcs: str = "etcd3"
    timers: str = TIMERS
    patroni: str = NEWEST
    #: How long the status is watched before the power cut, at most.
    watch_s: float = NOTICE_S
    tier: str = "long"

    def __str__(self) -> str:
        return self.name


def statuses(s: Cluster) -> dict[str, Status]:
    """Returns the status of each running pg-witness, by host."""
    hosts = [s.witness, *(node for node in s.nodes.values() if node.store and node.store.running)]
    return {host.name: status for host in hosts if (status := cluster(s, host))}


def await_yes(s: Cluster) -> None:
    def all_yes() -> bool:
        return {status["failover"]["answer"] for status in statuses(s).values()} == {"yes"}

    await_that(all_yes, NOTICE_S, lambda: f"Yes on every host:\n{page(s, 'status.txt')}", every_s=1)


class Trial:
    """One run of a fault. `s.seen` receives the observations, and under `wrong` the disagreements by topic."""

    def __init__(self, s: Cluster, fault: Condition) -> None:
        self._s, self._fault = s, fault
        self._wrong: dict[str, str] = {}
        s.seen = {"wrong": self._wrong}

    def run(self) -> None:
        s, fault = self._s, self._fault
        if fault.load is None:
            s.application.stop()
        elif fault.load:
            begin_load(s, fault.load)
        await_yes(s)
        fault.make(s)
        s.step("the fault is in place")
        before = self._watch()
        last = s.application.acknowledged()[-1]
        old = next(node for node in s.nodes.values() if node.machine.address == last.server)
        result = self._cut_power(old, last)
        s.seen["then"] = str(result)
        for host, status in before.items():
            self._note("verdict", host, truth.wrong_verdict(status["failover"], result, fault.synchronous))
        self._check_aftermath(old, result, before)
        if result.then != TAKES_OVER:
            self._paste_remedy(old)
        failures = [f"{topic}: {text}" for topic, text in self._wrong.items() if topic not in fault.limits]
        failures += [
            f"{topic}: right, although {why}" for topic, why in fault.limits.items() if topic not in self._wrong
        ]
        assert not failures, "; ".join(failures)

    def _note(self, topic: str, host: str, disagreement: str | None) -> None:
        if disagreement:
            self._wrong.setdefault(topic, f"{disagreement} (on {host})")

    def _sample(self) -> dict[str, Status]:
        sample = statuses(self._s)
        with open(self._s.folder / "samples.jsonl", "a") as samples:
            print(json.dumps({"time": clock.now(), **sample}), file=samples)
        for host, status in sample.items():
            self._note("remedy", host, truth.missing_remedy(status["failover"]))
        return sample

    def _keep(self, phase: str, sample: dict[str, Status]) -> None:
        """Saves the status for the remains of a failed run, and checks its text."""
        for host, status in sample.items():
            text = page(self._s, "status.txt?verbose", self._s.members[host])
            (self._s.folder / f"{phase}-{host}.json").write_text(json.dumps(status, indent=1))
            (self._s.folder / f"{phase}-{host}.txt").write_text(text)
            if phase == "before" and self._fault.never_says and self._fault.never_says in " ".join(text.split()):
                self._note("advice", host, f"the status says {self._fault.never_says!r}")

    def _writes_succeed(self, moment: float) -> bool | None:
        """Returns None while the application is idle, or its writes have only just stopped or resumed."""
        application = self._s.application
        if application.process is None:
            return None
        if moment - application.last_before(moment) > PAUSE_S:
            return False
        return application.longest_silence_s(application.last_before(moment - SETTLED_S) or 0, moment) < PAUSE_S or None

    def _watch(self) -> dict[str, Status]:
        """Samples the status until it has settled on No or Unknown. Returns the last sample."""
        began = last_yes = unsettled = clock.now()
        said = []
        while True:
            sample, now = self._sample(), clock.now()
            succeed = self._writes_succeed(now)
            for host, status in sample.items():
                if status["failover"]["answer"] not in ("no", "unknown"):
                    unsettled = now
                if status["failover"]["answer"] == "yes":
                    last_yes = now
                elif self._fault.healthy:
                    self._note("verdict", host, f"{truth.label(status['failover'])} of a healthy cluster")
                if "writes" in status:
                    said.append((now, host, truth.wrong_writes(status, succeed=True)))
            stale = {
                host: truth.wrong_writes(status, False)
                for host, status in sample.items()
                if succeed is False and "writes" in status
            }
            if now - began > self._fault.watch_s or (now - unsettled > SETTLED_S and not any(stale.values())):
                break
            time.sleep(1)
        for moment, host, disagreement in said:
            if disagreement and self._writes_succeed(moment) and self._s.application.first_after(moment + 1):
                self._note("writes", host, disagreement)
        for host, disagreement in stale.items():
            self._note("writes", host, disagreement)
        self._keep("before", sample)
        self._s.seen.update(
            verdicts={host: truth.label(status["failover"]) for host, status in sample.items()},
            sentence=sample["witness"]["failover"]["sentence"],
            last_yes_s=round(last_yes - began),
            checks={
                check["name"]: check["state"]
                for check in sample["witness"]["failover"].get("checks", [])
                if check["state"] != "passed"
            },
            writes=sample["witness"].get("writes", {}).get("answer"),
            writes_succeed=succeed,
        )
        return sample

    def _cut_power(self, old: Node, last: Write) -> Result:
        s, standby = self._s, self._s.other(old)
        old.machine.block(standby.machine)
        time.sleep(IN_FLIGHT_S)
        cut = clock.now()
        old.crash()
        s.application.start()
        then = what_follows(s, old)
        if then != TAKES_OVER:
            return Result(then)
        present = set(map(int, s.query(standby, "SELECT id FROM writes").split()))
        lost = [
            write
            for write in s.application.acknowledged()
            if (write.server, write.timeline) == (last.server, last.timeline) and write.id not in present
        ]
        return Result(then, len(lost), cut - lost[0].end if lost else 0)

    def _check_aftermath(self, old: Node, result: Result, before: dict[str, Status]) -> None:
        """Waits until `writes` and the history agree with the application. A promotion that hangs
        is watched to the end, because it must never enter the history."""
        s = self._s
        end = clock.now() + NOTICE_S - s.timing["ttl"]
        while True:
            sample, found, hangs = self._sample(), [], False
            succeed = s.application.acknowledged()[-1].server != old.machine.address
            promoted = succeed or result.then == WRITES_WAIT or s.primary() is s.other(old)
            for host, status in sample.items():
                scope = status["postgresql"][0]
                hangs = hangs or (not promoted and scope["primary"] not in (None, old.name))
                known = {entry["number"] for entry in _failovers(before.get(host, status))}
                entries = [entry for entry in _failovers(status) if entry["number"] not in known]
                found += [
                    ("writes", host, truth.wrong_writes(status, succeed)),
                    (
                        "loss" if entries and promoted else "history",
                        host,
                        truth.wrong_history(entries, promoted, result),
                    ),
                ]
                if entries and entries[-1].get("loss"):
                    s.seen.setdefault("loss", entries[-1]["loss"]["text"])
                if not succeed:
                    found.append(("outage", host, truth.understated_outage(status)))
            agree = not any(text not in (None, truth.NOT_REPORTED) for _, _, text in found)
            if (agree and not hangs) or clock.now() > end:
                break
            time.sleep(1)
        for finding in found:
            self._note(*finding)
        self._keep("after", sample)
        s.seen["after"] = truth.label(sample["witness"]["failover"])
        s.seen["writes_after"] = sample["witness"].get("writes", {}).get("answer")

    def _paste_remedy(self, old: Node) -> None:
        """Pastes the offered command on the host that the advice names. Writes must then resume."""
        s, expected = self._s, self._fault.offers
        end = clock.now() + (30 if expected else 0)
        while True:
            action = next(
                (offer for offer in offers(self._sample()["witness"]) if expected in (None, offer["name"])), None
            )
            if action or clock.now() >= end:
                break
            time.sleep(1)
        if expected and not action:
            self._note("command", "witness", f"{expected} is not offered")
        if not action:
            return
        command, text, survivor = action["command"], page(s, "status.txt"), s.other(old)
        if command not in map(str.strip, text.splitlines()):
            self._note("command", "witness", f"the text does not show {command}")
        if re.search(rf"\b[Oo]n {old.name}\b", action["helps"]):
            self._note("command", "witness", f"the advice names {old.name}, which has no power")
        names_survivor = f"Run on {survivor.name}: {command}" in " ".join(text.split())
        host = survivor if names_survivor or action["name"].startswith("patronictl") else s.witness
        s.step(f"operator on {host}: {command}")
        done = host.host.shell(command, check=False)
        s.seen["pasted"] = action["name"]
        output = " ".join((done.stdout + done.stderr).split())[-300:]
        if self._fault.repair:
            assert what_follows(s, old) == NOBODY, "the repair is not needed"
            s.step(f"operator on {survivor}: {self._fault.repair}")
            survivor.host.shell(self._fault.repair)
        if done.returncode != 0:
            self._note("command", host.name, f"`{command}` fails: {output}")
        elif what_follows(s, old) != TAKES_OVER:
            self._note("command", host.name, f"`{command}` does not restore writes: {output}")
        else:
            s.seen["restored"] = True
            release_holds(s)


def _failovers(status: Status) -> list[Status]:
    return [entry for scope in status["postgresql"] for entry in scope["failovers"] if entry["from"]]
