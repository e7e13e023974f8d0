"""One cluster for the tests of a module, with a witness of ours."""

import pytest
from framework.patroni.cluster import Cluster
from framework.patroni.options import EXISTING


@pytest.fixture(scope="module")
def stereo():
    with Cluster(**EXISTING) as running:
        yield running.start()
