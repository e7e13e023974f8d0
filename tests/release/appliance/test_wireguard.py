"""A board whose Raft group lies behind WireGuard: nothing else of it is on the cable."""

import json
import os
import select
import socket
import threading

import pytest
from release.appliance.guest import BOOT_LIMIT_S, BootedCluster, Wire, insert
from framework.network import Network
from framework.process import Process, await_that
from release.appliance.test_cards import damage_superblock

pytestmark = pytest.mark.timeout(1800)

PORT = 51820
#: The control sockets of wireguard-go are named after the device, and all network namespaces share them.
DEVICE = f"tunnel{os.getpid()}"


class Tunnel(Wire):
    """The cable, of which the cluster uses only what WireGuard makes of it."""

    host, guest = "10.99.0.1", "10.99.0.9"
    moved = "10.78.0.2"

    def __init__(self, machine):
        super().__init__(machine)
        self.machine = machine
        machine.run("ip", "addr", "add", f"{Wire.host}/24", "dev", self.device)
        machine.run("ip", "addr", "del", f"{self.host}/24", "dev", self.device)


@pytest.fixture
def tunnelled(card, tmp_path):
    """A cluster with addresses inside the tunnel, and the data nodes' end of it."""
    with Network("gw") as network, BootedCluster(tmp_path, network, "virt", card("pi"), "secret", Tunnel) as cluster:
        machine = cluster.machine
        private = machine.run("wg", "genkey", capture_output=True, text=True).stdout.strip()
        (tmp_path / "private").write_text(private)
        server = Process(["wireguard-go", "--foreground", DEVICE], tmp_path / "wireguard-go.log", machine)
        try:
            await_that(lambda: machine.run("ip", "link", "show", DEVICE, check=False, capture_output=True).returncode == 0,
                       20, "wireguard-go")
            machine.run("wg", "set", DEVICE, "listen-port", str(PORT), "private-key", tmp_path / "private")
            machine.run("ip", "addr", "add", f"{Tunnel.host}/24", "dev", DEVICE)
            machine.run("ip", "link", "set", DEVICE, "up")
            cluster.public_key = machine.run("wg", "show", DEVICE, "public-key", capture_output=True, text=True).stdout.strip()
            yield cluster
        finally:
            server.kill()


class Router(threading.Thread):
    """Translates the board's address: to the server it is at this one, with another port."""

    port = PORT + 1

    def __init__(self, machine):
        super().__init__(daemon=True)
        self._machine = machine
        self._ended = threading.Event()
        self._inside = self._line(self.port)
        self.forget()

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self._ended.set()
        self.join()

    def _line(self, port=0):
        def made():
            line = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            line.bind((Wire.host, port))
            return line

        return self._machine.do(made)

    def forget(self):
        """As after a restart: what comes for the port of before is lost."""
        self._outside = self._line()

    def run(self):
        board = None
        while not self._ended.is_set():
            outside = self._outside
            for line in select.select([self._inside, outside], [], [], 1)[0]:
                packet, sender = line.recvfrom(65535)
                if line is outside:
                    self._inside.sendto(packet, board)
                else:
                    board = sender
                    outside.sendto(packet, (Wire.host, PORT))


def configure(cluster, port=PORT):
    """What the manual says, on the card."""
    witness = cluster.witness
    peer = {"public_key": cluster.public_key, "endpoint": f"{Wire.host}:{port}", "allowed_ips": [Tunnel.host],
            "keepalive": 1}
    insert(witness.image, "pg-witness.json", json.dumps({
        "appliance": {"address": f"{Wire.guest}/24", "gateway": Wire.host,
                      "wireguard": {"address": f"{Tunnel.guest}/24", "peers": [peer]}},
        "clusters": [{"name": "main", "self_addr": witness.address, "password": cluster.password,
                      "partner_addrs": cluster.partners_of(witness)}]}))


def start(cluster, port=PORT):
    """Boots the board and tells its key to the server. Returns the key."""
    configure(cluster, port)
    cluster.witness.start()
    cluster.witness.await_line("The public key of this board is ")
    key = cluster.witness.output().partition("The public key of this board is ")[2].split()[0]
    know(cluster.machine, key)
    for node in cluster.nodes:
        node.start()
    cluster.settle()
    return key


def know(machine, key):
    machine.run("wg", "set", DEVICE, "peer", key, "allowed-ips", f"{Tunnel.guest}/32")


