"""One witness with a file in conf.d for each site: a fault of one file never harms the other clusters."""

import contextlib
import json
import os
import re
import select
import shutil
import socket
import subprocess
import tempfile
import threading
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from framework import paths, witness
from framework.ports import free_port
from framework.prerequisites import require_success
from framework.process import Process, await_that, run_as
from framework.served import command

pytestmark = pytest.mark.ours

NOBODY = 65534


class Sites(witness.Standalone):
    """Each cluster has only this member, unless its settings name partners."""

    def __init__(self, folder, *names, **top):
        self.files = folder / "etc/pg-witness/conf.d"
        self.files.mkdir(parents=True)
        super().__init__(self.files.with_name("config"), folder / "log")
        self.page, self.addresses = f"127.0.0.1:{free_port()}", {}
        self.file.write_text(json.dumps({"data_dir": str(folder / "data"), "http": {"listen": self.page}, **top}))
        for name in names:
            self.write(name)

    def write(self, site, **settings):
        address = self.addresses.setdefault(site, f"127.0.0.1:{free_port()}")
        file = self.files / f"{site}.json"
        file.write_text(json.dumps({"self_addr": address, "bootstrap": "new", **settings}))
        file.chmod(0o600)
        return file

    def get(self, path):
        with urllib.request.urlopen(f"http://{self.page}{path}", timeout=30) as response:
            return response.read().decode()

    def status(self):
        return json.loads(self.get("/status.json"))["status"]

    def start(self):
        self.run()
        self.await_log("the status is at")
        return self

    def stop(self):
        self.process.kill()
        self.log.write_text("")

    def reload(self):
        count = self.log.read_text().count("configuration reloaded")
        self.request_reload()
        self.await_log("configuration reloaded", count + 1)

    def voters(self):
        return {it["cluster"] for it in self.status()["clusters"] if it["raft"] and it["raft"]["votes"]}

    def await_voters(self, *names):
        await_that(lambda: self.voters() == set(names), witness.LOG_LIMIT_S, self.log.read_text)

    def alarms(self):
        return [it["reason"] for it in self.status()["watcher"]["alarms"]]

    def noted(self, reason):
        return {it["cluster"] for it in self.status()["clusters"] if any(n["reason"] == reason for n in it["notes"])}


@pytest.mark.quick
def test_unusable_files_stop_no_other_cluster(tmp_path):
    with Sites(tmp_path, "north", "south").start() as sites:
        sites.await_voters("north", "south")
        sites.write("east")
        sites.write("south", electoin="equal")
        sites.write("copy", self_addr=sites.addresses["north"])
        sites.reload()
        sites.await_voters("east", "north", "south")
        assert sorted(sites.alarms()) == ["file-skipped", "reload-refused"]
        assert sites.noted("reload-refused") == {"south"}
        assert "restarting" not in sites.log.read_text()
        assert "pg_witness_configuration_alarms 2" in sites.get("/metrics")
        for options in [], ["--short"], ["--cluster", "north"]:
            assert "did you mean election?" in command("status", "--config", sites.file, *options)[1]
        assert command("check-config", sites.file)[0] == 78

        sites.stop()
        sites.start().await_voters("east", "north")
        assert sites.alarms() == ["file-skipped"] * 2

        sites.write("south")
        (sites.files / "copy.json").unlink()
        sites.reload()
        sites.await_voters("east", "north", "south")
        assert sites.alarms() == []


def test_state_decides_a_conflict_and_no_usable_cluster_exits_with_78(tmp_path):
    with Sites(tmp_path, "north", "south").start() as sites:
        sites.await_voters("north", "south")
        sites.stop()
        sites.write("north", self_addr=sites.addresses["south"])
        sites.start().await_voters("south")
        sites.stop()
        sites.write("north", self_addr=sites.addresses["south"], name="south")
        assert command("run", sites.file)[0] == 78


def test_only_a_failed_start_is_reported_as_a_failure(tmp_path):
    """The keys of the passwords are derived one at a time, while the status is already served."""
    sites, seen, names = Sites(tmp_path, "blocked"), set(), [f"site-{number}" for number in range(30)]
    for name in names:
        sites.write(name, password=f"the password of {name}")
    (tmp_path / "data").mkdir()
    (tmp_path / "data/blocked").touch()

    def has_started():
        with contextlib.suppress(OSError):
            verdicts = {it["cluster"]: it["failover"] for it in sites.status()["clusters"]}
            seen.update((it["answer"], it["reason"]) for it in map(verdicts.get, names))
            return sites.voters() == set(names) and verdicts["blocked"]["reason"] == "not-started"

    with sites.run():
        await_that(has_started, witness.LOG_LIMIT_S, sites.log.read_text, every_s=0.01)
    assert ("no", "not-started") not in seen and ("unknown", "starting") in seen


