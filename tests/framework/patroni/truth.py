"""Compares the status of a pg-witness with what the application saw. Each function returns a description
of the disagreement, or None."""

import re
from dataclasses import dataclass
from typing import Any

from .trouble import TAKES_OVER

#: One cluster of `/status.json`.
Status = dict[str, Any]

#: A Yes without "in sync" may lose the commits of so many seconds.
LAST_SECONDS = 10

#: The JSON lacks the field, as that of older releases does.
NOT_REPORTED = "not reported"


@dataclass(frozen=True)
class Result:
    """The effect of the primary's power cut."""

    then: str
    #: Acknowledged rows that the promoted standby lacks.
    lost: int = 0
    #: How long before the power cut the oldest of them was acknowledged.
    lost_s: float = 0.0

    def __str__(self) -> str:
        return self.then + (f", {self.lost} rows ({self.lost_s:.0f} s) lost" if self.lost else "")


def claims_sync(verdict: Status) -> bool:
    return verdict["answer"] == "yes" and bool(re.search(r"(?<!not )in sync", verdict["sentence"]))


def label(verdict: Status) -> str:
    """Returns the verdict in a few words, for a table."""
    if verdict["answer"] != "yes":
        return f"{verdict['answer'].capitalize()} ({verdict['reason']})"
    return "Yes" + (", in sync" if claims_sync(verdict) else "") + (", marked" if verdict.get("unchecked") else "")


def wrong_verdict(verdict: Status, result: Result, synchronous: bool) -> str | None:
    """A plain Yes must come true. A No must not be followed by the failover that the configuration promises."""

    def worked(lossless: bool) -> bool:
        return result.then == TAKES_OVER and (not result.lost if lossless else result.lost_s <= LAST_SECONDS)

    if verdict["answer"] == "yes" and not verdict.get("unchecked") and not worked(claims_sync(verdict)):
        return f"{label(verdict)}, but {result}"
    if verdict["answer"] == "no" and worked(synchronous):
        return f"{label(verdict)}, but {result}"
    return None


def missing_remedy(verdict: Status) -> str | None:
    has_next_step = verdict["remedy"] or verdict["action"]
    return f"{label(verdict)} has no remedy" if verdict["answer"] == "no" and not has_next_step else None


def wrong_writes(status: Status, succeed: bool) -> str | None:
    """`succeed`: whether the application's writes do. `unknown` contradicts neither."""
    if "writes" not in status:
        return NOT_REPORTED
    if status["writes"]["answer"] == ("no" if succeed else "yes"):
        return f"{status['writes']['answer']}, but the application's writes {'succeed' if succeed else 'fail'}"
    return None


def understated_outage(status: Status) -> str | None:
    """Checks a status for which the deadline of the failover has passed, and no write succeeds."""
    if "writes" not in status:
        return None
    if status["writes"]["answer"] == "no" and status["writes"]["level"] != "alarm":
        return f"the level of the outage is {status['writes']['level']}"
    return "Yes during an outage" if status["failover"]["answer"] == "yes" else None


def wrong_history(entries: list[Status], promoted: bool, result: Result) -> str | None:
    """`entries`: the failovers that were recorded since the power cut. An estimate may miss the last
    seconds, which the old primary never reported."""
    if bool(entries) != promoted:
        return "no entry for the failover" if promoted else "an entry, but no standby was promoted"
    if not entries:
        return None
    loss = entries[-1].get("loss")
    if not loss:
        return NOT_REPORTED
    denied = loss["kind"] in ("synchronous", "none") and result.lost
    missed = loss["kind"] == "estimated" and not loss["bytes"] and result.lost_s > LAST_SECONDS
    if denied or missed:
        return f"{loss['text']!r}, but {result.lost} rows are lost"
    return None
