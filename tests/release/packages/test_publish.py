"""The workflows and `image/publish`, which completes a release for them."""

import json
import os
import re
import subprocess

import pytest
import yaml
from framework.paths import ROOT
from kit import cpio, publish, sign, system
from kit.common import TARGETS, Fault, version
from kit.release import FOR_BOARDS, entry

pytestmark = pytest.mark.smoke

WORKFLOWS = {file.name: yaml.safe_load(file.read_text()) for file in (ROOT / ".github/workflows").iterdir()}
JOBS = {f"{name}:{key}": job for name, workflow in WORKFLOWS.items() for key, job in workflow["jobs"].items()}
STEPS = [step for job in JOBS.values() for step in job.get("steps", [])]


def test_actions_are_pinned_by_commit():
    used = [step["uses"] for step in STEPS if "uses" in step]
    assert used and [action for action in used if not re.fullmatch(r"actions/[\w-]+@[0-9a-f]{40}", action)] == []


def test_one_job_can_write_and_another_has_the_key():
    assert all(workflow["permissions"] == {"contents": "read"} for workflow in WORKFLOWS.values())
    assert [name for name, job in JOBS.items() if "permissions" in job] == ["release.yml:publish"]
    assert [name for name, job in JOBS.items() if "secrets.MINISIGN" in str(job)] == ["release.yml:sign"]


def test_only_a_private_repository_may_publish_without_attestations():
    attesting = [step for step in STEPS if step.get("uses", "").startswith("actions/attest@")]
    assert attesting and attesting == [step for step in STEPS if "continue-on-error" in step]
    assert {step["continue-on-error"] for step in attesting} == {"${{ github.event.repository.private }}"}


def test_scripts_and_secrets_of_the_workflows_exist():
    scripts = {step["run"].split()[0] for step in STEPS if "run" in step} - {
        "cp",
        "docker",
        "gh",
        "git",
        "mkdir",
        "sha256sum",
    }
    assert scripts and [script for script in scripts if not os.access(ROOT / script, os.X_OK)] == []
    documented = re.findall(r"^\| `([A-Z_]+)` \|", (ROOT / ".github/CONTRIBUTING.md").read_text(), re.MULTILINE)
    assert set(re.findall(r"secrets\.(\w+)", str(STEPS))) == set(documented)
    # .github/scripts/advisories reads this line.
    assert re.search(r"^deny_version=[\d.]+$", (ROOT / ".ci/lint-rust").read_text(), re.MULTILINE)


@pytest.mark.parametrize("name", ["binary", "programs", "raspberry-pi"])
def test_artifact_has_the_checksums_that_the_manual_verifies(name, tmp_path):
    *steps, upload = JOBS[f"ci.yml:{name}"]["steps"]
    directory = upload["with"]["path"]
    last_change = [step for step in steps if directory in f"{step.get('run')} {step.get('working-directory')}".split()][
        -1
    ]
    assert last_change["working-directory"] == directory
    (tmp_path / "file").write_text("built")
    subprocess.run(["sh", "-ec", last_change["run"]], cwd=tmp_path, check=True)
    (check,) = re.findall(r"(?m)^    (sha256sum .*)", (ROOT / "src/manual/installing.md").read_text())
    assert subprocess.check_output(check.split(), cwd=tmp_path, text=True) == "file: OK\n"


def test_each_target_has_a_job_that_another_failure_does_not_cancel():
    assert JOBS["ci.yml:binary"]["strategy"] == {"fail-fast": False, "matrix": {"target": list(TARGETS)}}


def test_notes_need_the_tag_and_the_section_of_this_version():
    changelog = "# Changelog\n\n## [Unreleased]\n\n## [1.1.0] - 2027-01-01\n\n### Added\n\n- b\n\n## [1.0.0]\n\n- a\n"
    assert publish.notes("v1.1.0", "1.1.0", changelog) == "### Added\n\n- b"
    with pytest.raises(Fault, match="Cargo.toml has version 1.1.0"):
        publish.notes("v1.0.0", "1.1.0", changelog)
    with pytest.raises(Fault, match="no section"):
        publish.notes("v1.2.0", "1.2.0", changelog)


