"""The build takes Debian's packages from the mirror in apt's sources."""

import os
from concurrent.futures import ThreadPoolExecutor

import pytest
from kit.common import Fault
from kit.debian import Archive, mirror

pytestmark = pytest.mark.smoke


@pytest.fixture
def sources(tmp_path, monkeypatch):
    """The only sources of an apt that has never been updated."""
    file = tmp_path / "sources.list"
    (tmp_path / "apt.conf").write_text(
        f'Dir::Etc::SourceList "{file}"; Dir::Etc::SourceParts "{tmp_path}/none";\n'
        f'Dir::State::Lists "{tmp_path}"; Dir::Cache "{tmp_path}";\n'
    )
    monkeypatch.setenv("APT_CONFIG", str(tmp_path / "apt.conf"))
    mirror.cache_clear()
    yield file
    mirror.cache_clear()


def test_adding_a_source_is_the_remedy_for_a_missing_one(sources):
    sources.write_text("deb http://mirror.example.test/ubuntu noble main\n")
    with pytest.raises(Fault, match="add one"):
        Archive("sid", "arm64").sources()
    sources.write_text("deb http://mirror.example.test/debian trixie main\n")
    mirror.cache_clear()
    assert Archive("sid", "arm64").sources()["sid"][0] == "http://mirror.example.test/debian"


def test_concurrent_builds_take_turns_with_apt(sources, tmp_path, monkeypatch):
    sources.write_text("deb http://mirror.example.test/debian sid main\n")
    monkeypatch.setenv("PG_WITNESS_CACHE", str(tmp_path))
    archive = Archive("sid", "arm64")
    assert archive.sources()
    # Like apt, this script fails if another process has its lock.
    (tmp_path / "apt-get").write_text(
        f"#!/bin/sh -e\nmkdir {tmp_path}/lock\nsleep 0.1\nrmdir {tmp_path}/lock\necho >>{tmp_path}/runs\n"
    )
    (tmp_path / "apt-get").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    with ThreadPoolExecutor() as pool:
        list(pool.map(Archive.update, [archive] * 3))
    assert (tmp_path / "runs").read_text() == "\n" * 3
