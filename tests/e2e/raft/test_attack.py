"""S16: no connection exhausts resources. Unknown nodes and clients attack the witness, which runs
a quarter of the time only, as a small board would; the leader dies in the midst of it."""

import statistics

from e2e.raft import attack
import pytest

#: Longest that an election takes by itself, in seconds: two rounds, of PySyncObj's timeouts.
ELECTION_S = 4

#: rounds, and seconds of attack in each
SIZES = {"quick": (1, 20), "normal": (2, 20), "long": (6, 60)}


@pytest.mark.ours
@pytest.mark.timeout(1800)
def test_an_attack_costs_no_failover(kind, size, tmp_path):
    rounds, seconds = SIZES[size]
    figures = attack.measure(tmp_path, rounds, seconds)
    print(figures)
    assert figures["alive"], "the witness has died"
    assert figures["peak_mib"] - figures["idle_mib"] < 64
    # What it says of them, with what it says of the failovers.
    assert figures["log_lines"] < 100 * rounds
    # The usual time against the longest undisturbed one, which is by chance anything up to
    # ELECTION_S. What this is about takes a minute, or for as long as the attack, which goes
    # on for fifteen seconds; a busy machine makes both of them longer.
    assert statistics.median(figures["attacked_s"]) < 3 * max(*figures["calm_s"], ELECTION_S)
