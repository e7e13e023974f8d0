"""The script of a conversion's first server, with each of its commands failing in turn.

PostgreSQL is real. apt, systemd, Patroni and the DCS are stand-ins, because the script runs hundreds of times.
`tests/release/packages/test_mistakes.py` reboots a host with systemd on either side of the handover."""

import re

import pytest
from framework import paths
from framework.patroni import layouts
from framework.patroni.cluster import await_that
from framework.patroni.host import PATRONI_CONFIG
from framework.patroni.options import LIGHT
from framework.patroni.scenario import scenario
from framework.process import Process

from .test_conversion_plan import DATA, host, plan, server  # noqa: F401

STATE, UNITS = "/var/lib/state", "/etc/systemd/system"
OWN_UNIT = f"postgresql@{paths.POSTGRES_MAJOR}-main.service"
#: Precedes each program in the PATH, and fails if its call has the number $FAILING. The programs of a pipeline run concurrently.
SHIM = f"""#!/bin/sh
PATH=${{PATH#*:}}
echo "$$ ${{0##*/}}" >> {STATE}/calls
number=0
while read -r pid name; do number=$((number + 1)); [ "$pid" != $$ ] || break; done < {STATE}/calls
[ $number != "$FAILING" ] || {{ echo "${{0##*/}} $*" > {STATE}/failed; exit 2; }}
exec "${{0##*/}}" "$@"
"""
STAND_INS = {
    "apt-get": "",
    "sleep": "",
    "systemctl": f"""case $* in
        *is-active*) exit 3 ;;
        show*) cat {STATE}/started 2>/dev/null || echo 0 ;;
        'enable patroni') touch {STATE}/enabled ;;
        'enable --now patroni') touch {STATE}/enabled; [ ! -e {PATRONI_CONFIG} ] || echo 7 > {STATE}/started ;;
        disable*) rm {STATE}/enabled ;;
        esac""",
    "pg-witness": f"case $* in *initialize) cat {STATE}/started 2>/dev/null || true ;; *get*) test -e {STATE}/started ;; esac",
}
LISTEN = "import signal, socket; port = socket.create_server(('', 8008)); signal.pause()"
FILES = f"/etc/patroni {UNITS}/patroni* {UNITS}/{OWN_UNIT}.d /etc/apt/apt.conf.d/52patroni /etc/sysctl.d/*patroni*"


def prepare(host, tmp_path):  # noqa: F811
    host.shell(f"""set -e; umask 022; echo 0::/system.slice/{OWN_UNIT} > /var/lib/cgroup
        mount --bind /var/lib/cgroup /proc/$(head -n 1 {DATA}/postmaster.pid)/cgroup
        mount -t tmpfs tmpfs /root; id pg-witness || useradd --system pg-witness; sed -i '/^postgres:/s|[^:]*$|/bin/false|' /etc/passwd""")
    assert plan(host).returncode == 0
    host.shell("""set -e; umask 022; cd /var/lib; mkdir shims; touch orders/pg-witness_1_$(dpkg --print-architecture).deb
        mount -t tmpfs tmpfs /opt; mkdir -p /opt/patroni/bin; rm /usr/local/bin/patroni*
        mv orders generated""")
    # The script edits YAML with Patroni's interpreter.
    host.install("/opt/patroni/bin/patroni", "#!/bin/true\n", mode="755")
    for name, script in STAND_INS.items():
        host.install(f"/usr/local/bin/{name}", f"#!/bin/sh\n{script}\n", mode="755")
    host.install("/var/lib/shim", SHIM, mode="755")
    host.shell("for it in /usr/local/bin/* /usr/bin/* /usr/sbin/*; do echo ${it##*/}; done > /var/lib/programs")
    for name in set(host.path("/var/lib/programs").read_text().split()):
        host.path(f"/var/lib/shims/{name}").symlink_to("../shim")
    # The port stands for that of Patroni, so the script must not find it in use.
    Process(["/usr/bin/python3", "-c", LISTEN], tmp_path / "port", host.machine)
    host.shell("sed -i '/^ *require_free_ports/s/ 8008//' /var/lib/generated/pg1/install.sh")


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_exactly_one_unit_starts_postgresql_after_any_failure(server, tmp_path):  # noqa: F811
    def install(failing):
        shims = "" if failing is None else f"FAILING={failing} PATH=/var/lib/shims:$PATH"
        return server.shell(f"{shims} /bin/sh /var/lib/orders/pg1/install.sh", check=False)

    def reset():
        server.shell(
            f"cd /var/lib; rm -rf {STATE} {FILES} /etc/pg-witness orders; mkdir {STATE}; cp -a generated orders"
        )

    def installed():
        return server.shell(
            f"grep -r --exclude='*.tar' '' {FILES} /etc/pg-witness | sort; ls {STATE}/enabled {STATE}/started"
        ).stdout

    def is_started_at_boot(unit_files):
        conditions = re.findall(r"ConditionPathExists=(!?)(.*)", server.shell(f"cat {unit_files}", check=False).stdout)
        return all(server.path(path).exists() != bool(negation) for negation, path in conditions)

    prepare(server, tmp_path)
    reset()
    assert (done := install(0)).returncode == 0, done
    calls, complete, outcomes = len(server.path(f"{STATE}/calls").read_text().splitlines()), installed(), set()
    for number in range(1, calls + 1):
        reset()
        done = install(number)
        failure = server.path(f"{STATE}/failed").read_text(), done.stderr
        by_patroni = server.path(f"{STATE}/enabled").exists() and server.path(PATRONI_CONFIG).exists()
        assert by_patroni != is_started_at_boot(f"{UNITS}/{OWN_UNIT}.d/*.conf"), failure
        assert by_patroni or not server.path(f"{STATE}/started").exists(), failure
        if done.returncode != 0:
            outcomes.add(by_patroni)
            assert ("Only Patroni can start" in done.stderr) == by_patroni, failure
            done = install(None)
            assert done.returncode == 0, (failure, done)
        assert installed() == complete, failure
    print(f"{calls} commands have failed in turn")
    assert outcomes == {False, True}


@scenario(**LIGHT, formed=False)
def test_plan_removes_a_physical_slot_only_with_its_command(s):
    first = layouts.start_single_server(s, paths.POSTGRES_BIN)
    s.query(first, "SELECT pg_create_physical_replication_slot('former', true)", "postgres")
    layouts.convert(s)

    def counts():
        return {
            s.query(node, "SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'former'")
            for node in s.nodes.values()
        }

    await_that(lambda: counts() == {"1"}, 60, counts)
    s.patronictl(*re.search(r"The slot former .* run: patronictl (.*)", s.printed)[1].split())
    await_that(lambda: counts() == {"0"}, 60, counts)
