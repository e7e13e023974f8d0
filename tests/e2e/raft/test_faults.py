"""Some minutes of the fault loop; hours with `tests/run --long` or faults.py itself."""

import time

from e2e.raft import faults
import pytest

pytestmark = pytest.mark.long

SECONDS = {"quick": 30, "normal": 60, "long": 1200}
#: Unplugs node b and then restarts node a, which is the case of h7.py if b was the leader.
SEED = 1798451006


@pytest.mark.timeout(1800)
def test_faults(versions, kind, size, seed, tmp_path):
    a, b, password, witness_dials = versions
    if seed is None:
        seed = int(time.time()) if size == "long" else SEED
    print(faults.run(tmp_path, SECONDS[size], seed, (a, b), password, kind, witness_dials))
