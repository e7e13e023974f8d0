"""Prints the median and the worst run of each figure in files that `tests/run` has recorded.

    figures.py RESULTS.jsonl ...

The cases of a test that differ only in the Raft leader share a row."""

import json
import re
import sys
from collections import defaultdict
from pathlib import Path
from statistics import median
from typing import Any


def table(results: list[dict[str, Any]]) -> str:
    rows: dict[tuple[str, str], list[dict[str, Any]]] = defaultdict(list)
    for result in results:
        if result["figures"]:
            rows[re.sub(r".*::test_|-\w+_leads", "", result["test"]), result["witness"]].append(result)
    lines = ["| test | witness | runs | failed | median / worst |", "|---|---|--:|--:|---|"]
    for (test, witness), runs in sorted(rows.items()):
        names = dict.fromkeys(name for run in runs for name in run["figures"])
        cells = (
            f"{name} {summary([run['figures'][name] for run in runs if name in run['figures']])}" for name in names
        )
        lines.append(
            f"| {test} | {witness} | {len(runs)} | {sum(run['outcome'] == 'failed' for run in runs)} | {'; '.join(cells)} |"
        )
    return "\n".join(lines)


def summary(values: list[Any]) -> str:
    # A test with several runs records a list.
    values = [it for value in values for it in (value if isinstance(value, list) and value else [value])]
    if all(type(value) in (int, float) for value in values):
        decimals = 3 if all(0 < value < 1 for value in values) else 1
        return f"{median(values):.{decimals}f} / {max(values):.{decimals}f}"
    return ", ".join(dict.fromkeys(map(json.dumps, values)))


if __name__ == "__main__":
    print(table([json.loads(line) for file in sys.argv[1:] for line in Path(file).read_text().splitlines()]))
