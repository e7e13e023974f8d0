"""The runs of the benchmark of single faults. The Raft leader is on each host equally often."""

from ..scenario import scenario
from ..single_faults import FAULTS, Measured, measure, reuse


def single_fault(s, fault, leader, run):
    measure(s, fault, leader)


for fault in FAULTS:
    # Three failovers disarm both options, so a fault of the primary gets a new cluster.
    scenario(store=("etcd3",), cluster=Measured, prepare=None if fault.role == "primary" else reuse,
             rival="etcd", only_ours=not fault.is_main, fault=(fault,), leader=("primary", "standby", "witness"),
             run=(1, 2, 3) if fault.is_main else (1,))(single_fault)
