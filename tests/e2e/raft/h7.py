"""Recognizes the restart in which two PySyncObj nodes damage each other without the witness (H7, H24).

A node before 0.3.16 restarts in term 0. If the other data node is a deposed leader that has not learned
of the later term, the restarted node follows it, and the two commit a second history. No check of the
cluster is meaningful after that, so the fault loop gives the node its term back in this one case.
The node still forgets its term in every other restart, also if the deposed leader is the witness."""

import struct

from framework.process import await_that
from framework.raft.harness import LIMIT_S, DataNode

#: The journal's header ends with the offset at which its records end (spec 7.1).
HEADER = struct.Struct("<36xI")
#: Precedes and follows each record.
LENGTH = struct.Struct("<I")
INDEX_AND_TERM = struct.Struct("<QQ")


def term_to_restore(stopped: DataNode) -> int:
    """Returns the term of the node's last entry if it would follow a deposed data node, or else 0."""
    if tuple(map(int, stopped.pysyncobj.split("."))) >= (0, 3, 16):
        return 0
    cluster, term = stopped.cluster, last_log_term(stopped)
    others = [await_that(node.status, LIMIT_S, cluster.describe) for node in cluster.nodes if node.running]
    return term if any(other["state"] == "leader" and other["term"] < term for other in others) else 0


def last_log_term(stopped: DataNode) -> int:
    """Reads the journal, because a status from before the kill could be out of date."""
    (file,) = stopped.data.glob("*.journal")
    journal = file.read_bytes()
    (end,) = HEADER.unpack_from(journal)
    if end == HEADER.size:
        return 0
    (length,) = LENGTH.unpack_from(journal, end - LENGTH.size)
    return INDEX_AND_TERM.unpack_from(journal, end - LENGTH.size - length)[1]
