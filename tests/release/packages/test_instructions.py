"""What a heartbeat and a write cost, in instructions: unlike times, they hardly differ from run to
run. If more are worth it, put the new numbers into `tests/bench/instructions.json`."""

import json
import os
import subprocess
from pathlib import Path

import pytest
from framework.paths import ROOT

pytestmark = pytest.mark.smoke

#: Beyond the noise, which is one per cent.
TOLERANCE = 1.05


@pytest.mark.timeout(1500)
def test_a_heartbeat_and_a_write_cost_no_more_than_before(built):
    program = built("x86_64")
    # As `tests/run` has built it.
    subprocess.run(["cargo", "build", "--locked", "--quiet", "--workspace", "--features", "deliberate-bugs",
                    "--example", "instructions"], cwd=ROOT, check=True)
    count = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "debug/examples/instructions"
    expected = json.loads((ROOT / "tests/bench/instructions.json").read_text())
    least = {}
    # What the clock makes due is counted too: on a busy machine a run takes longer, and has more of it.
    for _ in range(3):
        done = subprocess.run([count, program], check=True, capture_output=True, text=True)
        print(done.stdout)
        counted = json.loads(done.stdout)
        assert counted.keys() == expected.keys()
        least = {what: min(now, least.get(what, now)) for what, now in counted.items()}
        dearer = {what: (expected[what], now) for what, now in least.items() if now > expected[what] * TOLERANCE}
        if not dearer:
            return
    raise AssertionError(f"instructions, before and now: {dearer}")
