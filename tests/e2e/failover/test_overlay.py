"""A witness whose Raft state is on an overlay."""

from framework import clock
from framework.patroni import advice, judgement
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

    in_ram = {"volatile-state": "warning"}
    assert boot(overlayroot(STORE_DIR)) == in_ram
    hide = "umount -l /media/root-rw"
    # With the default size, the tmpfs of this host's other overlay would pass for the hidden layer.
    assert boot(f"{overlayroot(STORE_DIR, '-t tmpfs -o size=64m hidden')}; {hide}") == in_ram
    disk = s.folder / "upper.img"
    on_disk = f"rm -f {disk}; truncate -s 64M {disk}; mkfs.ext4 -q {disk}; {overlayroot(STORE_DIR, f'-o loop {disk}')}"
    assert boot(f"{on_disk}; {hide}") == {"overlay-state": "advice"}
    assert boot(on_disk) == {}
    # The remedy. These hosts have their files on tmpfs.
    assert boot("") == in_ram
    await_status(s, "Yes. Healthy")


@scenario(**LIGHT)
def test_reverted_witness_does_not_help_a_stale_standby(s):
    primary, standby, witness = s.primary(), s.standby(), s.witness

    def boot(script):
        witness.crash()
        witness.host.shell(f"set -e; {script}")
        witness.start()

    disk, overlay = s.folder / "card.img", f"mount -t tmpfs tmpfs /media; {overlayroot(STORE_DIR)}"
    on_disk = f"truncate -s 64M {disk}; mkfs.ext4 -q {disk}; mount -o loop {disk} {STORE_DIR}; chmod 777 {STORE_DIR}"
    # The lower layer gets a state in which the standby is synchronous. A restart within one boot keeps the newer one.
    for script in (on_disk, overlay, "true"):
        boot(script)
        await_that(witness.votes, 60, s.describe)
        s.await_well()
    archived = witness.host.shell(f"find {STORE_DIR} -name 'stale-*'").stdout.split()

    standby.crash()
    crashed = clock.now()
    await_that(lambda: s.proxied.first_after(crashed + 1), 90, s.describe)
    s.application.await_writes(10)
    primary.crash()
    boot(f"umount {STORE_DIR}; {overlay}")
    standby.start()
    s.endure(2 * s.timing["ttl"])
    assert "promoted self" not in standby.log.read_text() and not witness.votes()
    primary.start()
    # Patroni exits while it has no DCS, and systemd restarts it.
    await_that(lambda: [it.supervise() for it in s.nodes.values()] and s.well(), 120, s.describe)
    assert s.await_well() is primary and not judgement.lost_writes(s)
    assert len(archived) == 1
