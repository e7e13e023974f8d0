"""What the Debian package holds, by dpkg and by the program in it; no Debian is booted."""

import os
import subprocess

import pytest

from kit import deb, manual
from kit.common import IMAGE, epoch

pytestmark = pytest.mark.smoke

MONITORING = "usr/share/pg-witness/monitoring"


@pytest.fixture(scope="module")
def package(built, tmp_path_factory):
    return deb.package(built("x86_64").read_bytes(), "amd64", "1", "", epoch(), tmp_path_factory.mktemp("deb"))


@pytest.fixture(scope="module")
def root(package, tmp_path_factory):
    folder = tmp_path_factory.mktemp("root")
    subprocess.run(["dpkg-deb", "--extract", package, folder], check=True)
    return folder


@pytest.mark.timeout(1500)
def test_a_password_in_the_environment_is_readable_for_root_alone(package):
    listed = subprocess.run(["dpkg-deb", "--contents", package], check=True, capture_output=True, text=True).stdout
    (line,) = (line for line in listed.splitlines() if line.endswith(" ./etc/pg-witness/environment"))
    assert line.split()[:2] == ["-rw-------", "root/root"]


@pytest.mark.timeout(1500)
def test_the_ca_bundle_is_recommended(package):
    told = subprocess.run(["dpkg-deb", "--field", package, "Recommends"], check=True, capture_output=True, text=True)
    assert "ca-certificates" in told.stdout


@pytest.mark.timeout(1500)
def test_the_example_configuration_is_accepted(root):
    example = root / "usr/share/doc/pg-witness/examples/config.yml"
    done = subprocess.run([root / "usr/bin/pg-witness", "check-config", example], capture_output=True, text=True)
    assert done.returncode == 0 and "10.0.3.9:2222" in done.stdout, done.stdout + done.stderr


@pytest.mark.timeout(1500)
def test_the_manual_is_formatted_without_a_warning(root):
    pages = sorted((root / "usr/share/man").glob("man?/*.gz"))
    assert {"pg-witness.8.gz", "pg-witness.json.5.gz"} <= {page.name for page in pages}
    for page in pages:
        done = subprocess.run(["man", "--warnings", "--local-file", page], capture_output=True, text=True,
                              env={"PATH": os.environ["PATH"], "MANWIDTH": "80", "LC_ALL": "C.UTF-8"})
        assert (done.returncode, done.stderr) == (0, ""), page.name
        assert "DESCRIPTION" in done.stdout


@pytest.mark.timeout(1500)
def test_zsh_parses_its_completions_and_fish_completes_a_command(root, tmp_path):
    subprocess.run(["zsh", "-n", root / "usr/share/zsh/vendor-completions/_pg-witness"], check=True)
    script = root / "usr/share/fish/vendor_completions.d/pg-witness.fish"
    command = ["fish", "--no-config", "-c", "source $argv; complete -C 'pg-witness topo'", script]
    # fish completes only a command that is on the PATH.
    variables = {"PATH": f"{root}/usr/bin:{os.environ['PATH']}", "HOME": str(tmp_path)}
    assert subprocess.check_output(command, cwd=tmp_path, env=variables, text=True).startswith("topology\t")


def test_man_page_keeps_the_lines_of_output_in_a_step() -> None:
    assert manual.blocks(["1. Run it.", "", "   ```text", "   a", "   b", "   ```"])[2:] == manual.code(["   a", "   b"])


def test_man_page_bold_text_may_contain_code() -> None:
    assert manual.inline("a **b `c` d** e") == r"a \fBb \fP\fBc\fP\fB d\fP e"


def test_man_page_link_may_contain_code_and_digits():
    assert manual.inline("[`x`](etcd3.md) `[a](b)`") == r"\fBx\fP (see pg\-witness\-etcd3(7)) \fB[a](b)\fP"


@pytest.mark.timeout(1500)
def test_alert_rules_and_dashboard_are_in_it(root):
    there = {file.name: file.read_bytes() for file in (root / MONITORING).iterdir()}
    assert {"alerts.yml", "dashboard.json"} <= there.keys()
    assert there == {file.name: file.read_bytes() for file in (IMAGE / "monitoring").iterdir()}


@pytest.mark.parametrize("slot", [0, 1])
def test_a_newer_format_in_either_slot_refuses_the_installation(tmp_path, slot):
    def preinst(formats):
        blocks = (b"pgwitVOT" + number.to_bytes(4, "little") for number in formats)
        (state / "hard-state").write_bytes(b"".join(block.ljust(4096, b"\0") for block in blocks))
        return subprocess.run(["sh", "-c", deb.filled("preinst", {"FORMAT": "2"}), "preinst", "upgrade"],
                              env={**os.environ, "DPKG_ROOT": str(tmp_path)}, capture_output=True, text=True)

    state = tmp_path / "var/lib/pg-witness"
    state.mkdir(parents=True)
    assert preinst([1, 2]).returncode == 0
    refused = preinst([3 if number == slot else 1 for number in (0, 1)])
    assert refused.returncode == 1 and "in format 3" in refused.stderr, refused
