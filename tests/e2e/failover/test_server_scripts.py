"""The generated scripts' lines for a firewall and a package manager, with the real ufw, apt and dnf on a private host.
The packages are empty, but have the names, releases and paths of the real ones."""

import fcntl
import json
import re
import shlex
import socket
import time

import pytest
import yaml
from contract import built
from contract.releases import LATEST
from framework.network import Network
from framework.paths import POSTGRES_BIN, ROOT
from framework.patroni.host import Host, with_memory
from framework.patroni.options import NEWEST
from framework.process import Process, await_that

pytestmark = pytest.mark.long

ORDERS = "/var/lib/orders"
AUTOMATIC = "/etc/dnf/automatic.conf"


@pytest.fixture
def network():
    with Network("f") as made:
        yield made


@pytest.fixture
def host(network, tmp_path):
    machine = network.machine("pg1", 11)
    made = Host(machine, tmp_path, NEWEST)
    made.machine = machine
    made.shell("""set -e; umask 022; mkdir /var/lib/upper /var/lib/work
        mount -t overlay -o lowerdir=/usr,upperdir=/var/lib/upper,workdir=/var/lib/work overlay /mnt
        mount --bind /usr/local/bin /mnt/local/bin; mount --rbind /mnt /usr
        for it in /run /var/cache /var/log /root; do mount -t tmpfs tmpfs $it; done""")
    yield made
    made.close()


def lines_of(host, options, pattern, name="pg1"):
    """Returns a command that runs the matching lines of a generated script."""
    subnet = host.machine.address.rpartition(".")[0]
    hosts = f"pg1={subnet}.11 pg2={subnet}.12 witness={subnet}.13"
    host.shell(f"cd /var/lib; rm -rf orders; pg-witness new-cluster orders {hosts} {options}")
    lines = [it for it in host.path(f"{ORDERS}/{name}/install.sh").read_text().splitlines() if re.search(pattern, it)]
    assert lines
    return "\n".join(["set -eu", f"cd {ORDERS}/{name}", ". ./functions.sh", *lines])


def prepare(host, steps, options=""):
    """Returns a command that applies only these steps to a generated file."""
    return lines_of(host, options, "^pg-witness prepare patroni.yml$") + f" {steps}"


def run(host, script):
    done = host.shell(script, check=False)
    assert done.returncode == 0, done
    return done.stdout


def test_active_ufw_admits_only_the_other_hosts_and_the_clients(host, network):
    others = {name: network.machine(name, byte) for name, byte in {"pg2": 12, "client": 20, "stranger": 40}.items()}
    script = lines_of(host, f"--clients {network.subnet}.16/28", "^admit ")
    listeners = {port: host.machine.do(lambda port=port: socket.create_server(("", port))) for port in (2222, 5432)}

    def open_ports():
        def connects(port):
            with socket.socket() as client:
                client.settimeout(1)
                return client.connect_ex((host.machine.address, port)) == 0

        return {name: it.do(lambda: list(filter(connects, listeners))) for name, it in others.items()}

    run(host, script)
    assert "ufw allow" not in run(host, "ufw show added"), "an inactive firewall has been changed"
    # Enabling ufw also loads modules and sets kernel parameters, which are not those of this namespace alone.
    run(host, "sed -i '/^IPT_\\(SYSCTL\\|MODULES\\)/d' /etc/default/ufw; ufw logging off; ufw --force enable")
    assert open_ports() == {"pg2": [], "client": [], "stranger": []}
    for _ in range(2):
        run(host, f"export LANGUAGE=fr\n{script}")
        assert open_ports() == {"pg2": [2222, 5432], "client": [5432], "stranger": []}


KEEPALIVE = "/proc/sys/net/ipv4/tcp_keepalive_"


