"""Downloads a package from Debian's snapshot archive, which keeps the versions that the mirrors have removed.

Nothing from the server is trusted: a file is kept only if it has the pinned SHA-256."""

import json
import time
import urllib.error
import urllib.request
from http import HTTPStatus
from http.client import HTTPException
from pathlib import Path
from urllib.parse import quote

from .common import Fault, sha256

SERVER = "https://snapshot.debian.org"

#: Delay before each attempt. The server limits its request rate, and a first query can time out.
DELAYS_S = (0, 10, 60)
TIMEOUT_S = 120
#: Largest response. The largest pinned package has about 100 MB.
BYTES_MAX = 512 << 20


def download(package: str, version: str, arch: str, digest: str, file: Path) -> None:
    """Writes the package whose SHA-256 is `digest` to `file`. Raises Fault if the server does not supply it."""
    partial = file.with_name(f"{file.name}.partial")
    try:
        # Debian's main and security archives can have different files of one version.
        for name in _file_names(package, version, arch):
            partial.write_bytes(_get(f"/file/{name}"))
            if sha256(partial) == digest:
                partial.replace(file)
                return
    finally:
        partial.unlink(missing_ok=True)
    raise Fault(f"{SERVER} has no file of {package} {version} ({arch}) with the pinned SHA-256")


def _file_names(package: str, version: str, arch: str) -> list[str]:
    """Returns the server's names (SHA-1 digests) for the files of a package."""
    path = f"/mr/binary/{quote(package)}/{quote(version)}/binfiles"
    try:
        return [
            quote(file["hash"], safe="") for file in json.loads(_get(path))["result"] if file["architecture"] == arch
        ]
    except (ValueError, KeyError, TypeError):
        raise Fault(f"{SERVER}{path}: the response is not a list of files") from None


def _get(path: str) -> bytes:
    """Returns a response body, and retries after temporary errors."""
    for delay_s in DELAYS_S:
        time.sleep(delay_s)
        try:
            with urllib.request.urlopen(SERVER + path, timeout=TIMEOUT_S) as response:
                body = response.read(BYTES_MAX)
                if not response.length:
                    return body
                reason = "the response is incomplete or too large"
        except (OSError, HTTPException) as error:
            reason = str(error)
            if isinstance(error, urllib.error.HTTPError) and error.code == HTTPStatus.NOT_FOUND:
                break
    raise Fault(f"{SERVER}{path}: {reason}")
