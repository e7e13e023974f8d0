"""`image/build --cross`, with a script in place of cross. The job `cross` of ci.yml runs the real one."""

import os
import subprocess

import pytest
from framework.paths import ROOT
from kit.common import TARGETS

pytestmark = pytest.mark.smoke

#: Fails like cross if another image has compiled the build scripts. ldconfig is static and stripped.
CROSS = """#!/bin/sh -e
for triple; do :; done
mkdir -p "$CARGO_TARGET_DIR/$triple/release"
cd "$CARGO_TARGET_DIR"
[ -e image ] || echo "$triple" >image
[ "$(cat image)" = "$triple" ] || { echo "build-script-build: version GLIBC_2.29 not found" >&2; exit 101; }
{ cat /sbin/ldconfig; echo "$triple"; } >"$triple/release/pg-witness"
"""


def test_all_targets_build_in_a_row_and_leave_the_cache_of_cargo_intact(tmp_path):
    script = tmp_path / "cross"
    script.write_text(CROSS)
    script.chmod(0o755)
    programs = {it.triple: tmp_path / "target" / it.triple / "release/pg-witness" for it in TARGETS.values()}
    cached = tmp_path / "cached"
    cached.write_text("built by cargo")
    earlier = programs[TARGETS["aarch64"].triple]
    earlier.parent.mkdir(parents=True)
    earlier.hardlink_to(cached)

    environment = {
        **os.environ,
        "PATH": f"{tmp_path}:{os.environ['PATH']}",
        "CARGO_TARGET_DIR": str(tmp_path / "target"),
    }
    subprocess.run([ROOT / "image/build", "--cross"], env=environment, check=True)
    assert [triple for triple, file in programs.items() if not file.read_bytes().endswith(f"{triple}\n".encode())] == []
    assert cached.read_text() == "built by cargo"