@pytest.mark.parametrize(
    ("preparation", "expected", "printed"),
    [
        ("true", "30 10 3", "Changed"),
        (f"echo 600 > {KEEPALIVE}time", "600 10 3", "Kept"),
        ("echo ' net/ipv4/tcp_keepalive_probes = 9' > /etc/sysctl.d/01-own.conf", "30 10 9", "Kept"),
        ("mount -o bind,ro /proc/sys /proc/sys", "7200 75 9", "Note"),
    ],
)
def test_keepalive_is_shortened_unless_the_operator_has_chosen(host, preparation, expected, printed):
    script = prepare(host, "kernel")
    run(host, f"rm -f /etc/sysctl.conf /etc/sysctl.d/*; {preparation}")
    assert run(host, script).partition(":")[0] == printed
    run(host, script)
    values = dict(zip(("time", "intvl", "probes"), expected.split()))
    assert {name: run(host, f"cat {KEEPALIVE}{name}").strip() for name in values} == values
    saved = re.findall(r"keepalive_(\w+)=(\d+)", run(host, "cat /etc/sysctl.d/*patroni* || true"))
    assert dict(saved) == {name: it for name, it in values.items() if it in ("30", "10", "3")}


def test_manual_has_the_settings_for_a_link_that_flaps(host):
    run(host, prepare(host, "kernel"))
    saved = run(host, "grep -v '^#' /etc/sysctl.d/10-patroni-neighbors.conf").split()
    manual = (ROOT / "src/manual/manual-setup.md").read_text()
    assert len(saved) == 6 and all(f"    {it}\n" in manual for it in saved)
    for name, value in (it.split("=") for it in saved):
        assert run(host, f"sysctl -n {name.replace('*', 'eth0')}").strip() == value


@pytest.mark.parametrize("unplugged_s", [2.2, 7.2])
def test_connection_resumes_as_soon_as_the_link_returns(host, network, unplugged_s):
    """By default, the next ARP request is due 0.8 s later. TCP's next retransmission is due 1 s and 6 s later."""
    run(host, prepare(host, "kernel"))
    peer = network.machine("pg2", 12)
    with (
        peer.do(lambda: socket.create_server(("", 5432))) as listener,
        host.machine.do(lambda: socket.create_connection((peer.address, 5432), 10)) as sender,
        listener.accept()[0] as receiver,
    ):
        host.machine.unplug()
        await_that(lambda: "state DOWN" in run(host, "ip link show eth0"), 10, "the loss of the carrier")
        sender.send(b"x")
        time.sleep(unplugged_s)
        host.machine.plug()
        receiver.settimeout(0.5)
        assert receiver.recv(1) == b"x"


@pytest.mark.parametrize(
    "text",
    [
        "\ufeffpostgresql:\r\n    # é\r\n    listen: localhost,10.0.0.1:5432\r\n",
        "postgresql:\n  bin_name:\n    initdb: x\n  listen: 'localhost, 10.0.0.1'\n",
        '{"postgresql": {"listen": "10.0.0.1", "bin_name": {"initdb": "x"}}}',
        "defaults: &shared\n  bin_name: {initdb: x}\npostgresql:\n  <<: *shared\n",
        "defaults: &shared\n  listen: 10.0.0.1\npostgresql: *shared # é\n",
        "postgresql: &shared\n  listen: 10.0.0.1\nother: *shared\nmerged: {<<: *shared, a: 1}\n",
        "postgresql:\n  bin_name:\n  pre_promote: |+\n    true\n\n",
    ],
)
def test_wrapper_is_named_in_any_layout(host, text):
    script, file = prepare(host, "bin-name"), host.path(f"{ORDERS}/pg1/patroni.yml")
    run(host, f"{script} wrappers")
    file.write_bytes(text.encode())
    assert "Changed" in run(host, script) and not run(host, script)
    edited, before = yaml.safe_load(file.read_bytes())["postgresql"], yaml.safe_load(text)["postgresql"]
    names, own = edited.pop("bin_name"), before.pop("bin_name", None) or {}
    assert edited == before and own.items() <= names.items() and ("é" in file.read_text()) == ("é" in text)
    for tool in ("postgres", "pg_rewind", "pg_basebackup"):
        assert "PostgreSQL" in run(host, f"{POSTGRES_BIN}/{names[tool]} --version")


