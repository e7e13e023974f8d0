"""The cluster with TLS everywhere (`secured.py`). Each scenario ends with a power cut of the primary."""

import contextlib
import re
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import yaml
from framework import clock, paths
from framework.certificates import Identity
from framework.patroni import truth
from framework.patroni.cluster import Cluster, await_that
from framework.patroni.host import SCOPE, WITNESS_CONFIG
from framework.patroni.mishaps import probe_unnoticed
from framework.patroni.node import (
    POSTGRES_PORT,
    REST_PORT,
    STATUS_PORT,
    STORE_PORT,
    Node,
)
from framework.patroni.options import NEWEST, OLDEST
from framework.patroni.scenario import rotate, scenario
from framework.patroni.secured import (
    OURS,
    PATRONIS,
    SECURED,
    Machine,
    MutualTls,
)
from framework.patroni.trial import Condition, Trial, await_yes, statuses
from framework.patroni.trouble import (
    NOBODY,
    NOTICE_S,
    TAKES_OVER,
    cluster,
    nothing,
    page,
    what_follows,
)
from framework.patroni.truth import Status
from framework.process import Process

#: The application writes five times a second. A busy machine can delay one write by itself, but not so long.
DELAY_S = 3
FLOOD_S = 30


def _pki(s: Cluster) -> MutualTls:
    return s.addon(MutualTls)


def _probes(status: Status) -> list[dict[str, Any]]:
    return [server["probe"] or {} for scope in status.get("postgresql", []) for server in scope["members"]]


def _text(s: Cluster, member: Machine | None = None) -> str:
    """Returns the output of `pg-witness status` on a host, in one line."""
    done = (member or s.witness).host.shell("pg-witness status --verbose", check=False)
    return " ".join((done.stdout + done.stderr).split())


def _await_verified_yes(s: Cluster) -> None:
    """Waits for an unmarked Yes on every host, whose probes have logged in and verified both servers."""

    def is_verified(status: Status) -> bool:
        seen = [
            (probe.get("tls"), probe.get("rest-api-tls"), probe.get("in-recovery") is not None)
            for probe in _probes(status)
        ]
        return seen == [("verified", "verified", True)] * 2 and truth.label(status["failover"]) == "Yes, in sync"

    await_that(
        lambda: sum(map(is_verified, statuses(s).values())) == len(s.members),
        NOTICE_S,
        lambda: f"a verified Yes on every host:\n{_text(s)}",
        every_s=1,
    )


def _fails_over(s: Cluster, make: Callable[[Cluster], object] = nothing, watch_s: float = 0) -> None:
    """Under load, every sample after `make` is Yes, and a power cut of the primary then loses no write."""
    Trial(s, Condition("TLS", make, healthy=True, watch_s=watch_s)).run()
    assert s.seen["then"] == TAKES_OVER, s.seen["then"]


def _watch_connection(node: Node) -> str:
    """Returns the local address of Patroni's watch: the one connection that receives long after its request."""

    def response_delay_ms(line: str) -> int:
        ago = dict(re.findall(r"last(snd|rcv):(\d+)", line))
        return int(ago.get("snd", 0)) - int(ago.get("rcv", 0))

    listed = node.machine.run(
        "ss", "-HtniO", "state", "established", f"dport = :{STORE_PORT}", capture_output=True, text=True
    ).stdout
    return str(max(listed.splitlines(), key=response_delay_ms).split()[2])


@contextlib.contextmanager
def _undisturbed(s: Cluster) -> Iterator[None]:
    """Asserts that the block causes no election, no demotion, no new watch and no delayed write."""

    def state() -> object:
        return (
            await_that(s.leadership, 30, "a Raft leader"),
            [(node.demotions(), _watch_connection(node)) for node in s.nodes.values()],
        )

    before, began = state(), clock.now()
    yield
    s.application.await_writes(5)
    assert (after := state()) == before, f"leader and term, demotions and watches: {before}, then {after}"
    s.seen["pause_s"] = round(s.application.longest_silence_s(s.application.last_before(began)), 2)
    assert s.seen["pause_s"] < DELAY_S, f"no write was acknowledged for {s.seen['pause_s']} s"


def _our_ports(s: Cluster, member: Machine) -> list[int]:
    return [STATUS_PORT] if member is s.witness else [STATUS_PORT, STORE_PORT]


