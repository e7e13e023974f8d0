"""Servers of different sizes in one cluster. `test_server_scripts.py` has the table of sizes."""

from framework.patroni import replacement, services
from framework.patroni.administration import PAGE, README, Clients, await_redundancy, cut_power, sql, status
from framework.patroni.cluster import await_that
from framework.patroni.host import with_memory
from framework.patroni.options import Addon
from framework.patroni.runbook import blocks
from framework.patroni.scenario import scenario

MEMORY_MB = {"pg1": 16384, "pg2": 1024}
BUFFERS = {"pg1": "3968MB", "pg2": "128MB"}


class Unequal(Addon):
    def prepare_host(self, member):
        if member.name in MEMORY_MB:
            member.host.shell(with_memory(MEMORY_MB[member.name], "/var/lib/meminfo"))

    def customize(self, patroni, node):
        """Either server can create the database, and the larger one is the harder case."""
        if node.name == "pg1":
            self.parameters = patroni["bootstrap"]["dcs"]["postgresql"]["parameters"]
        patroni["bootstrap"]["dcs"]["postgresql"]["parameters"] = self.parameters


def buffers(s):
    return {name: sql(node, "SHOW shared_buffers") for name, node in s.nodes.items()}


@scenario(**{**README, "addons": (Clients, Unequal)})
def test_each_server_keeps_its_size_through_failovers_and_new_copies(s):
    assert buffers(s) == BUFFERS and int(sql(s.nodes["pg2"], "SHOW max_connections")) >= 500
    for _ in range(2):
        cut_power(s)
        await_redundancy(s)
        assert buffers(s) == BUFFERS
    assert not any("differs from the primary" in status(it) for it in s.members.values())

    # The second disk is too small for the limits of the first.
    s.apply({"postgresql": {"parameters": {"max_slot_wal_keep_size": "900GB"}}})
    check = f"cd {s.generated}/pg2; . ./functions.sh; check_disk"
    warning, remedy = s.nodes["pg2"].host.shell(check).stderr.splitlines()
    s.nodes["pg2"].host.shell(remedy)
    assert warning.startswith("Warning:") and not s.nodes["pg2"].host.shell(check).stderr

    s.patronictl("reinit", "--force", "--wait", "stereo", s.standby().name)
    await_redundancy(s)
    assert buffers(s) == BUFFERS

    s.apply({"postgresql": {"parameters": {"maintenance_work_mem": "77MB"}}})
    await_that(lambda: all(sql(it, "SHOW maintenance_work_mem") == "77MB" for it in s.nodes.values()), 30, s.describe)


@scenario(**{**README, "addons": (Clients, Unequal)})
def test_successor_and_resized_host_get_their_own_size(s):
    await_redundancy(s)
    large, small = s.nodes["pg1"], s.nodes["pg2"]
    if s.primary() is small:
        s.switch_over(small, large)
        await_redundancy(s)
    small.isolate("unplug")
    await_that(lambda: "has been down" in status(large), 90, s.describe, every_s=1)
    new, directory = replacement.replace(s, small, is_moved=True)
    assert sql(new, "SHOW shared_buffers") == "128MB" and not list(directory.glob("*/*.tar"))

    new.host.shell(with_memory(4608, "/var/lib/more"))
    for block in blocks(PAGE, "Resizing a host"):
        services.run(s, new, " && ".join(block.lines))
    assert sql(new, "SHOW shared_buffers") == "1GB"
