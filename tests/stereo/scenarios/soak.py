"""A healthy cluster never flickers: the oldest and the newest Patroni, idle and under load (`soak.py`)."""

from framework import paths

from ..production import TIMING, Production
from ..scenario import scenario
from ..soak import Load, run


@scenario(cluster=Production, store=("etcd3",), timing=(TIMING,), pysyncobj=("0.3.11", paths.NEWEST), only_ours=True,
          load=(Load("idle", 0), Load("1 MB/s", 1_000_000)))
def soak(s: Production, load: Load) -> None:
    run(s, load)
