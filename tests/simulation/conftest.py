"""The binaries under test. The timeouts in this directory exclude the time to build them."""

import pytest

from .binaries import build


@pytest.fixture
def rust_tests():
    """The unit and integration tests, with the features of `tests/run`, so that nothing is rebuilt."""
    return build("test", "--no-run", "--workspace", "--lib", "--test", "integration")


@pytest.fixture
def simulator():
    """The optimized simulator, which `tests/simulation/run` also uses."""
    return build("build", "--profile", "simulation", "--example", "simulate")["simulate"]


@pytest.fixture
def debug_simulator():
    return build("build", "--workspace", "--example", "simulate")["simulate"]