def _check_online(s: Cluster) -> None:
    for member in s.members.values():
        done = member.host.shell("pg-witness check-config --online", check=False)
        (member.folder / "check-config.txt").write_text(done.stdout + done.stderr)
        expected = [rf"127\.0\.0\.1:{port}: TLS handshake completed" for port in _our_ports(s, member)]
        expected += [
            rf"{node.machine.address}:{port}\S*: TLS, verified"
            for node in s.nodes.values()
            for port in (POSTGRES_PORT, REST_PORT)
        ]
        missing = [pattern for pattern in expected if not re.search(pattern, done.stdout)]
        assert done.returncode == 0 and not missing, (
            f"check-config on {member} lacks {missing}:\n{done.stdout}{done.stderr}"
        )


def _await_served(s: Cluster, member: Machine, host: str, ports: list[int], identity: Identity) -> None:
    await_that(
        lambda: all(_pki(s).serves(member, host, port, identity) for port in ports),
        30,
        f"{member} to serve {identity.cert.name} on {ports}",
        every_s=0.5,
    )


def _open_stores(s: Cluster) -> None:
    for node in s.nodes.values():
        s.edit(
            node,
            lambda config, node=node: config["clusters"][0]["etcd3"].update(
                listen=f"{node.machine.address}:{STORE_PORT}"
            ),
        )


def _renew(s: Cluster) -> None:
    _await_verified_yes(s)
    _check_online(s)
    probe_unnoticed(s)
    with _undisturbed(s):
        renewed = {}
        for member in s.members.values():
            renewed[member] = _pki(s).issue(member, OURS)
            _pki(s).reload(member.store)
            _await_served(s, member, "127.0.0.1", _our_ports(s, member), renewed[member])
        for node in s.nodes.values():
            identity = _pki(s).issue(node, PATRONIS)
            _pki(s).reload(node.patroni)
            _await_served(s, node, node.machine.address, [REST_PORT, POSTGRES_PORT], identity)
        # The standby gets a key that does not fit, and the primary an expired certificate.
        unfit = Identity(_pki(s).authority.issue("unfit", "127.0.0.1").cert, _pki(s).authority.issue("another").key)
        expired = _pki(s).authority.issue("expired", "127.0.0.1", age_days=400)
        for node, bad in ((s.standby(), unfit), (s.primary(), expired)):
            _pki(s).install_identity(node, f"{OURS}/server", bad)
            _pki(s).reload(node.store)
            await_that(
                lambda node=node: "previous certificate stays in use" in " ".join(page(s, "status.txt", node).split()),
                30,
                lambda node=node, bad=bad: f"{node} to report {bad.cert.name}:\n{page(s, 'status.txt', node)}",
            )
            assert all(_pki(s).serves(node, "127.0.0.1", port, renewed[node]) for port in _our_ports(s, node))
    _await_verified_yes(s)


@scenario(**SECURED, patroni=rotate(NEWEST, OLDEST))
def test_tls_renewed(s: Cluster) -> None:
    _fails_over(s, _renew)


@scenario(**SECURED, patroni=rotate(NEWEST, OLDEST), formed=False)
def test_tls_store_named_localhost(s: Cluster) -> None:
    for node in s.nodes.values():
        _pki(s).install_identity(node, f"{OURS}/store", _pki(s).authority.issue("store", "localhost"))
        s.edit(
            node,
            lambda config: config["clusters"][0]["etcd3"].update(
                cert_file=f"{OURS}/store.crt", key_file=f"{OURS}/store.key"
            ),
        )
        node.update("etcd3", hosts=f"localhost:{STORE_PORT}")
    s.start()
    _fails_over(s, _await_verified_yes)
    assert not [node.name for node in s.nodes.values() if "SSLError" in node.log.read_text()]


@scenario(**SECURED, patroni=rotate(NEWEST, OLDEST), formed=False)
def test_tls_both_stores(s: Cluster) -> None:
    """Each Patroni may use both stores, and keeps its keys while one of them is stopped."""
    _open_stores(s)
    for node in s.nodes.values():
        node.update("etcd3", hosts=[f"{it.machine.address}:{STORE_PORT}" for it in s.nodes.values()])
    s.start()
    _await_verified_yes(s)
    primary, s.began = s.primary(), clock.now()
    for node in s.nodes.values():
        node.store.stop()
        s.endure(s.timing["ttl"] + 5)
        assert cluster(s)["postgresql"][0]["primary"] == primary.name, _text(s)
        node.store.start()
        _await_verified_yes(s)
    s.await_unchanged(primary)
    assert primary.demotions() == 0
    _fails_over(s)