def test_commands_of_the_previous_manual_install_the_same_files(host):
    """Its page for other systems calls the functions of the script."""
    page = (built.source(LATEST) / "src/manual/getting-started.md").read_text()
    commands = re.findall(r"(?m)^ +(sh -ec '\. \./functions.*)", page)
    resize = re.findall(
        r"sh -ec .*resize_memory'", (built.source(LATEST) / "src/manual/everyday-changes.md").read_text()
    )
    host.shell(f"mkdir /usr/share/pg-witness; cp {ROOT}/src/cli/new_cluster/script/*.sh /usr/share/pg-witness")
    results = []
    for lines in ([*commands, *resize], ["pg-witness prepare patroni.yml memory", "pg-witness prepare patroni.yml"]):
        script = (
            lines_of(host, "", "^set -eu")
            + "\nrm -f /etc/patroni/* /etc/sysctl.d/*; cp patroni.yml /etc/patroni/config.yml\n"
        )
        run(host, script + "\n".join(lines))
        text = run(
            host, f"rm /etc/patroni/config.yml; cksum /etc/patroni/* /etc/sysctl.d/*; cat {ORDERS}/pg1/patroni.yml"
        )
        results.append(re.sub(r"password: .*|SCRAM.*", "", text))
    assert len(commands + resize) == 4 and results[0] == results[1]


def test_running_server_whose_address_is_only_routed_is_exempted(host):
    text = "restapi: {listen: 'a:8008'}\npostgresql:\n  data_dir: /var/lib/data\n"
    text += "  listen: 192.0.2.7:5432\n  connect_address: 192.0.2.7:5432\n"
    host.install("/etc/patroni/config.yml", text, "postgres")
    run(host, "ip route add local 192.0.2.0/24 dev lo; install -D -o postgres /dev/null /var/lib/data/postmaster.pid")
    assert "lacks the address 192.0.2.7" in run(host, "pg-witness wrap-postgres")
    wrapper = f"{POSTGRES_BIN}/{'../' * 10}etc/patroni/postgres"
    start = f"runuser -u postgres -- {wrapper} --version --listen_addresses=192.0.2.7"
    assert "PostgreSQL" in run(host, start)

    run(host, "rm /etc/patroni/not-required")
    assert run(host, "pg-witness wrap-postgres") == ""
    assert "lacks the address 192.0.2.7" in host.shell(start, check=False).stderr


def setups_apt_get():
    (function,) = re.findall(r"(?ms)^locking_apt_get\(\) \(.*?^\)", (ROOT / "tests/setup").read_text())
    return f"set -e; cd {ROOT}/tests\n{function}\nlocking_apt_get update; locking_apt_get install -y /var/lib/mock.deb"


@pytest.mark.parametrize("user", ["script", "setup"])
@pytest.mark.parametrize("lock", ["lib/apt/lists/lock", "lib/dpkg/lock-frontend", "cache/apt/archives/lock"])
def test_busy_apt_is_awaited(host, tmp_path, lock, user):
    control = "Package: mock\nVersion: 1\nArchitecture: all\nMaintainer: a\nDescription: a\n"
    run(
        host,
        f"""set -e; umask 022; rm -rf /etc/apt/sources.list* /etc/apt/apt.conf.d/*; touch /etc/apt/sources.list
        cd /var/lib; mkdir -p apt/lists/partial dpkg/updates dpkg/info /var/cache/apt/archives/partial mock/DEBIAN
        touch dpkg/status; printf {shlex.quote(control)} > mock/DEBIAN/control; dpkg-deb -b mock""",
    )
    script = "package=/var/lib/mock.deb\n" + lines_of(host, "", r'apt-get update|apt.* "\$package"')
    log = tmp_path / "apt.log"
    with host.path(f"/var/{lock}").open("w") as held:
        fcntl.lockf(held, fcntl.LOCK_EX)
        waiting = Process(["bash", "-c", script if user == "script" else setups_apt_get()], log, host.machine)
        await_that(lambda: "Waiting up to" in log.read_text() or not waiting.alive(), 60, log.read_text)
        assert waiting.alive(), log.read_text()
    await_that(lambda: not waiting.alive(), 60, log.read_text)
    assert waiting.exit_status == 0 and "installed" in run(host, "dpkg -s mock"), log.read_text()
    failed = host.shell(script.replace("mock.deb", "absent.deb"), check=False)
    assert failed.returncode == 1 and "absent.deb" in failed.stderr, failed


