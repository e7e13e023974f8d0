"""The scripts that a newcomer runs first install nothing before they have checked their arguments and rights."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from framework.paths import ROOT

SCRIPTS = ["tests/run", "tests/demo", "tests/setup"]
NOBODY = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"] if os.geteuid() == 0 else []


@pytest.fixture(scope="module")
def bare():
    """Returns a function that runs a script on a host with neither apt, Python nor the rest of the checkout."""
    with tempfile.TemporaryDirectory() as name:
        root = Path(name)
        root.chmod(0o755)
        (root / "home").mkdir()
        (root / "home").chmod(0o777)
        for script in [*SCRIPTS, ".ci/run", "tests/framework/environment.sh", "tests/framework/stages.sh"]:
            (root / script).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / script, root / script)
        (root / "bin").mkdir()
        for program in ("bash", "dirname", "id", "grep", "mkdir", "realpath", "sed"):
            (root / "bin" / program).symlink_to(shutil.which(program))

        def run(*argv, user=()):
            return subprocess.run(
                [*user, "env", "-i", f"PATH={root}/bin", f"HOME={root}/home", *argv],
                check=False,
                cwd=root,
                capture_output=True,
                text=True,
                timeout=60,
            )

        yield run


@pytest.mark.parametrize("script", [*SCRIPTS, ".ci/run"])
def test_help_needs_nothing(bare, script):
    done = bare(script, "--help", user=NOBODY)
    assert (done.returncode, done.stderr) == (0, "") and "tests/setup" in done.stdout


@pytest.mark.parametrize("script", SCRIPTS)
def test_an_unknown_argument_is_refused(bare, script):
    done = bare(script, "--typo")
    assert done.returncode == 2 and done.stderr.endswith(f"--typo: unknown argument; see {script} --help\n")


@pytest.mark.parametrize("script", SCRIPTS)
def test_missing_prerequisites_are_named_together(bare, script):
    done = bare(script, user=NOBODY)
    assert done.returncode == 1
    assert "* a C compiler" in done.stderr and "* setpriv" in done.stderr and "not found" not in done.stderr


@pytest.mark.parametrize(
    ("line", "refusal"),
    [
        ("CI=true tests/run", "CI=true allows no reduced run"),
        ("CI=true tests/run --quick", "CI=true allows no reduced run"),
        ("tests/run --images", "--images allows no reduced run"),
        ("tests/demo --witness none", "--witness none is not available"),
        ("tests/setup --long", "run this as root"),
    ],
)
def test_request_that_needs_privileges_is_refused_at_once(bare, line, refusal):
    done = bare(*line.split(), user=NOBODY)
    assert done.returncode == 1 and refusal in done.stderr.splitlines()[0]


def needs(stage, array):
    """Returns an array of stages.sh, for a host on which no program is installed."""
    script = f'. tests/framework/stages.sh; PATH=/nonexistent; need {stage}; echo "${{{array}[@]}}"'
    return set(subprocess.check_output(["bash", "-c", script], cwd=ROOT, text=True).split())


@pytest.mark.parametrize(
    ("stage", "majors"), [("--default", "10 18"), ("--quick", ""), ("--images", "14 16 18"), ("pg-upgrade", "18")]
)
def test_each_stage_fetches_the_postgresql_versions_of_its_tests(stage, majors):
    assert needs(stage, "majors") == set(majors.split())


@pytest.mark.parametrize("stage", ["demo", "lint", "--quick", "--default"])
def test_short_stages_install_no_emulator_container_engine_or_npm(stage):
    packages = needs(stage, "packages")
    assert "gcc" in packages and not [it for it in packages if it.startswith(("qemu", "docker", "npm"))]
