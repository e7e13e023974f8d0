"""`pg-witness appliance`, with the unchanged output of `new-cluster` on the card."""

import json
import os
import shutil
import subprocess
import time
from contextlib import contextmanager

import pytest
from framework import generated
from framework.paths import pg_witness
from framework.process import Process, await_that

from release.appliance.guest import BOOT_LIMIT_S, Wire, insert, on
from release.appliance.test_generated import STATIC, behind_a_router
from release.appliance.updates import made

pytestmark = pytest.mark.timeout(3600)

ADDRESS = f"{generated.host_name('witness')}:2222"
NEEDED = "would lose its quorum"


class Site:
    """An appliance, two servers, and the operator's directory on the second server."""

    def __init__(self, witness, servers, directory):
        self.witness, (self.pg1, self.pg2), self.directory = witness, servers, directory
        self.files = directory / "witness"

    def run_once(self, *arguments):
        return self.pg2.run(os.path.abspath(pg_witness()), *arguments)

    def run(self, *arguments):
        """Repeats a command that is refused because a Raft connection is down: a starved emulator can miss the
        connection's timeout at any moment. Such a refusal changes nothing."""

        def attempt():
            done = self.run_once(*arguments)
            return NEEDED not in done.stderr and done

        return await_that(attempt, BOOT_LIMIT_S, self.witness.output, every_s=1)

    def configure(self, *options):
        return self.run("appliance", "configure", "witness", *options)

    def begin_to_configure(self, *options):
        return Process(
            [os.path.abspath(pg_witness()), "appliance", "configure", "witness", *options],
            self.directory.parent / "configure.log",
            self.pg2,
        )

    def edit(self, change):
        config = json.loads((self.files / "pg-witness.json").read_text())
        change(config)
        (self.files / "pg-witness.json").write_text(json.dumps(config))

    @contextmanager
    def temporarily(self):
        """Undoes all changes of the witness's directory."""
        saved = shutil.copytree(self.files, self.directory.parent / "saved")
        yield
        shutil.rmtree(self.files)
        saved.rename(self.files)

    def boots(self):
        return self.witness.output().count("is PID 1")

    def served_certificate(self):
        script = f"openssl s_client -connect {Wire.guest}:8272 </dev/null | openssl x509"
        return await_that(lambda: self.pg2.run("sh", "-c", script).stdout, BOOT_LIMIT_S, self.witness.output, every_s=1)


@pytest.fixture
def site(wired, tmp_path):
    machines, addresses = behind_a_router(wired)
    generated.generate(tmp_path, *STATIC)
    with generated.servers(machines, tmp_path, addresses) as servers:
        (tmp_path / "orders/witness/hosts").write_text(generated.hosts_file(addresses))
        for file in (tmp_path / "orders/witness").iterdir():
            insert(wired.witness.image, file.name, file.read_text())
        wired.witness.start()
        servers[0].await_witness_commit()
        yield Site(wired.witness, servers, tmp_path / "orders")


def assert_refused(done, why):
    assert done.returncode == 1 and why in done.stderr, done


def renew_certificate(directory):
    name = generated.host_name("witness")
    subprocess.run(
        [
            "openssl",
            "req",
            "-x509",
            "-newkey",
            "rsa:2048",
            "-nodes",
            "-subj",
            f"/CN={name}",
            "-days",
            "30",
            "-addext",
            f"subjectAltName=DNS:{name}",
            "-addext",
            "basicConstraints=CA:FALSE",
            "-CA",
            "ca.crt",
            "-CAkey",
            "ca.key",
            "-keyout",
            "witness/server.key",
            "-out",
            "witness/server.crt",
        ],
        cwd=directory,
        check=True,
        capture_output=True,
    )
    return (directory / "witness/server.crt").read_text()


@on("virt", cluster="wired")
def test_certificate_is_renewed_and_lost_state_is_adopted(site):
    with site.temporarily():
        shutil.copy(site.directory / "pg1/server.key", site.files)
        assert_refused(site.configure(), "server.key")
    certificate = renew_certificate(site.directory)
    done = site.configure("--confirm-within", str(BOOT_LIMIT_S))
    assert "The new configuration is permanent." in done.stdout, done
    assert site.served_certificate() == certificate
    site.pg2.await_witness_commit()

    site.pg1.kill()
    with site.temporarily():
        # Until the appliance has noticed the loss, it would accept a valid configuration, and reboot.
        shutil.copy(site.directory / "pg1/server.key", site.files)

        def refusal():
            done = site.run_once("appliance", "configure", "witness")
            return NEEDED in done.stderr and done

        assert_refused(await_that(refusal, BOOT_LIMIT_S, site.witness.output, every_s=1), NEEDED)
    done = site.run("appliance", "reset", "witness")
    assert "orders: the state is kept in " in done.stdout, done
    # With etcd3, the status recommends `recover`, which guards Patroni's keys. `adopt` remains the operator's choice.
    await_that(
        lambda: '"command":"pg-witness recover orders"' in site.pg2.witness_status(),
        BOOT_LIMIT_S,
        site.pg2.witness_status,
        every_s=1,
    )
    assert "appliance adopt" not in site.pg2.witness_status()
    done = site.run("appliance", "adopt", "--accept-loss", "--cluster=orders", "witness")
    assert "adopted a log" in done.stdout, done
    site.pg2.await_witness_commit()
    assert site.boots() == 2


