"""A witness whose Raft state is on an overlay."""

from framework.patroni import advice
from framework.patroni.administration import await_status
from framework.patroni.cluster import await_that
from framework.patroni.host import STORE_DIR
from framework.patroni.options import LIGHT
from framework.patroni.scenario import scenario


def overlayroot(directory, upper="-t tmpfs tmpfs-root"):
    """Returns the mounts of the package overlayroot, which raspi-config installs, for `directory` in place of the root."""
    return f"""mkdir -p /media/root-ro /media/root-rw; mount --bind -o ro {directory} /media/root-ro; mount {upper} /media/root-rw
        mkdir -p /media/root-rw/overlay /media/root-rw/overlay-workdir/_
        mount -t overlay -o lowerdir=/media/root-ro,upperdir=/media/root-rw/overlay,workdir=/media/root-rw/overlay-workdir/_ overlayroot {directory}"""


@scenario(**LIGHT)
def test_overlay_is_reported_according_to_its_upper_layer(s):
    def boot(script):
        """Returns the levels of the notes about the witness's storage."""
        s.witness.crash()
        s.witness.host.shell(f"set -e; umount {STORE_DIR} || true; mount -t tmpfs -o size=1m tmpfs /media; {script}")
        s.witness.start()
        await_that(s.witness.votes, 60, s.describe)
        return {
            it["reason"]: it["level"]
            for it in advice.status(s.witness)["notes"]
            if (it["reason"] or "").endswith("-state")
        }

    assert boot(overlayroot(STORE_DIR)) == {"reverting-state": "alarm"}
    await_status(s, "Yes. Running with a problem.*overlay in RAM.*raspi-config")
    assert {it.host.shell("pg-witness status --nagios", check=False).returncode for it in s.members.values()} == {1}
    # With the default size, the tmpfs of this host's other overlay would pass for the hidden layer.
    assert boot(f"{overlayroot(STORE_DIR, '-t tmpfs -o size=64m hidden')}; umount -l /media/root-rw") == {
        "overlay-state": "advice"
    }
    disk = s.folder / "upper.img"
    assert boot(f"truncate -s 64M {disk}; mkfs.ext4 -q {disk}; {overlayroot(STORE_DIR, f'-o loop {disk}')}") == {}
    # The remedy. These hosts have their files on tmpfs.
    assert boot("") == {"volatile-state": "warning"}
    await_status(s, "Yes. Healthy")
