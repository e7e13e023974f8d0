"""The table of faults behind `etcd3:`: what each costs with pg-witness and with etcd."""

from dataclasses import replace

from .cut_table import Cost, costs
from .scenario import Outcome, Variant

KINDS = {"rust": "pg-witness", "etcd": "etcd"}

#: So much longer than etcd is a fault.
GRAIN_S = 3


def is_row(variant: Variant) -> bool:
    return variant.steps.__module__.endswith(".stores")


def table(outcomes: list[Outcome], scenarios: dict[str, Variant]) -> str:
    """Rows in which pg-witness was worse are bold."""
    rows = [row for variant in scenarios.values() if (row := _row(variant, outcomes))]
    return costs(["fault", "leads Raft", "`hosts`"], KINDS, rows, [it for it in outcomes if it.scenario in scenarios])


def _row(variant: Variant, outcomes: list[Outcome]) -> list[str] | None:
    # etcd has one set-up, and so one row for both of ours.
    names = {"rust": variant.name, "etcd": variant.name.replace("two hosts", "etcd3")}
    if not variant.expect:
        # The primary has lost its power: no demotion is needless.
        outcomes = [replace(outcome, demoted=False) for outcome in outcomes]
    ours, theirs = (Cost.of([it for it in outcomes if (it.witness, it.scenario) == (kind, name) and it.outage_s is not None])
                    for kind, name in names.items())
    if not ours:
        return None
    fault = " ".join([variant.steps.__name__.replace("_", " ").replace("primarys", "primary's"), *variant.arguments])
    if variant.pysyncobj == "0.3.11":
        fault += ", Patroni 3.0.2"
    cells = [fault, variant.raft, "2" if variant.store == "two hosts" else "1"]
    for cost in (ours, theirs):
        cells += cost.cells() if cost else ["0", "-", "-", "-"]
    return [f"**{cell}**" for cell in cells] if theirs and ours.is_worse(theirs, GRAIN_S) else cells
