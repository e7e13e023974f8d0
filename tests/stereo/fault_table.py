"""The outcomes of faults on the production-like cluster as a table."""

from collections.abc import Iterable

from .fault import Fault
from .scenario import Outcome, Variant
from .table import markdown

HEAD = ["fault", "verdict", "the power cut", "result"]


def is_row(variant: Variant) -> bool:
    return any(isinstance(argument, Fault) for argument in variant.arguments)


def table(outcomes: Iterable[Outcome], variants: dict[str, Variant]) -> str:
    """Returns the table of the last run of each fault."""
    last = {outcome.scenario: outcome for outcome in outcomes}
    rows = [_row(variant.arguments[0], last[name]) for name, variant in variants.items() if name in last]
    return str(markdown(HEAD, rows))


def verdict(outcome: Outcome) -> str:
    """Returns the verdicts of all hosts, the witness's first; in bold if one was wrong."""
    seen = outcome.seen or {}
    text = "; ".join(dict.fromkeys(seen.get("verdicts", {}).values()))
    return f"**{text}**" if "verdict" in seen.get("wrong", {}) else text


def effect(outcome: Outcome) -> str:
    seen = outcome.seen or {}
    return str(seen.get("then", "")) + (f"; `{seen['pasted']}` restores writes" if seen.get("restored") else "")


def _row(fault: Fault, outcome: Outcome) -> list[str]:
    result = f"known limit: {fault.limit}" if fault.limit and outcome.verdict == "passed" else outcome.verdict
    return [fault.name, verdict(outcome), effect(outcome), result.replace("|", "/")]
