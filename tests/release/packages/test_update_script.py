"""The script of `pg-witness-maintain.service` with real apt, and an archive of small kernels."""

import hashlib
import subprocess
from pathlib import Path

import pytest
from framework.paths import ROOT
from framework.process import await_that

from release.packages.debian import Debian

pytestmark = pytest.mark.timeout(900)

KERNEL_MB, BOOT_MB, UPDATES = 10, 35, 6
SOURCE = "deb [trusted=yes] copy:/archive ./"
DEAD_SOURCE = "deb [trusted=yes] http://user:SECRET@127.0.0.1:9/SECRET gone main"


def publish(archive: Path, name: str, version: int, depends: str = "", boot_mb: int = 0) -> None:
    control = f"Package: {name}\nVersion: {version}\nArchitecture: all\nMaintainer: tests\nDescription: test\n"
    control += f"Depends: {depends}\n" if depends else ""
    root, file = archive.with_name(f"{name}-{version}"), archive / f"{name}_{version}_all.deb"
    for folder in ("DEBIAN", "boot"):
        (root / folder).mkdir(parents=True)
    (root / "DEBIAN/control").write_text(control)
    (root / "boot" / name).write_bytes(bytes(boot_mb << 20))
    subprocess.run(["dpkg-deb", "-Zgzip", "--build", root, file], check=True, stdout=subprocess.DEVNULL)
    digest = hashlib.sha256(file.read_bytes()).hexdigest()
    with open(archive / "Packages", "a") as index:
        print(f"{control}Filename: {file.name}\nSize: {file.stat().st_size}\nSHA256: {digest}\n", file=index)


def publish_kernel(archive: Path, number: int) -> None:
    kernel = f"linux-image-99.1.0-{number}-amd64"
    publish(archive, kernel, number, boot_mb=KERNEL_MB)
    publish(archive, "linux-image-amd64", number, kernel)


@pytest.mark.parametrize("release", [12, 13])
def test_updates_need_a_reason_and_remove_only_old_kernels(engine, tmp_path: Path, release: int) -> None:
    (archive := tmp_path / "archive").mkdir()
    publish_kernel(archive, 1)
    publish(archive, "postgresql-99", 1)
    options = ["--volume", f"{archive}:/archive", "--tmpfs", f"/boot:size={BOOT_MB}m"]
    with Debian(engine, "host", *options, network="none", release=release) as host:

        def shell(script: str) -> str:
            return host("sh", "-ec", script).stdout

        def update(option: str) -> subprocess.CompletedProcess:
            return host("sh", "/root/update-packages.sh", option, check=False)

        def installed() -> set[str]:
            return set(shell("dpkg -l | awk '/^ii/ {print $2}'").split())

        for file in ("maintain/update-packages.sh", "new_cluster/script/functions.sh"):
            host.put(ROOT / "src/cli" / file, "/root/")
        shell(f"echo '{SOURCE}' > /etc/apt/sources.list; apt-get update")
        shell("apt-get install -y linux-image-amd64 postgresql-99; apt-mark auto postgresql-99")
        others = {it for it in installed() if not it.startswith("linux-image-99")}
        for number in range(2, 2 + UPDATES):
            publish_kernel(archive, number)
            assert update("--download").returncode == 1
            assert (done := update("--install")).returncode == 0, done
            assert others | {f"linux-image-99.1.0-{number}-amd64"} <= installed()
            assert not shell("find /var/cache/apt -name '*.deb'")

        shell(f"echo '{DEAD_SOURCE}' > /etc/apt/sources.list.d/dead.list")
        publish(archive, "postgresql-99", 2)
        assert update("--download").returncode == 1
        done = update("--install")
        problem = done.stderr.splitlines()[-1]
        assert done.returncode == 113 and "of 127.0.0.1:9 gone, so" in problem and "SECRET" not in problem, done
        assert shell("dpkg-query -Wf '${Version}' postgresql-99") == "2"

        # Only a reboot activates the update.
        assert update("--download").returncode == 1
        changed = int(shell("stat -c %Y /var/lib/dpkg/status"))
        await_that(lambda: int(shell("date +%s")) > changed + 2, 10, "a later second")
        engine("restart", "--time", "0", "host")
        assert update("--download").returncode == 113
        shell("rm /etc/apt/sources.list.d/dead.list")
        assert update("--download").returncode == 0