@pytest.mark.parametrize(
    ("memory_mb", "limit_mb", "disk_gb", "expected"),
    [
        (1024, None, 10, "128MB 768MB 64MB 115 1GB 1GB 2560MB"),
        (16384, None, 40, "3968MB 12288MB 1024MB 515 2GB 2GB 10240MB"),
        (16384, 4096, 40, "896MB 3072MB 256MB 143 2GB 2GB 10240MB"),
        (1 << 20, None, 9000, "8192MB 786432MB 1024MB 515 4GB 4GB 2304000MB"),
    ],
)
def test_server_is_sized_by_its_memory_its_cgroup_and_its_disk(host, memory_mb, limit_mb, disk_gb, expected):
    script = lines_of(host, "--postgresql 17", "^pg-witness prepare(?!.*etcd3)")
    limit = limit_mb << 20 if limit_mb else "max"
    run(
        host,
        f"""set -e; {with_memory(memory_mb, "/var/lib/meminfo")}; mkdir -p /var/lib/postgresql
        mount -t tmpfs -o size={disk_gb}g tmpfs /var/lib/postgresql; mount -t tmpfs tmpfs /sys/fs/cgroup
        mkdir /sys/fs/cgroup/memory; echo {limit} | tee /sys/fs/cgroup/memory.max /sys/fs/cgroup/memory/memory.limit_in_bytes""",
    )
    assert " ".join(re.findall(r" = (\w+)", run(host, script))) == expected
    file = host.path(f"{ORDERS}/pg1/patroni.yml")
    sized = file.read_text()
    run(host, script)
    assert file.read_text() == sized


def test_edited_values_stay(host):
    script, file = lines_of(host, "", "^pg-witness prepare(?!.*etcd3)"), host.path(f"{ORDERS}/pg1/patroni.yml")
    file.write_text(file.read_text().replace("max_slot_wal_keep_size: 4GB", "max_slot_wal_keep_size: 77GB"))
    run(host, f"pg-witness config set {ORDERS}/pg1/patroni.yml postgresql.bin_name.pg_rewind=own")
    host.install("/etc/patroni/pg_basebackup", "own")
    assert run(host, script).count("Kept: your") == 2
    assert "size: 77GB" in file.read_text() and "pg_rewind: own" in file.read_text()
    assert host.path("/etc/patroni/pg_basebackup").read_text() == "own"


def test_installed_file_is_recognized_in_utf_16(host):
    script = lines_of(host, "", "^set -eu") + "\nis_installed"
    text = host.path(f"{ORDERS}/pg1/pg-witness.json").read_text()
    for saved, status in ((text, 0), (re.sub("[0-9a-f]{32}", "other", text), 1)):
        host.path("/etc/pg-witness/config").write_bytes(saved.encode("utf-16"))
        assert host.shell(script, check=False).returncode == status


def test_binary_of_a_container_edits_the_files_of_its_host(host):
    """A process that waits for its input stands in for the container."""
    script = lines_of(host, "--witness container", "^set -eu", "witness")
    engine = "#!/bin/sh\ncase $3 in *Running*) echo true ;; *) cat /var/lib/pid ;; esac\n"
    host.install("/usr/local/bin/docker", engine, mode="755")
    config = json.loads(host.path(f"{ORDERS}/witness/pg-witness.json").read_text())
    (own,) = config["clusters"]
    config["clusters"].insert(0, {**own, "name": "first", "self_addr": "10.0.0.1:2223"})
    host.install("/etc/pg-witness/config", json.dumps(config))
    run(
        host,
        f"""{script}; mv /usr/local/bin/pg-witness /var/lib/contained; mkfifo /var/lib/input
        /var/lib/contained config set /dev/null key < /var/lib/input 2>/dev/null & echo $! > /var/lib/pid
        exec 8> /var/lib/input; await 10 cmp /proc/$!/exe /var/lib/contained; is_installed
        scope=orders; . {ROOT}/src/cli/new_cluster/replacement/member.sh; find_own {own["self_addr"]}; is_shared
        echo new | document set "$config" "${{cluster}}password" """,
    )
    own["password"] = "new"
    assert json.loads(host.path("/etc/pg-witness/config").read_text()) == config


