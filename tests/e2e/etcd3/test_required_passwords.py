"""A new `etcd3:` group does not form without its passwords, and an existing one keeps every vote."""

import contextlib
import json
import re
import shutil
import subprocess
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from contract import built, releases
from framework import witness
from framework.ports import free_port
from framework.process import Process, await_that
from framework.served import command

pytestmark = pytest.mark.ours

LOGIN = {"user": "patroni", "password": "only-for-patroni"}
RAFT_PASSWORD = "only-for-the-members"
ALARMS = {"no-password", "store-no-password"}


class Host(witness.Standalone):
    def __init__(self, directory: Path, name: str) -> None:
        super().__init__(directory / f"{name}.json", directory / f"{name}.log")
        self.address, self.page = (f"127.0.0.1:{free_port()}" for _ in range(2))
        self.state = directory / name
        self.settings: dict[str, Any] = {"name": "main", "self_addr": self.address, "bind_addr": self.address}
        if name != "witness":
            self.settings["etcd3"] = {"listen": f"127.0.0.1:{free_port()}"}

    def write(self) -> None:
        config = {"data_dir": str(self.state), "http": {"listen": self.page}, "clusters": [self.settings]}
        self.file.write_text(json.dumps(config))
        self.file.chmod(0o600)

    def stop(self) -> None:
        if self.process:
            self.process.kill()

    def restart(self, *prefix: str) -> None:
        self.stop()
        self.write()
        self.run(prefix)

    def get(self, path: str) -> str:
        with urllib.request.urlopen(f"http://{self.page}{path}", timeout=30) as response:
            return response.read().decode()

    def cluster(self) -> dict[str, Any]:
        with contextlib.suppress(OSError):
            return json.loads(self.get("/status.json"))["status"]["clusters"][0]
        return {}

    def raft(self) -> dict[str, Any]:
        return self.cluster().get("raft") or {}

    def alarms(self) -> set[str]:
        return {it["reason"] for it in self.cluster()["notes"] if it["level"] == "alarm"}


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[list[Host]]:
    """Two servers and a witness, without any password."""
    with contextlib.ExitStack() as stack:
        group = [stack.enter_context(Host(tmp_path, name)) for name in ("pg1", "pg2", "witness")]
        for host in group:
            host.settings["partner_addrs"] = [it.address for it in group if it is not host]
        yield group


def await_all(hosts: list[Host], condition: Any) -> None:
    await_that(lambda: all(map(condition, hosts)), 90, lambda: "\n".join(it.log.read_text() for it in hosts))


def await_group(hosts: list[Host], alarms: set[str]) -> None:
    await_all(hosts, lambda it: it.raft().get("votes") and it.raft()["leader"] and it.alarms() == alarms)


def assert_refused(hosts: list[Host], cause: str) -> None:
    await_all(hosts, lambda it: it.raft().get("reason") == "unprotected")
    for host in hosts:
        status, online = command("status", host.file), command("check-config", "--online", host.file)
        assert status[0] != 0 and online[0] != 0
        logged = [line for line in host.log.read_text().splitlines() if "no vote (unprotected)" in line]
        for text in (" ".join(status[1].split()), online[1], logged[0]):
            assert cause in text and "pg-witness help adding-the-missing-passwords" in text, text
        assert not host.raft()["leader"]


def test_new_group_forms_only_when_the_last_password_is_set(hosts):
    pg1, pg2, _ = hosts
    for host in hosts:
        host.restart()
    assert_refused(hosts, "there is no Raft password")
    code, output = command("check-config", pg1.file)
    assert code == 0 and "A new Raft group does not form" in output

    pg1.settings["etcd3"].update(LOGIN)
    for host in hosts:
        host.settings["password"] = RAFT_PASSWORD
        host.log.write_text("")
        host.write()
        host.request_reload()
    # The other two would be a majority.
    cause = f"there is no login on the etcd3 port of {pg2.address}"
    await_all(hosts, lambda it: cause in it.log.read_text())
    assert_refused(hosts, cause)

    pg2.settings["etcd3"].update(LOGIN)
    pg2.write()
    pg2.request_reload()
    await_group(hosts, set())


def form_declined_group(hosts: list[Host]) -> None:
    for host in hosts:
        host.restart(*(witness.WITHOUT_PASSWORDS if "etcd3" in host.settings else ()))
    await_group(hosts, set())


def test_existing_group_keeps_its_votes_and_raises_the_alarms(hosts):
    form_declined_group(hosts)
    for host in hosts:
        host.stop()
    for host in hosts:
        host.restart()
    await_group(hosts, ALARMS)
    for host in hosts:
        assert set(re.findall(r'(?m)^pg_witness_alarm\{.*reason="([\w-]+)"', host.get("/metrics"))) == ALARMS
    # Two members elect a leader before the third connection exists, and the check reports that connection.
    await_all(hosts, lambda it: command("check-config", "--online", it.file)[0] == 0)


@pytest.mark.long
def test_existing_group_survives_lost_states_and_a_recovery(hosts):
    pg1, *others = hosts
    form_declined_group(hosts)
    pg1.restart()
    for host in reversed(hosts):
        await_group(hosts, ALARMS)
        host.stop()
        shutil.rmtree(host.state)
        host.restart()
    await_group(hosts, ALARMS)

    for host in hosts:
        host.stop()
    for host in others:
        shutil.rmtree(host.state)
    patroni = pg1.file.with_name("patroni.yml")
    patroni.write_text("scope: main\nname: pg1\n")
    pg1.settings["patroni_config"] = str(patroni)
    pg1.write()
    code, output = command("recover", "--accept-loss", "--config", pg1.file, "main")
    assert code == 0, output
    for host in hosts:
        host.restart()
    await_group(hosts, ALARMS)
    assert not any("unprotected" in it.log.read_text() for it in hosts)


@pytest.mark.long
def test_group_with_a_pysyncobj_member_forms_without_an_alarm(hosts):
    pg1, python, third = hosts
    witness.configure(python.file, python.address, python.settings["partner_addrs"], python.state)
    python.process = witness.launch(python.file, python.log, kind="python")
    pg1.restart()
    third.restart()
    await_group([pg1, third], set())
    assert not any("unprotected" in it.log.read_text() for it in hosts)


@pytest.mark.long
def test_previous_release_starts_with_the_declining_variable(hosts):
    form_declined_group(hosts)
    program = built.program(releases.LATEST)
    for host in hosts:
        host.stop()
        subprocess.run([*witness.WITHOUT_PASSWORDS, program, "check-config", host.file], check=True)
        host.process = Process([*witness.WITHOUT_PASSWORDS, program, "run", host.file], host.log)
    await_group(hosts, set())
