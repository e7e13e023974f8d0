"""The status and the history name the event that has really occurred."""

import json

from framework.patroni.administration import await_redundancy
from framework.patroni.cluster import Cluster, await_that
from framework.patroni.early_release import hosts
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
    old.start()


@scenario()
def test_stopped_standby_is_not_blamed_on_a_tag(s: Cluster) -> None:
    standby = s.other(s.await_well())
    standby.patroni.stop()

    def is_down() -> bool:
        verdict = cluster(s)["failover"]
        assert "Remove the tag" not in (verdict["remedy"] or ""), verdict
        return "has been down" in verdict["sentence"] and verdict["remedy"].startswith(
            f"Start Patroni on {standby.name}"
        )

    await_that(is_down, 60, lambda: page(s, "status.txt"), every_s=0.2)
    standby.patroni.start()