def test_the_changelog_lists_each_change_once():
    changes = re.findall(r"^- .*", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
    assert changes and [change for change in changes if changes.count(change) > 1] == []


def test_sources_of_a_signed_package_include_its_code():
    control = "Package: shim-signed\nSource: shim-signed (1.5)\nVersion: 1.5+16\nBuilt-Using: shim (= 1:16), b (= 2)\n"
    assert [url.partition("/package/")[2] for url in publish.sources(control)] == [
        "shim-signed/1.5/",
        "shim/1%3A16/",
        "b/2/",
    ]
    assert publish.sources("Package: a\nVersion: 1\n")[0].endswith("/a/1/")


def test_copyright_follows_a_linked_documentation_directory(tmp_path):
    """Debian's linux-modules and grub-pc-bin have such a link."""

    def linked_to(owner):
        root = tmp_path / owner
        (root / "usr/share/doc").mkdir(parents=True)
        (root / "usr/share/doc/linked").symlink_to(owner)
        (root / "DEBIAN").mkdir()
        (root / "DEBIAN/control").write_text("Package: linked\nVersion: 1\nArchitecture: all\n")
        subprocess.run(["dpkg-deb", "-Znone", "--build", root], check=True, capture_output=True)
        return tmp_path / f"{owner}.deb"

    assert publish.copyright_of(linked_to("linux-base"), ["linux-base"]) == "See the copyright file of linux-base.\n"
    assert "GPL" in publish.copyright_of(linked_to("grub-common"), [])
    with pytest.raises(Fault, match="install the package absent"):
        publish.copyright_of(linked_to("absent"), [])


@pytest.fixture
def folder(tmp_path):
    """A folder as `image/release` and `image/cards` leave it."""
    folder = tmp_path / "dist"
    folder.mkdir()
    programs = [folder / f"pg-witness-{version()}-{board}" for board in FOR_BOARDS]
    for file in (*programs, folder / "pg-witness-pi.img"):
        file.write_text(file.name)
    files = [entry(program, "package") for program in programs]
    (folder / "manifest.json").write_text(json.dumps({"version": version(), "files": files}))
    return folder


@pytest.fixture
def key(tmp_path):
    subprocess.run(
        ["minisign", "-G", "-W", "-s", tmp_path / "secret", "-p", tmp_path / "public"], check=True, capture_output=True
    )
    return (tmp_path / "secret").read_text()


def run_sign(folder, key):
    return subprocess.run(
        [ROOT / "image/publish", "sign", folder],
        env={**os.environ, "MINISIGN_SECRET_KEY": key},
        capture_output=True,
        text=True,
        check=False,
    )


def test_the_manual_verifies_a_signed_folder_and_rejects_a_changed_one(folder, key):
    done = run_sign(folder, key)
    assert done.returncode == 0, done.stderr
    assert (folder / "minisign.pub").read_text().split()[-1] == (folder.parent / "public").read_text().split()[-1]
    listed = {file["file"] for file in json.loads((folder / "manifest.json").read_text())["files"]}
    assert listed == {file.name for file in folder.iterdir()} - set(publish.LISTS)
    comment = subprocess.run(
        ["minisign", "-V", "-Q", "-m", f"pg-witness-{version()}-aarch64"],
        cwd=folder,
        capture_output=True,
        text=True,
        check=True,
    ).stdout
    assert comment.strip() == sign.comment(version(), "aarch64")

    manual = (ROOT / "src/manual/installing.md").read_text()
    commands = re.findall(r"^    ((?:minisign|sha256sum) .*)", manual, re.MULTILINE)

    def statuses():
        return [
            subprocess.run(command.split(), cwd=folder, capture_output=True, check=False).returncode
            for command in commands
        ]

    assert statuses() == [0, 0]
    (folder / "pg-witness-pi.img").write_text("changed")
    assert statuses() == [0, 1]
    (folder / "SHA256SUMS").write_text(
        subprocess.check_output(["sha256sum", "pg-witness-pi.img"], cwd=folder, text=True)
    )
    assert statuses() == [1, 0]


def write_system(folder, name, program=b"program"):
    """Writes an OS image as `image/cards` packs it. A line of its CA bundle looks like a key."""
    archives = [cpio.Archive() for _ in range(3)]
    archives[0].folder("dev")
    archives[0].file("init", program)
    archives[1].file("bundle", b"RWQ" + b"a" * 61)
    pack = system.small if name.endswith("x86_64") else system.fast
    file = folder / f"pg-witness-system-{name}"
    file.write_bytes(system.System("", b"kernel\n", pack(*(it.close() for it in archives))).joined())
    return file


def test_os_images_are_signed_and_listed(folder, key):
    builds = [(f"{version()}+6.12.1", "x86_64"), (f"{version()}+6.12.1", "aarch64"), (f"{version()}+7.3.8", "aarch64")]
    files = {write_system(folder, "-".join(build)): build for build in builds}
    # A second run must not take the signatures for OS images.
    assert [run_sign(folder, key).stderr for _ in range(2)] == ["", ""]
    manifest = json.loads((folder / "manifest.json").read_text())
    assert {folder / it["file"] for it in manifest["files"] if it["kind"] == "system"} == files.keys()
    for file, build in files.items():
        comment = subprocess.check_output(["minisign", "-V", "-Q", "-m", file], cwd=folder, text=True)
        assert comment.strip() == sign.comment(*build, name="pg-witness-system")


@pytest.mark.parametrize("board", FOR_BOARDS)
def test_nothing_is_signed_with_a_built_in_key_or_a_foreign_os_image(folder, key, board):
    public = (folder.parent / "public").read_text().split()[-1]
    file = write_system(folder, f"{version()}+6.12.1-{board}", f"text{public}text".encode())
    assert f"contains the update key {public}" in run_sign(folder, key).stderr
    file.write_bytes(b"1\nnot an OS image")
    assert "cannot read the OS image" in run_sign(folder, key).stderr
    write_system(folder, f"0.0.1+6.12.1-{board}")
    assert "is not an OS image of version" in run_sign(folder, key).stderr
    assert list(folder.glob("*.minisig")) == []


def test_nothing_is_signed_without_a_key_or_after_a_change(folder, key):
    assert "MINISIGN_SECRET_KEY is not set" in run_sign(folder, "").stderr
    assert run_sign(folder, "not a key").returncode == 1
    (folder / f"pg-witness-{version()}-x86_64").write_text("changed")
    assert "differs from manifest.json" in run_sign(folder, key).stderr
    assert list(folder.glob("*.minisig")) == []
