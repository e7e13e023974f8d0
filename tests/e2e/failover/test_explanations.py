"""The status and the history name the event that has really occurred."""

import json
from typing import Any

from framework.patroni.administration import await_redundancy
from framework.patroni.cluster import Cluster, await_that
from framework.patroni.early_release import await_reason, hosts
from framework.patroni.node import Node
from framework.patroni.scenario import scenario
from framework.patroni.trouble import cluster, page


def await_trigger(s: Cluster, new: Node, trigger: str) -> None:
    def last() -> set[tuple[str, str]]:
        entries = (json.loads(page(s, "history.json", host))["clusters"][0]["failovers"][-1] for host in hosts(s))
        return {(entry["to"], entry["trigger"]) for entry in entries}

    await_that(lambda: last() == {(new.name, trigger)}, 30, lambda: f"{trigger} on every host: {last()}")


@scenario(fast_failover=True)
def test_history_tells_switchover_crash_and_shutdown_apart(s: Cluster) -> None:
    one = s.await_well()
    other = s.other(one)
    # The history expects no loss only if the sync check had confirmed the standby.
    await_redundancy(s)
    s.switch_over(one, other)
    await_trigger(s, other, "switchover")

    await_redundancy(s)
    other.postgres.kill()
    s.await_failover(other)
    await_trigger(s, one, "crash")

    await_redundancy(s)
    one.patroni.stop()
    s.await_failover(one)
    await_trigger(s, other, "shutdown")
    s.seen = {"history": page(s, "history.txt")}
    assert s.seen["history"].count("data lost: none expected") == 3, s.seen["history"]
    one.patroni.start()


def await_last_entries(s: Cluster, new: Node) -> list[dict[str, Any]]:
    def last() -> list[dict[str, Any]]:
        return [json.loads(page(s, "history.json", host))["clusters"][0]["failovers"][-1] for host in hosts(s)]

    await_that(lambda: all(it["to"] == new.name for it in last()), 60, last, every_s=1)
    return last()


@scenario(fast_failover=True)
def test_histories_agree_after_power_cuts_or_say_that_they_did_not_see_it(s: Cluster) -> None:
    for _ in range(2):
        await_redundancy(s)
        await_reason(s, "armed")
        old = s.primary()
        old.crash()
        new = s.await_failover(old)
        old.start()
        await_redundancy(s)
        entries = await_last_entries(s, new)
        assert {it["cause"] for it in entries} - {"unknown"} == {"early-unreachable"}, entries
        assert {it["loss"]["kind"] for it in entries} - {"unknown"} == {"synchronous"}, entries

    # The site loses power, and the standby is the first to return.
    old, new = s.primary(), s.standby()
    old.crash()
    new.crash()
    new.start()
    await_that(lambda: s.primary() is new, 120, s.describe)
    old.start()
    await_redundancy(s)
    entries = await_last_entries(s, new)
    assert {it["loss"]["kind"] for it in entries} <= {"synchronous", "unknown"}, entries
    assert "released" not in {it["cause"] for it in entries}, entries


@scenario()
def test_status_is_healthy_then_down_then_without_redundancy(s: Cluster) -> None:
    def await_condition(state: str, words: str) -> str:
        def text() -> str | None:
            status = page(s, "status.txt")
            return status if cluster(s)["condition"]["state"] == state and words in " ".join(status.split()) else None

        s.seen[state] = await_that(text, 90, lambda: f"{state}, {words!r}:\n{page(s, 'status.txt')}", every_s=0.5)
        return str(s.seen[state])

    s.seen = {}
    old = s.await_well()
    new = s.other(old)
    await_condition("healthy", ": Yes. Healthy.")
    old.crash()
    down = await_condition("down", "Down: writes are not accepted.")
    after = await_condition(
        "no-redundancy", f"after a successful failover to {new.name}. {new.name} has been the primary"
    )
    assert "former primary" in after and "replica" not in after, after
    warnings = [line for line in (down + after).splitlines() if line.startswith("  ! ")]
    # The hosts' directories may be on a tmpfs.
    assert "Checks:" not in down + after and all("in RAM" in line for line in warnings), down + after
    periods = cluster(s)["periods"]
    assert sum(it["duration-ms"] for it in periods if it["writes"] == "no") > (s.timing["ttl"] - 2) * 1000, periods
    # The wait for initdb is no outage.
    assert next(it["writes"] for it in periods if it["writes"] != "unknown") == "yes", periods
    old.start()
