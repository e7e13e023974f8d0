"""Two nodes, a witness, applications that write, an observer: started, broken, watched.

What a scenario does to a part it says to the part (`node.crash()`,
`node.patroni.kill()`, `witness.wipe()`); what concerns several of them, and all that
is waited for, is here. What must hold afterwards is in `judgement`."""

import functools
import itertools
import json
import os
import re
import shutil
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

from psycopg.conninfo import conninfo_to_dict, make_conninfo
from pysyncobj.tcp_connection import CONNECTION_STATE

from framework import clock, paths, process, utility
from framework.network import Network
from framework.process import Process

from . import installation
from .application import Application
from .disk import Disk
from .etcd import Etcd
from .history import two_primaries
from .host import PATRONI_CONFIG, SCOPE, STORE_DIR, WITNESS_CONFIG, Host
from .node import POSTGRES_PORT, Member, Node
from .observer import Observer
from .options import Addon, Options
from .store import read_store

APPLICATION_PASSWORD = "only-for-the-application"
#: The last bytes of the addresses. The witness has the greatest, so it dials both (spec 1.2).
LAST_BYTES = {"pg1": 11, "pg2": 12, "witness": 13}

#: A longer silence is an outage; shorter ones a busy machine has by itself.
UNNOTICED_S = 0.6

FOLDER_PREFIX = "pg-witness-stereo-"
#: Whoever waits shares the machine with what is waited for.
await_that = functools.partial(process.await_that, every_s=0.2)

RELAY = str(Path(__file__).with_name("relay.py"))

#: Where a relay listens, and what tells its own connections from those that it relays.
RELAY_PORT, RELAY_MARK = 5999, 7

AddonType = TypeVar("AddonType", bound=Addon)


