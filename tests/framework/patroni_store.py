"""Patroni's own store, `KVStoreTTL`, in half the time that its import takes elsewhere."""

import importlib.util
import sys

from . import keys


def _without(package):
    """From now on `package` is imported without what its `__init__` does."""
    sys.modules[package] = importlib.util.module_from_spec(importlib.util.find_spec(package))


# Reads the limits of every parameter of PostgreSQL, for half a second of CPU at each start;
# `patroni.dcs` wants nothing of it but a module inside.
_without("patroni.postgresql")
keys.derive_once()

from patroni.dcs.raft import KVStoreTTL  # noqa: E402

__all__ = ["KVStoreTTL"]
