"""The file system of a test host."""

import subprocess

import pytest

from framework.patroni.host import OVERLAY_ETC
from framework.prerequisites import require_namespaces

pytestmark = pytest.mark.quick


def test_host_sees_the_mounts_below_etc(tmp_path):
    """Docker mounts /etc/hosts over an empty file. A change on the test host must not reach that mount."""
    require_namespaces()
    for directory in ("scratch", "directory"):
        (tmp_path / directory).mkdir()
    (tmp_path / "hosts").write_text("mounted file\n")
    (tmp_path / "directory/file").write_text("mounted directory\n")
    script = f"""mount --bind hosts /etc/hosts; mount --bind directory /etc/default
        {OVERLAY_ETC}
        cat /etc/hosts /etc/default/file; echo changed >/etc/hosts"""
    command = ["unshare", "--mount", "sh", "-ec", script, "sh", tmp_path / "scratch"]
    assert subprocess.check_output(command, cwd=tmp_path, text=True) == "mounted file\nmounted directory\n"
    assert (tmp_path / "hosts").read_text() == "mounted file\n"
