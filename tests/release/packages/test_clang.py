"""Which C compiler `image/build` uses, and its message if there is none."""

import shutil
from pathlib import Path

import pytest
from kit import clang
from kit.common import Fault, target

pytestmark = pytest.mark.smoke

ARMV6 = [target("armv6")]
CC = "CC_arm_unknown_linux_musleabi"


@pytest.fixture
def tools(tmp_path: Path) -> Path:
    """The only directory on a PATH. It contains `ar`."""
    folder = tmp_path / "bin"
    folder.mkdir()
    (folder / "ar").symlink_to(shutil.which("ar"))
    return folder


@pytest.mark.timeout(900)
def test_a_pinned_build_ignores_the_compiler_and_flags_of_the_machine(tools):
    (tools / "clang").symlink_to(shutil.which("true"))
    foreign = {"CFLAGS": "-march=native", "TARGET_CFLAGS": "-O0", "CC_arm-unknown-linux-musleabi": "gcc"}
    base = {"PATH": str(tools), **foreign}
    pinned = clang.environment(base, ARMV6, pinned=True)
    assert pinned[CC] == str(clang.ensure()) and not pinned.keys() & foreign.keys()
    assert clang.environment(base, ARMV6, pinned=False)[CC] == str(tools / "clang")


def test_without_clang_and_apt_the_message_names_the_remedy(tools, tmp_path, monkeypatch):
    monkeypatch.setenv("PG_WITNESS_CACHE", str(tmp_path / "cache"))
    monkeypatch.setenv("PATH", str(tools))
    with pytest.raises(Fault, match="TLS needs a C compiler.*apt-get is not installed.*install clang"):
        clang.environment({"PATH": str(tools)}, ARMV6, pinned=False)


def test_without_ar_the_message_names_its_package(tmp_path):
    with pytest.raises(Fault, match="install binutils"):
        clang.environment({"PATH": str(tmp_path)}, ARMV6, pinned=True)
