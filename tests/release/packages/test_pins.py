"""`image/cards --newest`, with an archive that is made up."""

import tomllib

import pytest

from kit import pins
from kit.common import IMAGE, Fault, versions
from kit.debian import Offer

pytestmark = pytest.mark.smoke

TEXT = (IMAGE / "versions.toml").read_text()
PINNED = versions()


def archive(kernels=None, **others):
    """It has what is pinned, but for these kernels by their names, and versions by package and architecture."""
    releases = {**PINNED["kernel"], **(kernels or {})}

    def lookup(name, suite, arch):
        if name == f"linux-image-{arch}":
            release = releases[arch + suite.removeprefix("trixie")]
            return Offer("1", "", f"linux-base-{arch} (= 1), linux-image-{release} (= 1)")
        pin = PINNED["deb"].get(name)
        version = others.get(name.replace("-", "_"), {}).get(arch)
        if version or pin is None:
            return Offer(version or "99-1", f"of-{arch}", "")
        return Offer(pin["version"], pin["sha256"].get(arch) or pin["sha256"]["all"], "")

    return lookup


@pytest.mark.parametrize("kernels", [{}, {"amd64": "6.9.200+deb13-amd64"}])
def test_nothing_changes_without_something_newer(kernels):
    assert pins.renewed(TEXT, archive(kernels)) == (TEXT, [])


def test_a_kernel_is_renewed_with_its_packages_and_the_comments_stay():
    kernels = {"arm64-backports": "99.0.1+deb13-arm64"}
    text, changes = pins.renewed(TEXT, archive(kernels, shim_signed={"amd64": "9", "arm64": "9"}))
    new = tomllib.loads(text)
    assert new["kernel"] == {**PINNED["kernel"], **kernels}
    assert new["deb"]["linux-modules-99.0.1+deb13-arm64"] == {
        "suite": "trixie-backports", "version": "99-1", "sha256": {"arm64": "of-arm64"}}
    assert new["deb"]["shim-signed"]["sha256"] == {"amd64": "of-amd64", "arm64": "of-arm64"}
    assert len(changes) == 4 and f"shim-signed: 9, was {PINNED['deb']['shim-signed']['version']}" in changes
    assert text.count("#") == TEXT.count("#") and new["deb"]["clang-19"] == PINNED["deb"]["clang-19"]


def test_the_ca_bundle_is_renewed():
    text, _ = pins.renewed(TEXT, archive(ca_certificates={"amd64": "99"}))
    assert tomllib.loads(text)["deb"]["ca-certificates"]["version"] == "99"


def test_a_package_that_is_new_for_one_architecture_only_is_refused():
    with pytest.raises(Fault, match="shim-signed in several versions"):
        pins.renewed(TEXT, archive(shim_signed={"amd64": "9"}))


@pytest.mark.parametrize("kernels, warns", [({}, False), ({"amd64": "99.0.1+deb13-amd64"}, True)])
def test_a_build_warns_of_an_old_kernel(kernels, warns, monkeypatch, capsys):
    monkeypatch.setattr(pins, "newest", archive(kernels))
    pins.warn_if_old("amd64")
    assert ("image/cards --newest" in capsys.readouterr().err) == warns
