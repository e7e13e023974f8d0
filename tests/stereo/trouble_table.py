"""The outcomes of troubles as a table: what the witness said, and what then happened."""

from collections.abc import Iterable

from .scenario import Outcome, Variant
from .trouble import Trouble

HEAD = ["trouble", "the witness says", "the primary's machine dies", "pasted", "s until yes"]


def is_row(variant: Variant) -> bool:
    return any(isinstance(argument, Trouble) for argument in variant.arguments)


def table(outcomes: Iterable[Outcome], variants: dict[str, Variant]) -> str:
    """The last run of each."""
    last = {outcome.scenario: outcome for outcome in outcomes}
    rows = [_row(variant, last[name]) for name, variant in variants.items() if name in last]
    lines = ["| " + " | ".join(cells) + " |" for cells in (HEAD, ["---"] * len(HEAD), *rows)]
    return "\n".join(lines) + "\n" if rows else ""


def _row(variant: Variant, outcome: Outcome) -> list[str]:
    seen = outcome.seen or {}
    then = seen.get("then", "") + (f", {outcome.lost} rows lost" if outcome.lost else "")
    well = str(seen["well_s"]) if outcome.verdict == "passed" else f"**{outcome.verdict}**"
    pasted = f"`{seen['pasted']}`" if seen.get("pasted") else ""
    return [str(variant.arguments[0]), seen.get("answer", ""), then, pasted, well]
