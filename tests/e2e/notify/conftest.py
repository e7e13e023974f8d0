"""Fixtures that start servers and end them with the test."""

import pytest
from framework.certificates import Authority

from e2e.notify.servers import Recorder


@pytest.fixture
def start():
    """Starts a server that ends with the test."""
    started = []

    def one(kind, *arguments):
        started.append(kind(*arguments))
        return started[-1]

    yield one
    for server in started:
        server.close() if isinstance(server, Recorder) else server.process.kill()


@pytest.fixture
def recorder(start):
    return start(Recorder)


@pytest.fixture
def authority(tmp_path):
    return Authority(tmp_path)


@pytest.fixture
def identity(authority):
    """A certificate of `authority` for a server on loopback."""
    return authority.issue("server", "127.0.0.1", "localhost")