def test_older_binary_is_refused_before_a_change(host):
    script = lines_of(host, "", "^require_editor")
    run(host, script)
    host.path("/usr/local/bin/pg-witness").write_bytes(built.program(LATEST).read_bytes())
    assert "upgrade it first" in host.shell(script, check=False).stderr


def test_added_site_reports_tls_that_differs_from_the_shared_settings(host):
    prelude = lines_of(host, "", "^set -eu", "witness")
    script = """
        . ./site.sh; report() { report_shared_tls "$1" | cut -d ' ' -f 4-6 | grep . || echo same; }
        echo '{}' > /etc/pg-witness/config; report false; report true
        echo '{"probe": {"sslrootcert": "shared.crt"}}' > /etc/pg-witness/config; report false
        echo first > shared.crt; echo second > ca.crt; report true
        cat ca.crt >> shared.crt; report true"""
    assert run(host, prelude + script) == "same\nhas --tls, but\nlacks --tls, but\nhas a CA\nsame\n"


def test_copy_of_another_installed_host_is_refused(host):
    script = lines_of(host, "", "^require_own_files ", "pg2")
    for name, status in {"pg2": 0, "pg1": 1}.items():
        run(host, f"install -D {ORDERS}/{name}/pg-witness.json /etc/pg-witness/config")
        done = host.shell(script, check=False)
        assert (done.returncode, "is a copy of that host" in done.stderr) == (status, bool(status)), done


@pytest.mark.parametrize("layout", [{"indent": 4}, {"indent": "\t", "sort_keys": True}, {"separators": (",", ":")}])
def test_site_is_read_in_any_layout(host, layout):
    script = lines_of(host, "--tls", "^set -eu", "witness") + "\n. ./site.sh; print_cluster"
    file = host.path(f"{ORDERS}/witness/pg-witness.json")
    config = {"notify": {"http": [{"url": "http://a/clusters"}]}, **json.loads(file.read_text())}
    config["clusters"][0]["password"] = 'a"}]{\\'
    file.write_bytes(("\ufeff" + json.dumps(config, **layout).replace("\n", "\r\n")).encode())
    assert [json.loads(run(host, script))] == config["clusters"]


def test_container_gets_its_files_if_install_rejects_a_uid_without_a_name(host):
    """The Rust coreutils 0.8 do that."""
    strict = '#!/bin/sh\ncase " $* " in *" -o "[0-9]*) exit 1 ;; esac\nexec /usr/bin/install "$@"\n'
    host.install("/usr/local/bin/install", strict, mode="755")
    commands = [lines_of(host, "--witness container", "^add ", "witness")]
    for file in ("src/manual/installing.md", "image/compose-new-cluster.yml"):
        commands += re.findall(r"install -D .*65532.*", (ROOT / file).read_text())
    assert len(commands) == 3
    for command in commands:
        run(host, f"rm -r /etc/pg-witness; cd {ORDERS}; cp witness/pg-witness.json witness.yml\n{command}")
        assert set(run(host, "stat -c %u:%a /etc/pg-witness/*").split()) == {"65532:600"}, command