def move(machine, before, after):
    """Gives the server another address."""
    machine.run("ip", "addr", "del", f"{before}/24", "dev", Wire.device)
    machine.run("ip", "addr", "add", f"{after}/24", "dev", Wire.device)


def watch_cable(machine):
    """Whatever TCP would leave or enter by the cable itself is counted, and dropped."""
    for chain, way in (("input", "iifname"), ("output", "oifname")):
        machine.run("nft", f"add table inet bare; add chain inet bare {chain} {{ type filter hook {chain} priority 0; }}; "
                           f"add rule inet bare {chain} {way} {Wire.device} meta l4proto tcp counter drop")


def leaked(machine):
    """Whether any TCP was on the cable itself since `watch_cable`."""
    told = machine.run("nft", "list", "table", "inet", "bare", capture_output=True, text=True).stdout
    return told.count("packets 0 ") != 2


def test_the_group_is_private_and_follows_a_server_that_moves(tunnelled):
    witness, machine = tunnelled.witness, tunnelled.machine
    watch_cable(machine)
    start(tunnelled)
    assert tunnelled.a.ask("set", key="/before", value="1", limit_s=60) is True

    # The server gets another address, and its keepalive tells the board.
    move(machine, Wire.host, Tunnel.moved)
    tunnelled.b.kill()
    await_that(lambda: tunnelled.leader([tunnelled.a, witness]), BOOT_LIMIT_S, tunnelled.describe)
    assert tunnelled.a.ask("set", key="/after", value="2", limit_s=60) is True
    assert any("a peer answers" in event["text"] for event in witness.events())
    assert not leaked(machine)
    # And nobody on the cable can dial the board.
    machine.run("nft", "delete", "table", "inet", "bare")
    dialled = machine.run("curl", "-s", "-m", "10", f"telnet://{Wire.guest}:{Wire.raft_port}", check=False)
    assert dialled.returncode == 7, "not refused"


def test_without_a_tunnel_nothing_takes_another_way(tunnelled):
    """Behind the gateway there is a machine with the data nodes' address."""
    witness, machine = tunnelled.witness, tunnelled.machine
    watch_cable(machine)
    configure(tunnelled)
    witness.start("module_blacklist=wireguard")
    witness.await_line("WireGuard cannot be set up")
    witness.await_line(" cannot be reached: ", times=len(tunnelled.nodes))
    assert not leaked(machine)


def test_a_board_behind_a_router_that_forgets_it_keeps_its_vote(tunnelled):
    survivor, machine = tunnelled.a, tunnelled.machine
    with Router(machine) as router:
        start(tunnelled, router.port)
        tunnelled.b.kill()

        def seen():
            """Where the board is for the server."""
            return machine.run("wg", "show", DEVICE, "endpoints", capture_output=True, text=True).stdout.split()[1]

        for number in range(3):
            before = seen()
            router.forget()
            await_that(lambda: seen() != before, BOOT_LIMIT_S, tunnelled.describe)
            await_that(lambda: survivor.ask("set", key=f"/{number}", value="1", limit_s=60) is True, BOOT_LIMIT_S,
                       tunnelled.describe)
        assert seen().startswith(f"{Wire.host}:")


def test_a_server_that_moved_and_came_back_is_dialled_again(tunnelled):
    machine = tunnelled.machine
    key = start(tunnelled)

    def received():
        return int(machine.run("wg", "show", DEVICE, "transfer", capture_output=True, text=True).stdout.split()[1])

    move(machine, Wire.host, Tunnel.moved)
    before = received()
    await_that(lambda: received() > before, BOOT_LIMIT_S, tunnelled.describe)
    # It has forgotten where the board is, as after a restart.
    machine.run("wg", "set", DEVICE, "peer", key, "remove")
    move(machine, Tunnel.moved, Wire.host)
    know(machine, key)
    tunnelled.settle()


def test_a_board_without_its_clock_and_its_file_system_is_let_in_again(tunnelled):
    """The server refuses what is dated earlier than before, and knows the old key alone."""
    witness = tunnelled.witness
    start(tunnelled)
    witness.await_line("wireguard: a peer answers")
    witness.kill()
    damage_superblock(witness.image)
    witness.more = ["-rtc", "base=2020-01-01"]
    witness.start()
    witness.await_line("recreating its file system")
    witness.await_line("the clock was set from 15778")
    tunnelled.settle()
