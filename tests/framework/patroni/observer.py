"""Notes what happens when: Raft leaders and terms, the leader key, promotions.

As a program (on its machine): observer.py CONFIG writes one JSON line per event.
It is a read-only member, as patronictl is one, asks all members for their `status`,
all PostgreSQLs whether they are in recovery, and all Patronis who they think is what."""

import http.client
import json
import ssl
import sys
import threading
import time
import urllib.request

import psycopg
from pysyncobj.utility import TcpUtility

from framework import clock, paths
from framework.patience import Patience
from framework.patroni_store import KVStoreTTL
from framework.process import Process, await_that

#: Whether it is a standby, and who has every commit of it.
STANDING = """SELECT pg_is_in_recovery(), coalesce(array_agg(application_name), '{}')
    FROM pg_stat_replication WHERE state = 'streaming' AND sync_state IN ('sync', 'quorum')"""


class Observer:
    """What it sees of the members and nodes that it was told of last (`watch`). It asks each
    `every_s`, Patroni half as often, and the Raft members a fifth as often."""

    def __init__(self, machine, folder, password, every_s):
        self.machine = machine
        self.notes = folder / "events"
        self.log = folder / "observer.log"
        self._password = password
        self._every_s = every_s
        self._events = []
        self._offset = 0
        self.process = None
        #: The files of a client certificate and its key, if the REST APIs use TLS.
        self.rest_api_identity: list[str] | None = None

    def watch(self, members, nodes):
        """`members`: name -> Raft address; `nodes`: name -> PostgreSQL host."""
        if self.process is not None:
            self.process.kill()
        self.notes.touch()
        config = {"notes": str(self.notes), "members": members, "nodes": nodes, "password": self._password,
                  "every_s": self._every_s, "identity": self.rest_api_identity}
        self.process = Process([paths.python(), __file__, json.dumps(config)],
                               self.log, self.machine, env={"PYTHONPATH": str(paths.TESTS)})

    def events(self, kind=None, since=0.0, **wanted):
        """Events of a kind whose fields are as wanted, oldest first."""
        return [event for event in self._read() if event["time"] >= since and _fits(event, kind, wanted)]

    def last(self, kind, **wanted):
        return next((event for event in reversed(self._read()) if _fits(event, kind, wanted)), None)

    def await_event(self, kind, since, limit_s, **wanted):
        return await_that(lambda: self.events(kind, since, **wanted), limit_s,
                          lambda: f"{kind} {wanted}; seen: {self.events(since=since)}")[0]

    def _read(self):
        if self.notes.exists():
            with open(self.notes) as notes:
                notes.seek(self._offset)
                while (line := notes.readline()).endswith("\n"):
                    self._events.append(json.loads(line))
                    self._offset = notes.tell()
        return self._events


def _fits(event, kind, wanted):
    return kind in (None, event["kind"]) and all(event.get(name) == value for name, value in wanted.items())


class Notes:
    """The event file; events of the same subject and content are noted once."""

    def __init__(self, path):
        self._file = open(path, "a", buffering=1)
        self._lock = threading.Lock()
        self._latest = {}

    def note(self, kind, subject, **fields):
        with self._lock:
            if self._latest.get((kind, subject)) == fields:
                return
            self._latest[kind, subject] = fields
            event = {"time": round(clock.now(), 3), "kind": kind, "subject": subject, **fields}
            self._file.write(json.dumps(event) + "\n")


def watch_keys(notes, members, password):
    """`key`: the keys of the cluster that are not refreshed without a change."""
    def subject(key):
        name = key.rsplit("/", 1)[-1]
        return name if name in ("leader", "sync", "config", "failover") else None

    def on_set(key, value):
        if subject(key):
            notes.note("key", subject(key), value=value["value"])

    def on_delete(key):
        if subject(key):
            notes.note("key", subject(key), value=None)

    store = KVStoreTTL(lambda: notes.note("observing", "keys"), on_set, on_delete,
                       partner_addrs=list(members.values()), password=password, patronictl=True,
                       commandsWaitLeader=False)
    store.startAutoTick()


def watch_member(notes, name, address, password, every_s):
    """`raft`: what a member says of itself and of its leader."""
    utility = TcpUtility(password, 1)
    while True:
        try:
            status = utility.executeCommand(address, ["status"])
            leader = status["leader"]
            notes.note("raft", name, leads=status["state"] == 2, term=status["raft_term"],
                       leader=getattr(leader, "id", leader))
        except Exception:
            notes.note("raft", name, leads=False, term=None, leader=None)
        time.sleep(every_s)


def watch_node(notes, name, host, every_s):
    """`postgres`: `primary`, `standby` or `down`; `replication`: whom it waits for."""
    patience = Patience(1.5)
    while True:
        try:
            with psycopg.connect(f"host={host} user=postgres dbname=postgres connect_timeout=2 "
                                 "tcp_user_timeout=1000", autocommit=True) as connection:
                while True:
                    standby, waits_for = patience.row(connection, STANDING)
                    notes.note("postgres", name, role="standby" if standby else "primary")
                    notes.note("replication", name, waits_for=waits_for)
                    time.sleep(every_s)
        except psycopg.Error:
            notes.note("postgres", name, role="down")
            notes.note("replication", name, waits_for=[])
        time.sleep(every_s)


def watch_patroni(notes, name, host, every_s, identity):
    """`view`: the nodes' roles as this Patroni has them from the store, or none: it does
    not answer. `sync_standby` says that `/sync` names it."""
    # Not verified, so that it also sees a Patroni whose certificate has expired.
    tls, schemes = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), ["https", "http"]
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    if identity:
        tls.load_cert_chain(*identity)
    while True:
        try:
            with urllib.request.urlopen(f"{schemes[0]}://{host}:8008/cluster", timeout=2, context=tls) as reply:
                roles = {member["name"]: member["role"] for member in json.load(reply)["members"]}
        except (OSError, ValueError, http.client.HTTPException) as error:
            roles = None
            # A scenario can change the protocol.
            if isinstance(getattr(error, "reason", error), (ssl.SSLError, ConnectionResetError, http.client.HTTPException)):
                schemes.reverse()
        notes.note("view", name, roles=roles)
        time.sleep(2 * every_s)


def main():
    config = json.loads(sys.argv[1])
    notes, every_s = Notes(config["notes"]), config["every_s"]
    threads = [threading.Thread(target=watch_member, args=(notes, name, address, config["password"], 5 * every_s))
               for name, address in config["members"].items()]
    threads += [threading.Thread(target=watch_node, args=(notes, name, host, every_s))
                for name, host in config["nodes"].items()]
    threads += [threading.Thread(target=watch_patroni, args=(notes, name, host, every_s, config["identity"]))
                for name, host in config["nodes"].items()]
    for thread in threads:
        thread.start()
    if config["members"]:
        watch_keys(notes, config["members"], config["password"])


if __name__ == "__main__":
    main()
