"""The key-value store as the Raft leader streams it to a client that knows nothing yet."""

import threading
from contextlib import closing

from framework.patroni_store import KVStoreTTL


class _Client(KVStoreTTL):
    """A read-only member, as patronictl is one."""

    def __init__(self, members, password):
        self.ready = threading.Event()
        super().__init__(self.ready.set, None, None, partner_addrs=members, password=password, patronictl=True,
                         commandsWaitLeader=False)
        self.startAutoTick()

    close = KVStoreTTL.destroy


def read_store(members, password, limit_s):
    """The leader's address and the store by keys, from the Raft group of these addresses; None
    when there was no answer in time."""
    with closing(_Client(members, password)) as client:
        if not client.ready.wait(limit_s):
            return None
        while True:
            try:
                content = client.get("", recursive=True)
                break
            except RuntimeError:
                pass  # It changed under the iteration.
        leader = client._getLeader()
        return {"leader": leader and leader.id, "store": content}
