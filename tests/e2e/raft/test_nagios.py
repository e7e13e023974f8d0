"""`pg-witness status --nagios` with a wrong command line."""

import subprocess

import pytest
from framework import paths

pytestmark = pytest.mark.ours


def test_wrong_arguments_are_unknown():
    for line in ("--nagios --warning 5", "--format nagios a b", "--format=nagios --cluster", "--nagios --url a@b"):
        done = subprocess.run([paths.pg_witness(), "status", *line.split()], capture_output=True, text=True, timeout=60)
        assert done.returncode == 3 and done.stdout.startswith("PG-WITNESS UNKNOWN - "), done
        assert done.stdout.count("\n") == 1, done