@scenario(**SECURED, dcs="raft")
def test_tls_standby_without_watchdog(s: Cluster) -> None:
    """Only the REST API shows that the standby's required watchdog is missing."""
    primary, standby, witness = s.primary(), s.standby(), s.witness
    standby.patroni.stop()
    standby.edit(watchdog={"mode": "required", "device": "/nonexistent"})
    standby.patroni.start()
    await_that(
        lambda: s.roles()[standby.name] == "standby" and s.view(standby).get(standby.name) == "sync_standby",
        90,
        s.describe,
    )

    def expect(verdict: str, protection: str | None, says: str) -> None:
        witness.stop()
        witness.start()

        def is_shown() -> bool:
            status = cluster(s)
            return (
                [probe.get("rest-api-tls") for probe in _probes(status)] == [protection] * 2
                and truth.label(status["failover"]) == verdict
                and re.search(says, _text(s)) is not None
            )

        await_that(is_shown, NOTICE_S, lambda: f"{verdict}, {protection}, {says!r}:\n{_text(s)}", every_s=1)

    no = "No (no-candidate)"
    expect(no, "verified", "watchdog")
    s.edit(witness, lambda config: config["probe"].pop("rest_api_ca_file"))
    expect(no, "unverified", "watchdog.* is not verified")

    copy = yaml.safe_load(primary.config.read_text())
    copy["raft"].update(
        self_addr=witness.raft_address,
        data_dir=f"/var/lib/pg-witness/{SCOPE}",
        partner_addrs=[node.raft_address for node in s.nodes.values()],
    )
    witness.host.install(WITNESS_CONFIG, yaml.safe_dump(copy))
    witness.status_tls = None
    for name in ("ca.crt", "client.crt", "client.key"):
        witness.host.install(f"{PATRONIS}/{name}", primary.host.path(f"{PATRONIS}/{name}").read_text())
    expect(no, "verified", "watchdog")
    witness.host.shell(f"rm {PATRONIS}/*.crt {PATRONIS}/*.key")
    expect("Yes, in sync, marked", None, "requires a client certificate")
    for node in s.nodes.values():
        node.update("restapi", verify_client="optional")
        _pki(s).reload(node.patroni)
    expect(no, "unverified", "watchdog.* is not verified")
    assert witness.said(f"{PATRONIS}/ca.crt"), "the log does not name the missing file"
    primary.crash()
    assert what_follows(s, primary) == NOBODY


@scenario(**SECURED)
def test_tls_rest_api_expired(s: Cluster) -> None:
    def expire(s: Cluster) -> None:
        _await_verified_yes(s)
        for node in s.nodes.values():
            _pki(s).install_identity(
                node, f"{PATRONIS}/expired", _pki(s).authority.issue("expired", node.machine.address, age_days=400)
            )
            node.update("restapi", certfile=f"{PATRONIS}/expired.crt", keyfile=f"{PATRONIS}/expired.key")
            _pki(s).reload(node.patroni)

    _fails_over(s, expire, watch_s=45)
    assert set(s.seen["verdicts"].values()) == {"Yes, in sync, marked"}, s.seen["verdicts"]
    assert "certificate expired on" in " ".join((s.folder / "before-witness.txt").read_text().split())
    assert s.witness.said("REST API.*certificate expired on"), "the log does not name the cause"


