"""The commands of the page `daily-use.md`, on the README's cluster."""

from framework.patroni import services
from framework.patroni.administration import README, await_redundancy, await_status
from framework.patroni.runbook import blocks
from framework.patroni.scenario import scenario

PAGE = "daily-use.md"


def follow(s, page, heading, steps=None):
    hosts = {"PRIMARY": s.primary(), "STANDBY": s.standby()}
    for block in blocks(page, heading):
        for role in block.hosts if steps is None or block.step in steps else ():
            services.run(s, hosts[role], " && ".join(block.lines))


@scenario(**README)
def test_daily_use(s):
    await_redundancy(s)
    first = s.primary()
    follow(s, PAGE, "Switchover")
    assert s.await_well() is not first

    follow(s, PAGE, "Pausing the failover", [1])
    await_status(s, "No. .*paused")
    follow(s, PAGE, "Pausing the failover", [2])

    postmasters = {it.postgres.postmaster() for it in s.nodes.values()}
    follow(s, PAGE, "Restarting PostgreSQL")
    assert s.await_well() is first and not postmasters & {it.postgres.postmaster() for it in s.nodes.values()}

    follow(s, PAGE, "Shutting the cluster down")
    await_redundancy(s)
    assert s.primary() is first