def test_file_that_needs_a_restart_does_not_hold_up_the_others(tmp_path):
    with Sites(tmp_path, "north").start() as sites:
        sites.await_voters("north")
        sites.write("east", data_dir=str(tmp_path / "elsewhere/east"))
        sites.write("west")
        sites.reload()
        sites.await_voters("north", "west")
        assert "restart pg-witness" in sites.status()["watcher"]["alarms"][0]["text"]


@pytest.mark.long
def test_refused_reload_is_notified_once_and_resolved_after_a_restart(tmp_path):
    events = []

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self):
            event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["event"]
            events.extend([event] if event.startswith("configuration") else [])
            self.send_response(204)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Receiver) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        notify = {"after": 1, "http": [{"url": f"http://127.0.0.1:{server.server_port}/"}]}
        with Sites(tmp_path, "north", "south", notify=notify).start() as sites:
            sites.await_voters("north", "south")
            valid = sites.file.read_text()
            sites.file.write_text(valid.replace("notify", "notfiy"))
            sites.request_reload()
            sites.await_log("configuration not reloaded: ")
            assert sites.noted("reload-refused") == {"north", "south"}
            saved = tmp_path / "data/north/notifications"
            await_that(
                lambda: events and saved.exists() and '"alarms":[{' in saved.read_text(), 30, sites.log.read_text
            )
            sites.stop()
            sites.file.write_text(valid)
            sites.start()
            await_that(lambda: len(events) > 1, 30, sites.log.read_text)
        server.shutdown()
    assert events == ["configuration-refused", "configuration-accepted"]


@pytest.mark.parametrize("victim", ["conf.d/south.json", "conf.d"])
def test_file_that_only_root_can_read(victim):
    require_success("needs root", *run_as(NOBODY), "true")
    # The service's account cannot enter pytest's directories.
    with tempfile.TemporaryDirectory() as name, Sites(folder := Path(name), "north", "south") as sites:
        binary = shutil.copy(paths.pg_witness(), folder)
        subprocess.run(["chown", "-R", f"{NOBODY}:{NOBODY}", folder], check=True)
        sites.process = Process([binary, "run", sites.file], sites.log, user=NOBODY)
        sites.await_log("the status is at")
        sites.await_voters("north", "south")
        assert command("check-config", sites.file)[0] == 0

        path = sites.file.parent / victim
        os.chown(path, 0, 0)
        path.chmod(0o700)
        sites.reload()
        assert sites.voters() == {"north", "south"} and sites.alarms() == ["reload-refused"]
        code, output = command("check-config", sites.file)
        assert code == 78, output

        subprocess.run(re.search("run: (.*)", output)[1], shell=True, check=True)
        assert command("check-config", sites.file)[0] == 0
        sites.reload()
        assert sites.alarms() == []


def test_only_clusters_with_the_same_host_and_port_get_a_warning(tmp_path):
    shared, other = (f"127.0.0.1:{free_port()}" for _ in range(2))
    sites = Sites(tmp_path)
    for name, partner in ("north", shared), ("south", shared), ("west", other):
        sites.write(name, partner_addrs=[partner])
    with sites.start():
        await_that(lambda: sites.noted("shared-partner") == {"north", "south"}, 30, sites.log.read_text)
        (sites.files / "south.json").unlink()
        sites.reload()
        assert sites.noted("shared-partner") == set()


@pytest.mark.long
def test_added_clusters_derive_their_keys_on_one_thread(tmp_path):
    sites = Sites(tmp_path)
    sites.write("north", password="first password of north")
    with sites.start():
        sites.await_voters("north")
        added = [f"new{number}" for number in range(100)]
        for name in added:
            sites.write(name, password=f"password of site {name}")
        sites.reload()
        threads = Path(f"/proc/{sites.process.pid}/task")

        def all_vote():
            assert len(list(threads.iterdir())) < 30
            return sites.log.read_text().count(": listening on ") > len(added)

        await_that(all_vote, witness.LOG_LIMIT_S, sites.log.read_text)


def test_restarted_cluster_has_the_key_of_its_current_password(tmp_path):
    sites = Sites(tmp_path)
    sites.write("north", password="first")
    with sites.start():
        sites.await_voters("north")
        # A restart alone, a new password alone, a restart after that, and both at once.
        for max_timeout, password in (2, "first"), (2, "second"), (3, "second"), (2, "third"):
            sites.write("north", password=password, max_timeout=max_timeout)
            sites.reload()
            await_that(lambda: command("raft", "status", "--config", sites.file)[0] == 0, 30, sites.log.read_text)


