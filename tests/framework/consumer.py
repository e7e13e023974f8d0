"""A program that consumes a logical slot, as connectors for change data capture do. It answers each keepalive, but
confirms only a position before its last change, and so never the end of the WAL.

    consumer.py CONNINFO SLOT [CHANGES_PER_S]

It prints `started`, and when the connection has ended, the number of inserted rows."""

import select
import struct
import sys
import time

import psycopg
from psycopg import pq


def consume(link: pq.abc.PGconn, changes_per_s: float) -> int:
    rows = delivered = 0
    due = time.monotonic()
    try:
        while (message := link.get_copy_data(1))[0] >= 0:
            data = bytes(message[1])
            if not data:
                select.select([link.socket], [], [])
                link.consume_input()
                continue
            (position,) = struct.unpack_from(">Q", data, 1)
            if data.startswith(b"w"):
                rows, delivered = rows + (b"INSERT:" in data), max(delivered, position)
                due = max(due, time.monotonic() - 0.1) + 1 / changes_per_s
                time.sleep(max(0, due - time.monotonic()))
            else:
                link.put_copy_data(b"r" + struct.pack(">QQQQB", position, max(delivered - 1, 1), 0, 0, 0))
                link.flush()
    except psycopg.OperationalError as error:
        print(error)
    return rows


def main(conninfo: str, slot: str, changes_per_s: str = "inf") -> None:
    link = psycopg.connect(conninfo, replication="database", autocommit=True).pgconn
    result = link.exec_(f"START_REPLICATION SLOT {slot} LOGICAL 0/0".encode())
    assert result.status == pq.ExecStatus.COPY_BOTH, result.error_message
    print("started", flush=True)
    print(f"{consume(link, float(changes_per_s))} rows")


if __name__ == "__main__":
    main(*sys.argv[1:])
