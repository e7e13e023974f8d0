"""Stands in for Patroni and PostgreSQL on both servers of idle sites: `idle_patronis COUNT`, on the machine of
`sites.py`. It writes to each DCS at the rate of the README's cluster, and answers the witness's probes."""

import asyncio
import base64
import json
import random
import struct
import sys
import time
from contextlib import suppress
from typing import Any

from .node import POSTGRES_PORT, REST_PORT, STORE_PORT
from .sites import SERVERS, address, store_address

LOOP_WAIT_S, TTL_S = 2, 20
CONFIG = {"ttl": TTL_S, "loop_wait": LOOP_WAIT_S, "retry_timeout": 9, "failsafe_mode": True, "synchronous_mode": True}
SSL_REQUEST_BYTES = 8


def wal_position() -> int:
    return int(time.time() % 1e6 * 100)


def encoded(value: object) -> str:
    text = value if isinstance(value, str) else json.dumps(value, separators=(",", ":"))
    return base64.b64encode(text.encode()).decode()


def role(server: str) -> dict[str, str]:
    return {"role": "primary"} if server == "pg1" else {"role": "replica", "replication_state": "streaming"}


async def supervise(server: str, number: int) -> None:
    while True:
        with suppress(OSError, EOFError, AssertionError):
            await run_patroni(server, number)


async def run_patroni(server: str, number: int) -> None:
    host, is_primary = address(server, number), server == "pg1"
    await asyncio.sleep(random.random() * LOOP_WAIT_S)
    reader, writer = await asyncio.open_connection(store_address(server, number), STORE_PORT)

    async def post(path: str, **fields: Any) -> Any:
        body = json.dumps(fields)
        writer.write(
            f"POST /v3/{path} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
        )
        head = (await reader.readuntil(b"\r\n\r\n")).lower()
        if b"chunked" in head:
            reply = (await reader.readuntil(b"\r\n0\r\n\r\n")).split(b"\r\n")[1]
        else:
            reply = await reader.readexactly(int(head.split(b"content-length:")[1].split()[0]))
        assert head.split()[1] == b"200", reply
        return json.loads(reply)

    async def put(key: str, value: object, **fields: Any) -> None:
        await post("kv/put", key=encoded(f"/service/site{number}/{key}"), value=encoded(value), **fields)

    lease = (await post("lease/grant", TTL=TTL_S))["ID"]
    if is_primary:
        await put("initialize", f"7{number:018}")
        await put("config", CONFIG)
        await put("sync", {"leader": "pg1", "quorum": 0, "sync_standby": "pg2"})
        await put("leader", server, lease=lease)
    urls = {"conn_url": f"postgres://{host}:{POSTGRES_PORT}/postgres", "api_url": f"http://{host}:{REST_PORT}/patroni"}
    while True:
        began, position = time.monotonic(), wal_position()
        await post("lease/keepalive", ID=lease)
        if is_primary:
            await put(
                "status", {"optime": position, "slots": dict.fromkeys(SERVERS, position), "retain_slots": SERVERS}
            )
        member = {
            **urls,
            **role(server),
            "state": "running",
            "version": "4.1.6",
            "xlog_location": position,
            "timeline": 1,
        }
        await put(f"members/{server}", member, lease=lease)
        await asyncio.sleep(began + LOOP_WAIT_S - time.monotonic())


def rest_api_response(server: str, number: int) -> bytes:
    position = wal_position()
    standby = {
        "application_name": "pg2",
        "client_addr": address("pg2", number),
        "state": "streaming",
        "sync_state": "sync",
    }
    details = (
        {"xlog": {"location": position}, "replication": [standby]}
        if server == "pg1"
        else {
            "xlog": {"received_location": position, "replayed_location": position, "paused": False},
            "sync_standby": True,
        }
    )
    patroni = {"version": "4.1.6", "scope": f"site{number}", "name": server}
    common = {"state": "running", "server_version": 150014, "timeline": 1, "dcs_last_seen": int(time.time())}
    identifier = {"database_system_identifier": f"7{number:018}"}
    body = json.dumps({**common, **role(server), **details, **identifier, "patroni": patroni})
    return f"HTTP/1.0 200 OK\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()


async def answer_probe(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    host, port = writer.get_extra_info("sockname")
    server, number = map(int, host.split(".")[2:])
    while request := await reader.read(4096):
        if port == REST_PORT:
            writer.write(rest_api_response(SERVERS[server - 1], number))
            break
        asks_for_password = b"R" + struct.pack("!II", 23, 10) + b"SCRAM-SHA-256\0\0"
        writer.write(b"N" if len(request) == SSL_REQUEST_BYTES else asks_for_password)
    writer.close()


async def main(count: int) -> None:
    for port in POSTGRES_PORT, REST_PORT:
        await asyncio.start_server(answer_probe, "0.0.0.0", port)
    await asyncio.gather(*(supervise(server, number + 1) for number in range(count) for server in SERVERS))


if __name__ == "__main__":
    asyncio.run(main(int(sys.argv[1])))
