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


@pytest.mark.parametrize("scheme", ["mirror+file:", "mirror+file://"])
def test_mirror_lists_of_a_cloud_image_are_sources(sources, tmp_path, scheme):
    archives = {"noble": "ubuntu", "trixie-security": "debian-security", "trixie": "debian"}
    for suite, archive in archives.items():
        (tmp_path / suite).write_text(f"#http://old.test/debian\nhttp://mirror.example.test/{archive}/\tpriority:1\n")
    sources.write_text("".join(f"deb {scheme}{tmp_path}/{suite} {suite} main\n" for suite in ("missing", *archives)))
    found = {suite: site for suite, (site, _key) in Archive("trixie", "arm64").sources().items()}
    assert found == {suite: f"mirror+file:{tmp_path}/{suite}" for suite in ("trixie", "trixie-security")}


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
