"""Pinned packages that the mirror lacks, with a mock of Debian's snapshot archive on loopback."""

import hashlib
import http.server
import json
import threading
from urllib.parse import unquote

import pytest
from kit import debian, snapshot
from kit.common import Fault

pytestmark = pytest.mark.smoke

PACKAGE, VERSION, CONTENT = "linux-binary-7.1+deb13", "1:7.1-1~bpo13+1", b"the pinned package"
DIGEST = hashlib.sha256(CONTENT).hexdigest()
LIST = f"/mr/binary/{PACKAGE}/{VERSION}/binfiles"


def listing(**architectures):
    return json.dumps(
        {"result": [{"hash": name, "architecture": arch} for name, arch in architectures.items()]}
    ).encode()


def fetch(arch="arm64"):
    return debian.pinned(PACKAGE, "arm64", {"suite": "sid", "version": VERSION, "sha256": {arch: DIGEST}})


@pytest.fixture
def responses(tmp_path, monkeypatch):
    """The pending responses for each path: a body, a status, or a body and its announced length.
    apt's mirror is an absent directory."""
    pending = {}

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            response = (pending.get(unquote(self.path)) or [404]).pop(0)
            if isinstance(response, int):
                self.send_error(response)
                return
            body, length = response if isinstance(response, tuple) else (response, len(response))
            self.send_response(200)
            self.send_header("Content-Length", str(length))
            self.end_headers()
            self.wfile.write(body)

    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        monkeypatch.setenv("PG_WITNESS_CACHE", str(tmp_path))
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        monkeypatch.setattr(debian, "mirror", lambda: (f"file:{tmp_path}/debian", debian.KEYRING))
        monkeypatch.setattr(snapshot, "SERVER", f"http://127.0.0.1:{server.server_port}")
        monkeypatch.setattr(snapshot, "DELAYS_S", (0, 0, 0))
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield pending
        server.shutdown()


@pytest.mark.parametrize("missing, arch", [("suite", "arm64"), ("package", "arm64"), ("package", "all")])
def test_a_removed_package_is_fetched_once(responses, monkeypatch, missing, arch):
    if missing == "package":
        monkeypatch.setattr(debian.Archive, "update", lambda _: None)
    responses |= {LIST: [listing(a="amd64", b=arch, c=arch)], "/file/b": [b"another build"], "/file/c": [CONTENT]}
    file = fetch(arch)
    assert (file.name, file.read_bytes()) == (f"{PACKAGE}_1%3a7.1-1~bpo13+1_{arch}.deb", CONTENT)
    assert fetch(arch) == file and list(file.parent.iterdir()) == [file]


def test_temporary_errors_are_retried(responses):
    responses |= {LIST: [504, 429, listing(a="arm64")], "/file/a": [(CONTENT[:5], len(CONTENT)), CONTENT]}
    assert fetch().read_bytes() == CONTENT


@pytest.mark.parametrize(
    "lists, reason",
    [
        ([listing(a="arm64")], "with the pinned SHA-256"),
        ([listing(a="amd64")], "has no file"),
        ([b"<html>"], "not a list of files"),
        ([b'{"result": [1]}'], "not a list of files"),
        ([404, listing(a="arm64")], "404"),
        ([503] * 3, "503"),
    ],
)
def test_a_failure_names_its_cause_and_caches_nothing(responses, tmp_path, lists, reason):
    responses |= {LIST: list(lists), "/file/a": [b"another build"]}
    with pytest.raises(Fault, match=f"{reason}.*Put the file .* with SHA-256 {DIGEST}"):
        fetch()
    assert list((tmp_path / "debs").iterdir()) == []
