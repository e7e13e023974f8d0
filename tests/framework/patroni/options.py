"""The options of a `Cluster`. With the defaults, it runs the unchanged files of
`pg-witness new-cluster --no-fast-failover --no-stall-failover`."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from .node import Node
from .witness_machine import WitnessMachine

if TYPE_CHECKING:
    from .cluster import Cluster

#: `ttl`, `loop_wait` and `retry_timeout`: those that `new-cluster` writes, and Patroni's defaults.
TIMERS, DEFAULT_TIMERS = "20/2/9", "30/10/10"
#: The releases of Patroni that `tests/setup` installs. Debian 12 has the oldest.
OLDEST, NEWEST = "3.0.2", "4.1.6"
RELEASES = (OLDEST, "3.3.7", "4.0.6", NEWEST)
ROLES = ("primary", "standby", "witness")


class Addon:
    """An addition to a cluster, such as TLS or WAL archiving. The cluster calls the methods in this order."""

    def __init__(self, cluster: "Cluster") -> None:
        self.cluster = cluster

    def adjust_command(self, command: list[str]) -> None:
        """Changes the command line of `new-cluster`."""

    def prepare_host(self, member: Node | WitnessMachine) -> None:
        """Prepares a host that has no configuration yet, also one that a scenario adds."""

    def customize(self, patroni: dict[str, Any], node: Node) -> None:
        """Changes Patroni's file before it is installed."""

    def install(self) -> None:
        """Completes the installed hosts before their first start."""

    def start_clients(self) -> None:
        """Starts further clients, once the application's database exists."""


@dataclass(frozen=True)
class Options:
    #: The third member: `rust`, `python` for patroni_raft_controller, `none`, or `etcd` for etcd on all three hosts.
    witness: str = "rust"
    #: Patroni's DCS: `etcd3`, `raft`, `mixed` for one of each, or `two hosts` for `etcd3` with both data nodes as endpoints.
    dcs: str = "etcd3"
    patroni: str = NEWEST
    timers: str = TIMERS
    synchronous: bool = True
    fast_failover: bool = False
    stall_failover: bool = False
    #: A cluster that predates its witness: Patroni's defaults replace the generated dynamic configuration, and the
    #: witness reads a copy of Patroni's `raft:` section.
    patroni_defaults: bool = False
    #: Changes to Patroni's dynamic configuration, and to PostgreSQL's parameters in it.
    dynamic: Mapping[str, Any] = field(default_factory=dict)
    parameters: Mapping[str, Any] = field(default_factory=dict)
    #: Gives each data node an ext4 file system, which PostgreSQL has `shared` with the DCS, or `separate` from it.
    disks: str | None = None
    addons: tuple[type[Addon], ...] = ()
    third_host: type[WitnessMachine] = WitnessMachine
    #: The writers besides the one with the manual's connection string: through HAProxy, and on each data node.
    clients: tuple[str, ...] = ("proxied", "local")
    #: Writers abandon a statement after this time, because the kernel of a frozen server still answers keepalives.
    #: The default is long enough to show a session that hangs during a fast failover.
    statement_limit_s: int = 15
    #: Writes and observes a fifth as often.
    frugal: bool = False
    #: Whether the observer joins the Raft group. The events of keys, and the final comparison of the stores, need that.
    observes_raft: bool = True


#: An existing cluster with `raft:`, to which a witness was added.
EXISTING: dict[str, Any] = {"dcs": "raft", "patroni_defaults": True, "clients": ("local",), "statement_limit_s": 5}
#: Little load from the test itself, for long runs and for measurements.
LIGHT: dict[str, Any] = {"frugal": True, "observes_raft": False}
#: Stall failover, on disks that can hang.
STALLS: dict[str, Any] = {"stall_failover": True, "disks": "shared"}