@scenario(**SECURED, formed=False)
def test_tls_handshake_flood(s: Cluster) -> None:
    """The flooded pg-witness leads the Raft group, and is the only store of the primary's Patroni."""

    def flood(s: Cluster) -> None:
        _await_verified_yes(s)
        primary, log = s.primary(), s.folder / "flood.log"

        def leads() -> bool:
            leader, _ = await_that(s.leadership, 30, "a Raft leader")
            if leader != primary.raft_address:
                s.ask(
                    next(it for it in s.members.values() if it.raft_address == leader), "transfer", primary.raft_address
                )
            return bool(leader == primary.raft_address)

        await_that(leads, 60, f"{primary} to lead the Raft group", every_s=2)
        _await_verified_yes(s)
        with _undisturbed(s):
            s.step(f"a flood of handshakes at {primary}")
            program = Process(
                [
                    paths.python(),
                    "-I",
                    Path(__file__).with_name("handshake_flood.py"),
                    FLOOD_S,
                    primary.machine.address,
                    STORE_PORT,
                    STATUS_PORT,
                ],
                log,
                s.outside,
            )
            while program.alive():
                answers = {host: status["failover"]["answer"] for host, status in statuses(s).items()}
                assert answers == dict.fromkeys(s.members, "yes"), answers
                time.sleep(1)
        s.seen.update(handshakes=int(log.read_text()), rss_kib=primary.store.process.rss_kib())
        assert s.seen["handshakes"] > 30 * FLOOD_S, "that was no flood"

    _open_stores(s)
    for node in s.nodes.values():
        node.update("etcd3", hosts=f"{node.machine.address}:{STORE_PORT}", use_proxies=True)
    s.start()
    _fails_over(s, flood)


@scenario(**SECURED)
def test_tls_witness_clock_in_1970(s: Cluster) -> None:
    await_yes(s)
    s.witness.stop()
    s.witness.program.clock_ahead_s = 3600 - int(time.time())
    s.witness.start()
    # Its status page rejects the operator's certificate, which is not yet valid.
    await_that(
        lambda: re.search(r"Yes\..*clock shows the year 1970", _text(s)),
        NOTICE_S,
        lambda: f"a Yes, and the clock as the cause:\n{_text(s)}",
        every_s=1,
    )
    old = s.primary()
    old.crash()
    s.await_failover(old)


def _await_verdicts(s: Cluster, verdict: str, says: str = "", limit_s: float = NOTICE_S) -> None:
    """Waits until every host has this verdict, and a text that matches `says`."""

    def seen() -> list[tuple[str, bool]]:
        return [
            (truth.label(status["failover"]), re.search(says, _text(s, s.members[host])) is not None)
            for host, status in statuses(s).items()
        ]

    await_that(
        lambda: seen() == [(verdict, True)] * len(s.members),
        limit_s,
        lambda: f"{verdict} and {says!r} on every host, not {seen()}:\n{_text(s)}",
        every_s=1,
    )


@scenario(**SECURED)
def test_tls_needed_certificates_expire(s: Cluster) -> None:
    """Each certificate expires while Patroni's connections stay open, and is then renewed as the remedy says."""

    def expire(s: Cluster) -> None:
        standby, valid_s = s.standby(), 45
        _pki(s).install_identity(standby, f"{PATRONIS}/client", _pki(s).authority.issue("brief", valid_s=valid_s))
        standby.store.stop()
        standby.store.start()
        subject = f"client certificate “brief” of Patroni on {standby.name}"
        _await_verdicts(s, "Yes, in sync", f"{subject} expires on")
        _await_verdicts(s, "Unknown (certificate-expired)", f"{subject} expired on.*etcd3.cert", valid_s + NOTICE_S)
        _pki(s).install_identity(standby, f"{PATRONIS}/client", _pki(s).authority.issue("renewed"))
        standby.store.stop()
        standby.store.start()
        _await_verdicts(s, "Yes, in sync", "^(?!.*brief)")

        _pki(s).install_identity(
            standby, f"{OURS}/server", _pki(s).authority.issue("port", standby.machine.address, "127.0.0.1", valid_s=10)
        )
        _pki(s).reload(standby.store)
        await_that(
            lambda: truth.label(cluster(s)["failover"]) == "Unknown (certificate-expired)",
            NOTICE_S,
            lambda: _text(s),
            every_s=1,
        )
        assert "etcd3.cert_file" in _text(s)
        _pki(s).issue(standby, OURS)
        _pki(s).reload(standby.store)
        _await_verified_yes(s)

        _pki(s).install_identity(
            standby, f"{PATRONIS}/server", _pki(s).authority.issue("old", standby.machine.address, age_days=400)
        )
        _pki(s).reload(standby.patroni)
        _await_verdicts(
            s, "Unknown (certificate-expired)", f'"old" of PostgreSQL on {standby.name} expired on.*ssl_cert_file'
        )
        _pki(s).issue(standby, PATRONIS)
        _pki(s).reload(standby.patroni)
        _await_verified_yes(s)

    _fails_over(s, expire)
