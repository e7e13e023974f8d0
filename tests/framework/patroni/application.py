"""An application that writes all the time and remembers what was acknowledged.

As a program (on its machine): application.py NAME JOURNAL CONNINFO PAUSE_S PATIENCE_S BATCH_MB CANCEL_S.
It commits one row after the other, and reads the file CONNINFO before each connection. The
journal has a line for each commit that was acknowledged: see `Write`."""

import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import psycopg

from framework import clock, paths
from framework.patience import Patience
from framework.process import Process, await_that

#: No application waits for ever.
PATIENCE_S = 5

#: Who wrote it, and where: a database keeps by itself what the history is judged by.
TABLE = """CREATE TABLE IF NOT EXISTS writes (
    client text, id bigint, server inet, timeline text, PRIMARY KEY (client, id))"""
INSERT = """INSERT INTO writes
    SELECT %s, %s, inet_server_addr(), substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8) {source}
    RETURNING host(server), timeline, pg_current_wal_insert_lsn() - '0/0'::pg_lsn"""
#: A batch replaces the previous one, in the transaction of its row in `writes`.
BATCH = """CREATE TABLE IF NOT EXISTS batch (line text);
    CREATE OR REPLACE FUNCTION load_batch(mb int) RETURNS void LANGUAGE sql AS
    $$ TRUNCATE batch; INSERT INTO batch SELECT repeat('x', 950) FROM generate_series(1, 1000 * mb) $$"""


@dataclass(frozen=True)
class Write:
    """One acknowledged write: when it was sent and acknowledged (seconds since the
    epoch), by which server on which timeline, and the WAL position it began at."""

    client: str
    begin: float
    end: float
    id: int
    server: str
    timeline: int
    lsn: int


class Application:
    """The writing application `name` on `machine`, and what it has seen."""

    def __init__(self, name, machine, folder, pause_s, batch_mb=0):
        self.name = name
        self.machine = machine
        self.journal = folder / f"{name}.acknowledged"
        self.log = folder / f"{name}.application.log"
        #: Returns the connection string for the hosts of the next `tell`.
        self.conninfo: Callable[[list[str]], str]
        self.conninfo_file = folder / f"{name}.conninfo"
        #: These take effect at the next start.
        self.pause_s, self.patience_s, self.batch_mb = pause_s, PATIENCE_S, batch_mb
        #: The query timeout, which sends a cancel request; 0 for none.
        self.cancel_s = 0
        self._parsed = []
        self._offset = 0
        self.process = None

    def tell(self, hosts):
        """Where the database is, from its next connection on."""
        new = self.conninfo_file.with_suffix(".new")
        new.write_text(self.conninfo(hosts))
        new.rename(self.conninfo_file)

    def start(self):
        """Begins to write, or goes on where it ended."""
        if self.process is not None and self.process.alive():
            return
        self.journal.touch()
        self.process = Process(self._command(), self.log, self.machine, env={"PYTHONPATH": str(paths.TESTS)})

    def _command(self):
        return [paths.python(), __file__, self.name, self.journal, self.conninfo_file, self.pause_s, self.patience_s,
                self.batch_mb, self.cancel_s]

    def ended(self):
        if self.process is not None:
            self.process.kill()
        self.process = None

    stop = ended

    def forget(self):
        """Begins anew: what was acknowledged was so by a cluster that is no more."""
        self.ended()
        self.journal.rename(self.journal.with_suffix(f".before-{clock.now():.0f}"))
        self._parsed, self._offset = [], 0

    def drop_judged(self):
        """Goes on writing; what was acknowledged so far has been judged and counts no more."""
        self.acknowledged().clear()

    def acknowledged(self):
        """All writes that were acknowledged, oldest first. A line cut short by our kill is
        no acknowledgement that anybody saw."""
        if self.journal.exists():
            with open(self.journal) as journal:
                journal.seek(self._offset)
                while (line := journal.readline()).endswith("\n"):
                    self._parsed.append(_parse(self.name, line))
                    self._offset = journal.tell()
        return self._parsed

    def last_before(self, moment):
        return max((write.end for write in self.acknowledged() if write.end <= moment), default=None)

    def first_after(self, moment):
        """The time of the first acknowledgement after `moment`, or None yet."""
        return next((write.end for write in self.acknowledged() if write.end > moment), None)

    def await_writes(self, number, limit_s=60):
        """Waits until so many more were acknowledged."""
        wanted = len(self.acknowledged()) + number
        await_that(lambda: len(self.acknowledged()) >= wanted, limit_s,
                   lambda: f"{number} more writes of {self.name}: {self.log.read_text()[-500:]}")

    def longest_silence_s(self, since, until=None):
        """The longest time without an acknowledgement, from `since` on, until now."""
        until = until or clock.now()
        times = [write.end for write in self.acknowledged() if since <= write.end <= until] + [until]
        return max((later - earlier for earlier, later in zip(times, times[1:])), default=0.0)


def _parse(client, line):
    # A client with several threads adds the name under which the thread writes.
    begin, end, id_, server, timeline, lsn, client, *_ = *line.split(), client
    return Write(client, float(begin), float(end), int(id_), server, int(timeline, 16), int(lsn))


def write(name, journal, conninfo_file, pause_s, patience_s, batch_mb, cancel_s):
    patience = Patience(patience_s, cancel_s)
    insert = INSERT.format(source=f"FROM load_batch({batch_mb})" if batch_mb else "")
    # What was under way when we ended may be committed: never the same id again.
    id_ = max((int(line.split()[2]) for line in open(journal) if line.endswith("\n")), default=0) + 10
    with open(journal, "a", buffering=1) as acknowledged:
        while True:
            try:
                with psycopg.connect(Path(conninfo_file).read_text(), autocommit=True) as connection:
                    while patience.row(connection, "SELECT pg_is_in_recovery()")[0]:
                        time.sleep(pause_s)
                    connection.execute(BATCH if batch_mb else TABLE)
                    while True:
                        # Also after an error: whether the last one was committed is unknown.
                        id_ += 1
                        began = clock.now()
                        row = patience.row(connection, insert, (name, id_))
                        acknowledged.write(f"{began:.4f} {clock.now():.4f} {id_} {' '.join(map(str, row))}\n")
                        time.sleep(pause_s)
            except psycopg.Error as error:
                print(f"{clock.now():.3f} {str(error).splitlines()[:1]}", flush=True)
                time.sleep(max(2 * pause_s, 0.1))


if __name__ == "__main__":
    write(sys.argv[1], sys.argv[2], sys.argv[3], float(sys.argv[4]), float(sys.argv[5]), int(sys.argv[6]),
          float(sys.argv[7]))
