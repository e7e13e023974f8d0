"""The script with which `new-cluster` prepares an appliance's image."""

import json
import subprocess

import pytest
from framework import generated

from release.appliance.guest import extract

pytestmark = [pytest.mark.smoke, pytest.mark.timeout(1800)]

CREATE = (
    "pg-witness new-cluster orders pg1=10.0.1.1 pg2=10.0.2.1 witness=10.0.3.9 --static-address 10.0.3.9/24,10.0.3.1"
)
PREPARE, FILE = "sh orders/witness/install.sh download", "orders/witness/pg-witness.json"


@pytest.fixture
def home(card, tmp_path):
    """A directory with the generated files and the downloaded image."""
    directory = tmp_path / "an operator's home"
    directory.mkdir()
    generated.shell(f"{CREATE}; cp {card('x86')} download", directory).check_returncode()
    return directory


@pytest.mark.parametrize(
    "before", ["true", "xz -0 download; mv download.xz download", f"{PREPARE}; touch orders/witness/report.txt"]
)
def test_copy_has_the_configuration_and_is_private(home, card, before):
    done = generated.shell(f"{before}; cksum download > sum; {PREPARE}; cksum download | cmp - sum", home)
    assert done.returncode == 0 and not done.stderr, done
    image = home / "orders/witness.img"
    assert image.stat().st_mode & 0o777 == 0o600
    assert json.loads(extract(image, "pg-witness.json")) == json.loads((home / FILE).read_text())
    assert extract(image, "token") and extract(image, "appliance.key")
    assert extract(image, "report.txt") == extract(card("x86"), "report.txt")
    with pytest.raises(subprocess.CalledProcessError):
        extract(image, "install.sh")


@pytest.mark.parametrize(
    "mistake, message",
    [
        ("rm download", "name the downloaded image"),
        ("echo '<html>' > download", "is not an appliance image"),
        ("truncate -s 100M download", "is incomplete"),
        ("xz -0c download | head -c 1000000 > part; mv part download", "download it again"),
        (f"{PREPARE}; mv orders/witness.img download", "already has a configuration"),
        ("cp orders/operator.key orders/witness", "operator.key must not be on the card"),
        ("cp orders/operator.key orders/witness/saved", "contains the operator's key"),
        ("touch orders/witness.img.partial-killed; echo > download", "is not an appliance image"),
        ("rm orders/witness/token", "token: cannot be read: no such file"),
        ("truncate -s 70M orders/witness/large", "cannot add"),
        (f"cp orders/pg1/pg-witness.json {FILE}", "is the file of a database server"),
        (f"sed -i 's/\"gateway[^,]*,//' {FILE}", "has no gateway"),
        (f"sed -i 's/^ /\u00a0/' {FILE}", "no-break space"),
    ],
)
def test_mistake_is_refused_and_leaves_no_file(home, mistake, message):
    done = generated.shell(f"{mistake}; {PREPARE}", home)
    assert done.returncode == 1 and message in done.stderr, done
    assert not list(home.glob("orders/witness.img*"))