@on("virt", cluster="wired")
def test_refusals_are_quick_and_do_not_disturb_the_vote(site, key, tmp_path):
    def refuses(why, *arguments):
        began = time.monotonic()
        assert_refused(site.run(*arguments or ("appliance", "configure", "witness")), why)
        print(f"{time.monotonic() - began:.1f} s: {why}")

    with site.temporarily():
        assert site.run("appliance", "new-key", "witness", "--key", "other.key").returncode == 0
        for command in (("configure",), ("reset",), ("adopt", "--accept-loss")):
            refuses(
                "not signed with this appliance's operator.key", "appliance", *command, "witness", "--key", "other.key"
            )
        refuses("can be replaced only on the card")
    for change, why in (
        (lambda: (site.files / "large").write_bytes(bytes(3 << 20)), "exceeds the limit"),
        (lambda: shutil.copy(site.directory / "operator.key", site.files / "copy"), "must not reach the appliance"),
        (lambda: site.edit(lambda it: it.update(data_dir="/data/other")), "must stay in"),
        (lambda: site.edit(lambda it: it["appliance"].update(factory_reset="now")), "only on the card"),
    ):
        with site.temporarily():
            change()
            refuses(why)
    with site.temporarily():
        site.edit(lambda it: it["clusters"][0].update(self_addr="10.78.0.10:2222"))
        refuses("it is for another appliance", "appliance", "reset", "witness", "--address", f"{Wire.guest}:2222")
    with site.temporarily():
        (site.files / "pg-witness.json").write_text("{")
        assert site.configure().returncode == 78
    refuses("is not an appliance", "appliance", "reset", "witness", "--address", f"{generated.host_name('pg1')}:2222")
    refuses("no key is known", "update", "push", ADDRESS, made(tmp_path, key, "90.0.0", bytes(5_000_000)))
    assert site.witness.output().count(" listening on 0.0.0.0:2222") == 1, site.witness.output()
    site.pg2.await_witness_commit()


@on("virt", cluster="wired")
def test_wrong_address_or_password_is_rolled_back(site):
    with site.temporarily():
        site.edit(lambda it: it["appliance"].update(address="10.78.0.99/24"))
        assert_refused(site.configure("--confirm-within", "30"), f"did not answer at {ADDRESS}")
    site.pg2.await_witness_commit()
    assert "the previous one is in effect again" in site.pg2.witness_status()

    with site.temporarily():
        hosts = site.files / "hosts"
        hosts.write_text(hosts.read_text().replace("pg1.", "misspelt."))
        assert_refused(site.configure("--confirm-within", "60"), "reached fewer members")
    site.pg2.await_witness_commit()

    password = site.directory / "password"
    password.touch(mode=0o600)
    site.edit(
        lambda it: (password.write_text(it["clusters"][0]["password"]), it["clusters"][0].update(password="x" * 32))
    )
    assert_refused(site.configure("--confirm-within", "60", "--password-file", "password"), "reached fewer members")
    site.pg2.await_witness_commit()


@on("virt", cluster="wired")
def test_power_cuts_leave_the_old_or_the_new_configuration_and_the_card_takes_precedence(site):
    def cut_power():
        site.witness.kill()
        site.witness.start()

    def in_effect():
        """Returns the certificate, which identifies the configuration, once the witness votes."""
        site.pg2.await_witness_commit()
        return site.served_certificate()

    # Without a quorum.
    site.pg1.kill()
    site.pg2.kill()
    kept = renew_certificate(site.directory)
    assert "is permanent" in site.configure("--confirm-within", str(BOOT_LIMIT_S)).stdout
    site.pg1.start()
    site.pg2.start()
    cut_power()
    assert in_effect() == kept

    for moment, survives in (("The appliance reboots to try it", True), ("is on trial", False)):
        new, seen = renew_certificate(site.directory), site.witness.output().count(moment)
        sender = site.begin_to_configure("--force", "--confirm-within", str(BOOT_LIMIT_S))
        site.witness.await_line(moment, times=seen + 1)
        sender.pause()
        cut_power()
        sender.resume()
        await_that(lambda it=sender: not it.alive(), BOOT_LIMIT_S, site.witness.output)
        kept = new if survives else kept
        assert (in_effect(), sender.exit_status) == (kept, int(not survives))

    site.witness.kill()
    on_card = renew_certificate(site.directory)
    for name in ("server.crt", "server.key"):
        insert(site.witness.image, name, (site.files / name).read_text())
    site.witness.start()
    assert in_effect() == on_card


@on("virt", cluster="wired")
def test_five_megabytes_are_pushed_with_progress(site, key, tmp_path):
    site.edit(lambda it: it["appliance"].update(update_keys=[key.public]))
    assert "is permanent" in site.configure("--confirm-within", str(BOOT_LIMIT_S)).stdout
    site.pg2.await_witness_commit()
    began = time.monotonic()
    done = site.run("update", "push", ADDRESS, made(tmp_path, key, "90.0.0", os.urandom(5_000_000)))
    print(f"{time.monotonic() - began:.1f} s from the start of update push to its result")
    assert "Version 90.0.0 waits" in done.stdout and "sent 5000 of 5000 kB" in done.stderr, done
