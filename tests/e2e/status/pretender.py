"""The page with recorded answers in place of a witness: each thing that it may have to show
is there at once, without a cluster that is in that state.

`states/NAME.json` is one cluster of `/status.json` as the program writes it;
`test_failover.py` holds its keys against a running witness.
"""

import base64
import copy
import hashlib
import json
import re
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

from framework import paths

PAGE = paths.ROOT / "src/api/http/page.html"
STATES = Path(__file__).parent / "states"
ORDER = ["no", "under-way", "unknown", "yes"]


def recorded(name, cluster=None):
    """A cluster in that state, under its own name or another."""
    state = json.loads((STATES / f"{name}.json").read_text())
    state["cluster"] = cluster or state["cluster"]
    return state


def many(count=300):
    """As an integrator has them: nearly all well."""
    odd = {17: "no", 118: "under-way", 203: "unknown", 207: "diverged"}
    return [recorded(odd.get(n, "healthy"), f"customer-{n:03}") for n in range(count)]


def watcher(started):
    return {"version": "0.1.0", "time": time.strftime("%Y-%m-%dT%H:%M:%S.000Z", time.gmtime()),
            "uptime-s": int(time.time() - started), "stalled": None, "notes": [],
            "memory-bytes": 5_400_000, "cpu-ms": 8_100, "open-files": 31}


class Pretender:
    """Serves the page and `clusters`, which a test may change at any time. With `token`, as
    one that wants it; while `away` is true it closes each connection, and while `silent` is true
    it keeps them and answers nothing."""

    def __init__(self, clusters, token=None, events=()):
        self.clusters, self.token, self.events = clusters, token, list(events)
        self.away = self.silent = False
        self.asked = []
        self.started = time.time() - 260_000

    def __enter__(self):
        outer = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self):
                outer.answer(self)

            def log_message(self, *_):
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server.server_port}/"
        threading.Thread(target=self.server.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *_):
        self.server.shutdown()
        self.server.server_close()

    def answer(self, request):
        if self.away:
            request.connection.close()
            return
        if self.silent:
            threading.Event().wait(120)
            return
        url = urlsplit(request.path)
        cluster = parse_qs(url.query).get("cluster", [None])[0]
        self.asked.append(request.path)
        if url.path == "/":
            self._send(request, 200, PAGE.read_bytes(), "text/html; charset=utf-8", security())
        elif self.token and request.headers["Authorization"] != f"Bearer {self.token}":
            self._send(request, 401, b"token\n")
        elif url.path == "/events.json":
            after = int(parse_qs(url.query).get("after", ["0"])[0])
            self._json(request, {"events": [e for e in self.events if e["number"] > after]})
        else:
            found = [c for c in self.clusters if cluster in (None, c["cluster"])]
            if not found and cluster:
                return self._send(request, 404, b"none\n")
            if url.path == "/clusters.json":
                found = [{"cluster": c["cluster"], "failover": c["failover"], "writes": c["writes"],
                          "alarm": next((n["text"] for n in c["notes"] if n["level"] == "alarm"), None),
                          "primaries": [s["primary"] for s in c["postgresql"] if s["primary"]]}
                         for c in found]
                found.sort(key=lambda c: (ORDER.index(c["failover"]["answer"]), c["cluster"]))
            worst = min(found, key=lambda c: ORDER.index(c["failover"]["answer"]))
            self._json(request, {"success": True, "status": {
                "failover": worst["failover"], "watcher": watcher(self.started), "clusters": found}})

    def _json(self, request, value):
        self._send(request, 200, json.dumps(value).encode(), "application/json")

    def _send(self, request, code, body, kind="text/plain", headers=()):
        request.send_response(code)
        for name, value in (("Content-Type", kind), ("Content-Length", str(len(body))), *headers):
            request.send_header(name, value)
        request.end_headers()
        request.wfile.write(body)


def security():
    """As `src/api/http/page.rs` has it."""
    def hashed(tag):
        inner = re.search(f"<{tag}>(.*?)</{tag}>", PAGE.read_text(), re.S).group(1)
        return base64.b64encode(hashlib.sha256(inner.encode()).digest()).decode()
    return [("Content-Security-Policy",
             f"default-src 'none'; style-src 'sha256-{hashed('style')}'; "
             f"script-src 'sha256-{hashed('script')}'; connect-src 'self'; img-src data:")]


def changed(cluster, **fields):
    """A copy with other values of its first PostgreSQL cluster."""
    cluster = copy.deepcopy(cluster)
    cluster["postgresql"][0].update({name.replace("_", "-"): value for name, value in fields.items()})
    return cluster
