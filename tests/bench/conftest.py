"""The hosts of all benchmarks reap a postmaster as promptly as real ones."""

import pytest
from framework.reaper import reap_servers


@pytest.fixture(autouse=True)
def subreaper() -> None:
    reap_servers()