def form_group(name, hosts, **settings):
    """Writes the files of a cluster whose first host is the witness."""
    settings.setdefault("password", f"the password of {name}")
    addresses = [it.addresses.setdefault(name, f"127.0.0.1:{free_port()}") for it in hosts]
    for host, own in zip(hosts, addresses):
        port = {"listen": f"127.0.0.1:{free_port()}", "user": "patroni", "password": "only-for-patroni"}
        store = {} if host is hosts[0] else {"etcd3": port}
        host.write(name, bootstrap="new", partner_addrs=[it for it in addresses if it != own], **store, **settings)


def raft_of(host, name):
    return next(it["raft"] for it in host.status()["clusters"] if it["cluster"] == name) or {}


def test_online_check_waits_for_all_sites_together_and_reports_them_in_order(tmp_path):
    sites, names = Sites(tmp_path), ["east", "north", "south"]
    with contextlib.ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor(1))
        partners = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in names]
        for name, partner in zip(names, partners):
            sites.write(name, partner_addrs=[f"127.0.0.1:{partner.getsockname()[1]}"])
            partner.settimeout(60)
        check = pool.submit(command, "check-config", "--online", sites.file)
        connections = [stack.enter_context(it.accept()[0]) for it in partners]
        hangups = select.poll()
        for connection in connections:
            hangups.register(connection, select.POLLRDHUP)
        assert not hangups.poll(0), "a request timed out before the last one began"
        for connection in reversed(connections):
            connection.close()
        status, output = check.result()
    steps = [(name, step) for name in names for step in ("data_dir", "port", "partner")]
    assert status == 1 and re.findall(r"(?:ok|failed) (\w+): (data_dir|port|partner) ", output) == steps, output


@pytest.mark.long
def test_status_does_not_advise_recover_with_the_state_of_a_former_site(tmp_path):
    shared, *servers = (Sites(tmp_path / name) for name in ("witness", "old1", "old2", "new1", "new2"))
    with contextlib.ExitStack() as stack:
        form_group("shop", [shared, *servers[:2]])
        for host in shared, *servers[:2]:
            stack.enter_context(host.start())
        await_that(lambda: raft_of(shared, "shop").get("commit-index", 0) > 1, 60, shared.log.read_text)
        shared.await_voters("shop")
        for host in shared, *servers[:2]:
            host.stop()

        hosts = [shared, *servers[2:]]
        form_group("shop", hosts)
        for host in hosts:
            stack.enter_context(host.start())

        def advice(host):
            text = command("status", "--config", host.file)[1]
            assert "pg-witness recover" not in text, text
            return text

        for host in hosts:
            await_that(lambda it=host: "reset all three" in advice(it), 60, host.log.read_text)
        printed = [host.status()["failover"]["action"]["command"] for host in hosts]
        for host in hosts:
            host.stop()
        for line in printed:
            subprocess.run(line, shell=True, check=True)
        for host in hosts:
            host.start()
        for host in hosts:
            host.await_voters("shop")


@pytest.mark.long
def test_appliance_is_not_rebooted_while_any_cluster_needs_its_vote(tmp_path):
    """The command checks the quorums before it sends anything, so an ordinary witness can stand for an appliance."""
    hosts = [Sites(tmp_path / name) for name in ("witness", "pg1", "pg2")]
    card = tmp_path / "card"
    card.mkdir()
    clusters = []
    for name in "north", "south":
        form_group(name, hosts)
        clusters.append({"name": name, **json.loads((hosts[0].files / f"{name}.json").read_text())})
    clusters.append({"name": "added", "self_addr": f"127.0.0.1:{free_port()}", "bootstrap": "new"})
    (card / "pg-witness.json").write_text(json.dumps({"data_dir": "/data", "clusters": clusters}))
    assert command("appliance", "new-key", card)[0] == 0
    with contextlib.ExitStack() as stack:
        for host in hosts:
            stack.enter_context(host.start())
        for host in hosts:
            host.await_voters("north", "south")

        def await_output(is_expected):
            outputs = []
            await_that(
                lambda: outputs.append(command("appliance", "configure", card)[1]) or is_expected(outputs[-1]),
                60,
                lambda: outputs[-1],
            )

        await_output(lambda it: "cluster added was not checked" in it and "would lose" not in it)
        (hosts[2].files / "south.json").unlink()
        hosts[2].reload()
        await_output(lambda it: "(south): another member is down" in it)