class Cluster:
    """The cluster, removed without a trace at the end of the `with`. The keywords are those of `Options`.

    `application` writes with the manual's connection string, `proxied` through HAProxy, and one more on each data
    node to that node. `batches` loads data through HAProxy once a scenario starts it."""

    def __init__(self, **options):
        self.network = Network("s")
        _sweep()
        self.options = Options(**options)
        self.kind = self.options.witness
        self.timing = dict(zip(("ttl", "loop_wait", "retry_timeout"), map(int, self.options.timers.split("/"))))
        self.synchronous = self.options.synchronous
        self.failsafe = False
        self.observes_raft = self.options.observes_raft and self.kind != "etcd"
        #: Further passwords that no log may contain.
        self.secrets = set()
        documented = conninfo_to_dict(installation.documented_conninfo())
        self.role, self.database = documented["user"], documented["dbname"]
        self._slower = 5 if self.options.frugal else 1
        self.folder = Path(tempfile.mkdtemp(prefix=f"{FOLDER_PREFIX}{os.getpid()}-"))
        self.folder.chmod(0o755)
        #: The directory that `new-cluster` creates.
        self.generated = self.folder / SCOPE
        self.first_addresses = {name: f"{self.network.subnet}.{byte}" for name, byte in LAST_BYTES.items()}
        self.steps = []  # (time, what was done)
        self.began = 0.0  # when the scenario did
        self.seen: Any = {}  # what it has to tell beside its times
        self.nodes = {}
        self.witness: Any = None
        #: Objects that are closed with the cluster, such as the connections that a fault keeps open.
        self.held = []
        #: The applications of add-ons.
        self.further_applications = []
        self._addresses = iter(range(14, 20))
        self._relays = []
        self._demotions = {}
        self.addons = [addon(self) for addon in (*self.options.addons, *([Etcd] if self.kind == "etcd" else []))]

    def __enter__(self):
        try:
            self.network.__enter__()
            self._make()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        for held in self.held:
            held.close()
        self.network.close()
        shutil.rmtree(self.folder, ignore_errors=True)

    def _make(self):
        self.printed, self.password = installation.generate(self)
        self.outside = self.network.machine("app", 20)
        self.client_host = Host(self.outside, self.folder, self.options.patroni)
        self.held.append(self.client_host)
        self.observer = Observer(self.outside, self.folder, self.password, every_s=0.2 * self._slower)
        self.haproxy = installation.install_haproxy(self)
        self._make_applications()
        for name in ("pg1", "pg2"):
            self.add_server(name, LAST_BYTES[name])
        if self.kind != "none":
            self.add_witness("witness", LAST_BYTES["witness"])
            installation.install_witness(self)
        for node in self.nodes.values():
            installation.install_node(self, node)
        for addon in self.addons:
            addon.install()

    def _make_applications(self) -> None:
        self.application, self.proxied = (Application(name, self.outside, self.folder, pause_s=0.04 * self._slower)
                                          for name in ("app", "proxied"))
        self.batches = Application("batches", self.outside, self.folder, pause_s=0.3, batch_mb=4)
        for application in (self.application, self.proxied, self.batches):
            application.patience_s = self.options.statement_limit_s
        self.application.conninfo = self.conninfo
        for application in (self.proxied, self.batches):
            application.conninfo = functools.partial(self.conninfo, port=installation.PROXY_PORT)
            application.tell(["127.0.0.1"])

    def _prepare_host(self, member: Member) -> None:
        self.held.append(member)
        for addon in self.addons:
            addon.prepare_host(member)

    def add_server(self, name: str, last_byte: int, replaces: Node | None = None) -> Node:
        """Adds a host with the programs, but without any configuration. It takes the name of the server that it replaces."""
        dcs = "raft" if self.options.dcs == "mixed" and name != "pg1" else self.options.dcs
        node = Node(name, self.network.machine(name, last_byte), self.folder / name, self.step, self.options.patroni, dcs,
                    pause_s=0.2)
        self._prepare_host(node)
        if self.options.disks and not node.disks:
            node.disks = [Disk(node.host, also=(STORE_DIR,) if self.options.disks == "shared" else ())]
        # The session stays open on a standby, and writes as soon as that is promoted.
        node.application.conninfo = functools.partial(self.conninfo, target_session_attrs="any")
        node.application.patience_s = self.options.statement_limit_s
        node.application.tell([node.machine.address])
        node.has_application = any(other.has_application for other in self.nodes.values())
        if replaces:
            node.name = replaces.name
        self.nodes[node.name] = node
        return node

    def add_witness(self, name: str, last_byte: int) -> Any:
        """Makes a host without any configuration the cluster's witness."""
        self.witness = self.options.third_host("witness", self.network.machine(name, last_byte), self.folder / name, self.step,
                                               self.options.patroni, self.kind)
        self._prepare_host(self.witness)
        return self.witness

    def addon(self, kind: type[AddonType]) -> AddonType:
        return next(addon for addon in self.addons if isinstance(addon, kind))

    def conninfo(self, hosts: list[str], port: int = POSTGRES_PORT, **changes: Any) -> str:
        """Returns the manual's connection string with these addresses. Channel binding is used where possible, but
        not required, because some scenarios have no TLS or trust a role."""
        return make_conninfo(installation.documented_conninfo(), host=",".join(hosts), port=port,
                             password=APPLICATION_PASSWORD, **{"channel_binding": "prefer", **changes})

    def partners(self, member):
        return [other.raft_address for other in self.members.values() if other is not member]

    @property
    def members(self):
        return {**self.nodes, **({"witness": self.witness} if self.witness else {})}

    def applications(self):
        return [self.application, *(node.application for node in self.nodes.values()), self.proxied, self.batches,
                *self.further_applications]

    # Doing

    def step(self, text):
        """Notes what is done, for the timeline and for what is measured from it."""
        self.steps.append((clock.now(), text))

    def start(self, limit_s=120):
        """From nothing to a primary with a synchronous standby, and applications writing."""
        for member in self.members.values():
            member.start()
        self.watch()
        # Patroni exits while a new group has no quorum.
        await_that(lambda: not [node for node in self.nodes.values() if node.supervise()] and self.well(), limit_s, self.describe)
        self.begin_to_write()
        return self

    def watch(self):
        """Tells whoever looks from outside who belongs to the cluster now."""
        hosts = {name: node.machine.address for name, node in self.nodes.items()}
        for application in (self.application, *self.further_applications):
            application.tell(list(hosts.values()))
        members = {name: member.raft_address for name, member in self.members.items()}
        self.observer.watch(members if self.observes_raft else {}, hosts)

    def update_partners(self) -> None:
        """Writes the current members into each `raft:` section, as an operator does after a change."""
        for node in self.nodes.values():
            if not node.store:
                node.update("raft", partner_addrs=self.partners(node))
        self.watch()

    def begin_to_write(self):
        primary = self.await_well()
        self.query(primary, f"CREATE ROLE {self.role} LOGIN PASSWORD '{APPLICATION_PASSWORD}'", "postgres")
        self.query(primary, f"CREATE DATABASE {self.database} OWNER {self.role}", "postgres")
        # The first application creates the table.
        self.application.start()
        self.application.await_writes(1)
        if not self.synchronous:
            # A new standby can run before its slot exists, and then streams only 5 s later.
            standbys = [node for node in self.nodes.values() if node.running and node is not primary]
            exists = f"SELECT FROM pg_database WHERE datname = '{self.database}'"
            await_that(lambda: all(self.query(node, f"SELECT EXISTS ({exists})", "postgres") == "t" for node in standbys),
                       60, "the database on each standby")
        if "local" in self.options.clients:
            for node in self.nodes.values():
                node.has_application = True
                node.application.start()
        if "proxied" in self.options.clients:
            self.haproxy.start()
            self.proxied.start()
            self.proxied.await_writes(1)
        for addon in self.addons:
            addon.start_clients()

    def begin(self) -> None:
        """Ends the preparation. Promotions, demotions and outages count from here."""
        self._demotions = {node: node.demotions() for node in self.nodes.values()}
        self.began = clock.now()
        self.step("the scenario begins")

    def edit(self, member: Member, change: Callable[[dict[str, Any]], object]) -> None:
        """Lets `change` modify the configuration of a pg-witness."""
        config = json.loads(member.host.path(WITNESS_CONFIG).read_text())
        change(config)
        member.host.install(WITNESS_CONFIG, json.dumps(config), member.account)

    def forget_the_cluster(self):
        """What was acknowledged was so by a cluster that the operator has thrown away."""
        self.step("operator: the old cluster is given up")
        for application in self.applications():
            if application.journal.exists():
                application.forget()
        for node in self.nodes.values():
            node.has_application = False

    def add_node(self, name, take_the_place_of=None):
        """A new data node with an address of its own; it clones itself from the primary."""
        if take_the_place_of is not None:
            del self.nodes[take_the_place_of.name]
        node = self.add_server(name, next(self._addresses))
        installation.install_node(self, node)
        self.update_partners()
        node.start()
        return node

    def remove(self, member):
        """Ends a data node for good: its machine, and its membership."""
        if member.running:
            member.stop()
        del self.nodes[member.name]
        self.expel(member.raft_address)
        self.update_partners()

    def expel(self, raft_address):
        """`syncobj_admin -remove`, until every member knows it."""
        self.step(f"operator: remove {raft_address}")

        def gone():
            views = [self.member_set(member) for member in self.members.values()
                     if member.running and member.raft_address != raft_address]
            if all(view and raft_address not in view for view in views):
                return True
            self.ask(next(iter(self.nodes.values())), "remove", raft_address)
            return False

        await_that(gone, 60, self.describe, every_s=1)

    def cut(self, one, other, one_way=False):
        """Cuts the line between two; `one_way`: only what `one` sends is lost."""
        self.step(f"line cut from {one} to {other}" + ("" if one_way else ", and back"))
        if one_way:
            other.machine.block(one.machine, outward=False)
        else:
            self.network.cut(one.machine, other.machine)

    def heal(self):
        self.step("all lines healed")
        self.network.heal()

    def slow(self, member, delay_ms):
        """From now on the Raft links that `member` dials take so much longer each way."""
        self.step(f"the Raft links of {member} are {delay_ms} ms long")
        relay = Process([paths.python(), RELAY, RELAY_PORT, delay_ms, RELAY_MARK],
                        self.folder / "relay.log", member.machine)
        self._relays.append(relay)
        await_that(lambda: "LISTEN" in member.machine.run(
            "ss", "-lnt", f"sport = :{RELAY_PORT}", capture_output=True, text=True).stdout,
            10, "the relay to listen")
        member.machine.turn(member.RAFT_PORT, RELAY_PORT, RELAY_MARK)

    def end_slow(self, member):
        """Ends `slow`. The Raft connections of `member` are made again."""
        self.step(f"the Raft links of {member} are fast again")
        member.machine.end_turn()
        self._relays.pop().kill()

    def give_raft_to(self, name):
        """Hands the leadership of the Raft group to `name` (PySyncObj 0.3.16 and later)."""
        if self.kind == "etcd":
            return self.addon(Etcd).give_raft_to(name)

        def done():
            leader = self.raft_leader()
            if leader == name:
                return True
            if leader is not None:
                self.ask(self.members[leader], "transfer", self.members[name].raft_address)
                # It is told of within a moment, if it comes about.
                try:
                    await_that(lambda: self.raft_leader() == name, 2, "")
                except AssertionError:
                    pass
            return False

        await_that(done, 60, self.describe)

    def renew_store(self, node):
        """The store beside a node's Patroni starts again, without its data."""
        if self.kind == "etcd":
            return self.addon(Etcd).renew_store(node)
        node.store.stop()
        node.wipe_raft()
        node.store.start()

    def patronictl(self, *argv, input=None, limit_s=60):
        """Runs patronictl on a data node, with the file of its Patroni; raises on a bad exit status."""
        self.step(f"operator: patronictl {' '.join(argv)}")
        node = next(node for node in (self.primary(), *self.nodes.values()) if node and node.running)
        done = node.machine.run("env", "EDITOR=true", "PAGER=cat", "/usr/local/bin/patronictl", "-c", PATRONI_CONFIG, *argv,
                                input=input, capture_output=True, text=True, timeout=limit_s, check=False)
        assert done.returncode == 0, f"patronictl {' '.join(argv)}: {done.stdout}{done.stderr}"
        return done.stdout

    def configure(self, change):
        """Changes Patroni's dynamic configuration, by the REST API of a node that runs. Returns the result."""
        self.step(f"operator: {str(change)[:200]}")
        node = self.primary() or next(node for node in self.nodes.values() if node.running)
        stored = node.ask_rest_api("config", "PATCH", change)
        self.failsafe = change.get("failsafe_mode", self.failsafe)
        return stored

    def apply(self, change: dict[str, Any]) -> None:
        """Calls `configure`, and waits until every Patroni has loaded the change, which takes up to one `loop_wait`."""
        stored = self.configure(change)

        def has_loaded(node: Node) -> bool:
            file = node.postgres_data / "patroni.dynamic.json"
            return file.exists() and json.loads(file.read_text()) == stored

        await_that(lambda: all(map(has_loaded, self.nodes.values())), 60, f"each Patroni to load {change}")

    def switch_over(self, old, new):
        """`patronictl switchover`, which may return before it is carried out."""
        self.patronictl("switchover", "--force", "--leader", old.name, "--candidate", new.name)
        await_that(lambda: self.primary() is new, 60, self.describe)
        assert self.await_well() is new, self.describe()

    def commit_something(self):
        """A change that needs the Raft group's majority. Its acknowledgement is the proof."""
        value = 1_000_000 + int(time.time()) % 1_000_000
        self.patronictl("edit-config", "--force", "-s", f"maximum_lag_on_failover={value}")

    # Watching

    def ask(self, member, *command, limit_s=5.0):
        """PySyncObj's utility protocol, from the application's machine."""
        return utility.ask(member.raft_address, command, self.password, limit_s, self.outside)

    def member_set(self, member):
        """Who belongs to the Raft group, by this member's word; None without an answer."""
        told = self.ask(member, "members", limit_s=2)
        return {entry["addr"] for entry in told} if isinstance(told, list) else None

    def store(self):
        """Who leads, and the key-value store as that member has it."""
        members = [member.raft_address for member in self.members.values()]
        return self.outside.do(lambda: read_store(members, self.password, 15))

    def has_commit_guard(self, node: Node) -> bool:
        """Returns whether a new session of that server has the commit guard, turned on."""
        query = "SELECT setting FROM pg_settings WHERE name = 'pg_witness.commit_guard'"
        return bool(self.query(node, query, "postgres") == "on")

    def query(self, node, sql, database=None):
        """The rows of a node's PostgreSQL, as psql prints them."""
        done = self.outside.run(
            paths.POSTGRES_BIN / "psql", "-X", "-A", "-t", "-F", " ", "-c", sql,
            f"host={node.machine.address} port={POSTGRES_PORT} user=postgres dbname={database or self.database} "
            r"connect_timeout=3 options='-c default_transaction_isolation=read\\ committed'", capture_output=True, text=True, timeout=30, check=False)
        assert done.returncode == 0, f"{node}: {sql}: {done.stderr}"
        return done.stdout.strip()

    def roles(self):
        """`primary`, `standby` or `down`, node by node."""
        return {name: (self.observer.last("postgres", subject=name) or {}).get("role")
                for name in self.nodes}

    def primary(self):
        """The one node that is primary, or None."""
        primaries = [name for name, role in self.roles().items() if role == "primary"]
        return self.nodes[primaries[0]] if len(primaries) == 1 else None

    def standby(self):
        primary = self.primary()
        return next((node for node in self.nodes.values() if primary and node is not primary), None)

    def in_role(self, role):
        """The member that is `primary`, `standby` or `witness` now."""
        return {"primary": self.primary(), "standby": self.standby(), "witness": self.witness}[role]

    def other(self, node):
        return next(other for other in self.nodes.values() if other is not node)

    def view(self, node):
        """The roles of all nodes as this one's Patroni tells them; empty when it is silent."""
        event = self.observer.last("view", subject=node.name)
        return (event and event["roles"]) or {}

    def well(self):
        """The primary, if all other nodes that run are its standbys and, in synchronous
        mode, one of them has every commit by `/sync` and by PostgreSQL's word."""
        primary = self.primary()
        if primary is None:
            return None
        standbys = [node.name for node in self.nodes.values() if node.running and node is not primary]
        roles, view = self.roles(), self.view(primary)
        if view.get(primary.name) != "leader" or any(roles[name] != "standby" for name in standbys):
            return None
        if self.synchronous and standbys:
            named = {name for name in standbys if view.get(name) in ("sync_standby", "quorum_standby")}
            told = self.observer.last("replication", subject=primary.name)
            if not named & set(told["waits_for"] if told else ()):
                return None
        return primary

    def await_well(self, limit_s=120):
        return await_that(self.well, limit_s, self.describe)

    def await_failover(self, from_, limit_s=None):
        """Another node is primary and acknowledges writes; the outage was no longer than
        `limit_s` (by default what the timers allow). Returns the new primary."""
        ttl, loop_wait = self.timing["ttl"], self.timing["loop_wait"]
        limit_s = limit_s or ttl + 3 * loop_wait + 5
        since = self.steps[-1][0]

        def done():
            primary, written = self.primary(), self.application.acknowledged()
            return (primary is not None and primary is not from_
                    and written[-1].server == primary.machine.address)

        await_that(done, limit_s + 60, self.describe)
        outage_s = self.application.longest_silence_s(since - 1)
        assert outage_s <= limit_s, f"no write was acknowledged for {outage_s:.1f} s, more than {limit_s}"
        return self.primary()

    def await_promotion(self, node):
        """`node` was promoted since the last step, whoever else takes itself for primary."""
        self.observer.await_event("postgres", self.steps[-1][0], 3 * self.timing["ttl"],
                                  subject=node.name, role="primary")

    def await_unchanged(self, primary):
        """`primary` is well, and no other was promoted since the scenario began."""
        assert self.await_well() is primary, self.describe()
        others = {event["subject"] for event in
                  self.observer.events("postgres", self.began, role="primary")} - {primary.name}
        assert not others, f"{others} was promoted"

    def await_unnoticed(self, primary):
        """Nothing changed for who uses the database."""
        self.await_unchanged(primary)
        silence_s = self.application.longest_silence_s(self.began)
        assert silence_s < UNNOTICED_S, f"no write was acknowledged for {silence_s:.1f} s"

    def endure(self, seconds):
        """Leaves the fault as it is for so long. Whoever acknowledges meanwhile is alone."""
        until = time.monotonic() + seconds

        def over():
            found = two_primaries(write for application in self.applications()
                                  for write in application.acknowledged())
            assert not found, found[0]
            return time.monotonic() > until

        await_that(over, seconds + 30, "time to pass", every_s=1)

    def raise_term(self, by):
        """So many elections: the leader of the Raft group is frozen until another leads."""
        for _ in range(by):
            leader = self.await_raft(*self.members)
            program = self.witness.program if leader == "witness" else self.nodes[leader].patroni
            program.pause()
            self.await_raft(*(name for name in self.members if name != leader))
            program.resume()
            self.await_well()

    def raft_leader(self):
        """The name of the member that leads the Raft group, by its own word."""
        if self.kind == "etcd":
            return self.addon(Etcd).leader()
        statuses = {name: self.ask(member, "status", limit_s=1) for name, member in self.members.items()}
        leaders = [name for name, status in statuses.items() if isinstance(status, dict) and status["state"] == 2]
        return leaders[0] if len(leaders) == 1 else None

    def leadership(self):
        """The leader's address and its term, if all members name the same and are connected to all."""
        if self.kind == "etcd":
            return self.addon(Etcd).leadership()
        named = set()
        for member in self.members.values():
            status = self.ask(member, "status", limit_s=2)
            if not isinstance(status, dict) or not status["leader"]:
                return None
            links = {state for key, state in status.items() if key.startswith("partner_node_status_server_")}
            if links != {CONNECTION_STATE.CONNECTED}:
                return None
            named.add((status["leader"], status["raft_term"]))
        return named.pop() if len(named) == 1 else None

    def await_raft(self, *among, limit_s=60):
        """One of these members leads the Raft group."""
        return await_that(lambda: (leader := self.raft_leader()) in among and leader, limit_s, self.describe)

    def await_following(self, member, limit_s=60):
        """`member` has a leader, has applied what is committed, and its vote counts."""
        def follows():
            status = self.ask(member, "status", limit_s=2)
            leader = self.raft_leader()
            return (isinstance(status, dict) and leader
                    and status["leader"] == self.members[leader].raft_address
                    and status["leader_commit_idx"] is not None
                    and status["last_applied"] >= status["leader_commit_idx"]
                    and (member is not self.witness or member.is_voter()))

        await_that(follows, limit_s, self.describe)

    def outage_s(self) -> float:
        """Returns the longest time without an acknowledged write since `begin`."""
        return self.application.longest_silence_s(self.application.last_before(self.began) or self.began)

    def was_demoted(self) -> bool:
        """Returns True if a primary was demoted or lost the leader key since `begin`. With `failsafe_mode`, a primary
        outlasts its key, and writes it again."""
        changes = [it for it in self.observer.events("key", subject="leader") if it["value"] or not self.failsafe]
        return (any(node.demotions() > before for node, before in self._demotions.items())
                or any(before["value"] not in (None, after["value"]) and after["time"] >= self.began
                       for before, after in itertools.pairwise(changes)))

    def describe(self):
        lines = [f"the cluster to be well: {self.roles()}, Raft leader {self.raft_leader()}, views "
                 f"{ {name: self.view(node) for name, node in self.nodes.items()} }"]
        for name, member in self.members.items():
            text = member.log.read_text(errors="replace") if member.log.exists() else ""
            lines += [f"  {name} | {line}" for line in text.splitlines()[-8:]]
        return "\n".join(lines)


def connection_string(stereo):
    """For a person who keeps the cluster up."""
    return stereo.application.conninfo([node.machine.address for node in stereo.nodes.values()])


def _sweep():
    """Removes the folders of runs that are no more."""
    for folder in Path(tempfile.gettempdir()).glob(f"{FOLDER_PREFIX}*"):
        owner = re.match(rf"{FOLDER_PREFIX}(\d+)-", folder.name)
        if owner and not os.path.exists(f"/proc/{owner.group(1)}"):
            shutil.rmtree(folder, ignore_errors=True)
