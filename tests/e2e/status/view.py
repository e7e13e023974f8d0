"""The commands and the HTTP of a witness, asked on its machine."""

import json
import subprocess
from contextlib import closing
from http.client import HTTPConnection

from framework import paths

PORT = 8272


def command(machine, *argv, limit_s=90):
    """`pg-witness ...` as an operator there runs it."""
    return subprocess.run([*machine.enter, paths.pg_witness(), *argv], capture_output=True,
                          text=True, timeout=limit_s, stdin=subprocess.DEVNULL)


def show(machine, name, *argv):
    """The JSON that a command prints."""
    done = command(machine, name, "--json", *argv)
    assert done.stderr == "", done.stderr
    return json.loads(done.stdout)


def http(machine, path, method="GET", host="127.0.0.1", port=PORT, headers=None):
    """Status, headers and body of one request."""
    def ask():
        with closing(HTTPConnection(host, port, timeout=70)) as connection:
            connection.request(method, path, headers=headers or {})
            answer = connection.getresponse()
            return answer.status, {k.lower(): v for k, v in answer.getheaders()}, answer.read().decode()

    return machine.do(ask)
