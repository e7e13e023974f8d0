"""The table of cut lines: what each costs with pg-witness and with the controller."""

from dataclasses import dataclass
from statistics import median

from .cuts import Cut
from .scenario import Outcome, Variant
from .table import markdown

KINDS = {"rust": "pg-witness", "python": "controller"}

#: libpq waits so long for a host that does not answer.
GRAIN_S = 2
#: Where commits wait for the standby until Patroni's next loop, the moment of the cut decides
#: about a whole `loop_wait`.
LOOP_GRAIN_S = 10


@dataclass(frozen=True)
class Cost:
    """The runs of one row with one witness."""

    runs: int
    median_s: float
    worst_s: float
    demoted: int
    lost: int

    @classmethod
    def of(cls, outcomes: list[Outcome]) -> "Cost | None":
        if not outcomes:
            return None
        seconds = [outcome.outage_s for outcome in outcomes]
        return cls(len(outcomes), median(seconds), max(seconds), sum(outcome.demoted for outcome in outcomes),
                   max(outcome.lost for outcome in outcomes))

    def cells(self) -> list[str]:
        return [str(self.runs), f"{self.median_s:.0f} / {self.worst_s:.0f}", str(self.demoted), str(self.lost)]

    def is_worse(self, other: "Cost", grain_s: float) -> bool:
        return (self.median_s > other.median_s + grain_s or self.worst_s > other.worst_s + grain_s
                or self.demoted / self.runs > other.demoted / other.runs or self.lost > other.lost)


def is_row(variant: Variant) -> bool:
    return [type(argument) for argument in variant.arguments] == [Cut]


def table(outcomes: list[Outcome], scenarios: dict[str, Variant]) -> str:
    """Rows in which pg-witness was worse are bold."""
    rows = [row for variant in scenarios.values() if (row := _row(variant, outcomes))]
    return costs(["cut", "leads Raft", "replication"], KINDS, rows, [it for it in outcomes if it.scenario in scenarios])


def costs(head: list[str], kinds: dict[str, str], rows: list[list[str]], outcomes: list[Outcome]) -> str:
    """Markdown, with the columns of `Cost` for each kind, and the runs that failed below it."""
    for name in kinds.values():
        head = [*head, f"{name}: runs", "s without writes", "demoted", "lost"]
    failed = [f"* {kinds[it.witness]}, `{it.scenario}`: {it.verdict}\n" for it in outcomes if it.verdict != "passed"]
    return "\n".join(filter(None, [markdown(head, rows), "".join(failed)]))


def _row(variant: Variant, outcomes: list[Outcome]) -> list[str] | None:
    measured = [outcome for outcome in outcomes if outcome.scenario == variant.name and outcome.outage_s is not None]
    if not measured:
        return None
    cut, = variant.arguments
    replication = "sync" if variant.synchronous else "async"
    if variant.wal_sender_timeout:
        replication += f", {variant.wal_sender_timeout}"
    ours, theirs = (Cost.of([outcome for outcome in measured if outcome.witness == kind]) for kind in KINDS)
    cells = [str(cut), variant.raft, replication]
    for cost in (ours, theirs):
        cells += cost.cells() if cost else ["0", "-", "-", "-"]
    grain_s = LOOP_GRAIN_S if variant.synchronous and cut.stops_replication else GRAIN_S
    return [f"**{cell}**" for cell in cells] if ours and theirs and ours.is_worse(theirs, grain_s) else cells