class Rhel:
    """Makes a host use dnf, with the repositories `pgdg` and `appstream`."""

    def __init__(self, host):
        self.host = host
        run(
            host,
            f"""set -e; umask 022; rm -f /usr/bin/apt-get {AUTOMATIC}; mkdir -p /etc/yum.repos.d /etc/dnf/vars
            echo 10 > /etc/dnf/vars/releasever
            printf '%s\\n' '[main]' best=True gpgcheck=0 plugins=0 metadata_expire=0 > /etc/dnf/dnf.conf""",
        )

    def publish(self, repository, name, version, release="1.el10", path=None, configuration=None):
        path = path or f"/usr/share/{name}/file"
        spec = [
            *(f"Name: {name}", f"Version: {version}", f"Release: {release}"),
            *("Summary: a", "License: a", "BuildArch: noarch", "AutoReqProv: no", "%description", "%install"),
            f"printf '{configuration or version}' | install -D -m 644 /dev/stdin %{{buildroot}}{path}",
            *("%files", f"%config(noreplace) {path}" if configuration else path),
        ]
        self.host.install("/var/lib/mock.spec", "\n".join(spec) + "\n")
        directory = f"/var/lib/{repository}"
        run(
            self.host,
            f"""set -e; rpmbuild --quiet -bb -D '_rpmdir {directory}' -D '__os_install_post %nil' /var/lib/mock.spec
            createrepo_c -q {directory}; rm -rf /var/cache/dnf
            printf '%s\\n' [{repository}] name=a baseurl=file://{directory} > /etc/yum.repos.d/{repository}.repo""",
        )

    def publish_postgresql(self, version, red_hats_release=None):
        for part in ("server", "contrib"):
            name = f"postgresql18-{part}"
            if red_hats_release:
                self.publish("appstream", name, version, red_hats_release, f"/usr/bin/postgres-{part}")
            else:
                self.publish("pgdg", name, version, "1PGDG.rhel10.2", f"/usr/pgsql-18/bin/{part}")

    def publish_dnf_automatic(self):
        text = r"[commands]\napply_updates = no\n[emitters]\nemit_via = stdio\n[base]\ndebuglevel = 1\n"
        self.publish("appstream", "dnf-automatic", "4", path=AUTOMATIC, configuration=text)

    def installed(self, name="postgresql18-server"):
        return run(self.host, f"rpm -q --qf '%{{VERSION}}-%{{RELEASE}}' {name}")

    def excluded_from_automatic_updates(self):
        program = (
            "import dnf, dnf.automatic.main as it; conf = dnf.conf.Conf(); conf.excludepkgs = ['own']; "
            "it.AutomaticConfig().update_baseconf(conf); print(*sorted(conf.excludepkgs))"
        )
        return run(self.host, f"/usr/bin/python3 -c {shlex.quote(program)}").strip()


def dnf_lines(host):
    return lines_of(host, "--os rhel-10 --postgresql 18", r"^dnf.* postgresql|^exclude_from")


def test_only_a_manual_upgrade_replaces_postgresql_and_only_by_pgdgs(host):
    rhel, script = Rhel(host), dnf_lines(host)
    rhel.publish_postgresql("18.3")
    rhel.publish_postgresql("18.3", "1.el10_2")
    rhel.publish_dnf_automatic()
    rhel.publish("appstream", "other", "1")
    run(host, f"{script}\ndnf install -y other dnf-automatic")
    assert "apply_updates" in host.path(AUTOMATIC).read_text() and not host.path(f"{AUTOMATIC}.rpmnew").exists()

    rhel.publish_postgresql("18.4")
    rhel.publish_postgresql("18.5", "2.el10_2")
    rhel.publish("appstream", "other", "2")
    run(host, script)
    run(host, "/usr/bin/python3 -c 'import dnf.automatic.main as it; exit(it.main([\"--installupdates\"]))'")
    assert (rhel.installed(), rhel.installed("other")) == ("18.3-1PGDG.rhel10.2", "2-1.el10")
    run(host, "dnf upgrade -y")
    assert rhel.installed() == "18.4-1PGDG.rhel10.2"


@pytest.mark.parametrize(
    ("text", "kept"),
    [
        (None, "own"),
        ("[base]\ndebuglevel = 1", "own"),
        ("[base]\nexcludepkgs=kernel*\n", "kernel* own"),
        ('[base]\nexcludepkgs = "kernel* grub*"\n', "grub* kernel* own"),
        ("[base]\nexclude = kernel*\n", "kernel* own"),
        ("[base]\nexcludepkgs = postgresql*-devel\n", "own"),
    ],
)
def test_dnf_automatic_reads_the_exclusion_beside_the_operators(host, text, kept):
    """No repository has dnf-automatic here, which must not prevent the exclusion."""
    rhel, script = Rhel(host), lines_of(host, "--os rhel-9", "^exclude_from_automatic")
    if text:
        host.install(AUTOMATIC, text)
    for _ in range(2):
        run(host, script)
        assert rhel.excluded_from_automatic_updates().removesuffix(" postgresql*-devel") == f"{kept} postgresql*"
