"""`pg-witness maintain` on the README's cluster. `tests/release/packages/test_sundays.py` runs it under systemd."""

import json
import os
import pty
import signal
import subprocess
from itertools import pairwise

from framework import clock
from framework.patroni import services
from framework.patroni.administration import await_redundancy, status
from framework.patroni.options import LIGHT
from framework.patroni.scenario import ANY_ROLE, scenario

RECOMMENDED = {**LIGHT, "fast_failover": True, "stall_failover": True}
LOCK = "/pg-witness/updating"


def lock(member):
    return member.host.shell(f"pg-witness dcs get --if-exists {LOCK}").stdout.strip()


def interruptions(s, since):
    s.proxied.await_writes(3)
    ends = [write.end for write in s.proxied.acknowledged() if write.end > since]
    return [round(later - earlier, 1) for earlier, later in pairwise(ends) if later - earlier > 1.5]


def await_file(s, name):
    services.await_served(s, (s.folder / name).exists, 120, name)


def until(name):
    """Returns a command that waits for the test to create a file."""
    return f"touch began; until [ -e {name} ]; do sleep 0.1; done"


@scenario(**RECOMMENDED, raft_leader=ANY_ROLE)
def test_all_hosts_at_once_take_turns(s):
    await_redundancy(s)
    began, hosts = clock.now(), list(s.members.values())
    work = "echo $0 >> turns; systemctl restart pg-witness; pg-witness status --wait 3 >/dev/null; echo $0 >> turns"
    results = services.finish(
        s, *(services.begin(s, it, f"pg-witness maintain -- sh -c '{work}' {it}") for it in hosts)
    )
    assert all(it.returncode == 0 for it in results), results
    turns = (s.folder / "turns").read_text().split()
    assert turns[::2] == turns[1::2] and len(set(turns)) == 3
    gaps = interruptions(s, began)
    assert len(gaps) <= sum("Switching over" in it.stdout for it in results) <= 2 and all(it < 8 for it in gaps), gaps
    assert not lock(s.witness)
    s.seen = {"turns": turns[::2], "interruptions_s": gaps}


@scenario(**RECOMMENDED)
def test_lock_lasts_until_a_rebooted_host_is_back(s):
    await_redundancy(s)
    standby, began = s.standby(), clock.now()
    services.run(s, standby, "pg-witness maintain --reboot")
    assert not standby.store.running
    s.endure(s.timing["ttl"] + 5)
    standby.store.start()
    services.await_served(s, standby.votes, 60, s.describe)
    # The witness is not needed for the quorum now, but Patroni has not returned.
    refused = services.attempt(s, s.witness, "pg-witness maintain --wait 25 -- touch ran")
    assert refused.returncode == 3 and f"{standby.raft_address} holds the lock" in refused.stderr, refused
    standby.patroni.start()
    services.run(s, s.witness, "pg-witness maintain --wait 90 --reboot")
    assert lock(standby) == f"{s.witness.raft_address} rebooting"
    s.witness.start()
    services.await_served(s, lambda: not lock(standby), 60, s.describe)
    assert not interruptions(s, began) and not (s.folder / "ran").exists()


@scenario(**RECOMMENDED)
def test_witness_waits_for_the_lock_through_a_brief_loss_of_its_quorum(s):
    """The same happens during the election that follows the restart of a Raft leader."""
    await_redundancy(s)
    holder = services.begin(s, s.standby(), f"pg-witness maintain -- sh -c '{until('continue')}'")
    await_file(s, "began")
    s.witness.isolate("reject")
    services.await_served(s, lambda: '"quorum":false' in s.witness.get("status.json"), 30, s.describe)
    waiter = services.begin(s, s.witness, "pg-witness maintain -- test -e continue")
    s.endure(4)
    s.witness.rejoin()
    services.await_served(s, s.leadership, 30, s.describe)
    (s.folder / "continue").touch()
    results = services.finish(s, holder, waiter)
    assert all(it.returncode == 0 for it in results), results


@scenario(**RECOMMENDED)
def test_host_returns_without_a_reboot_after_a_failure(s):
    await_redundancy(s)
    primary, standby = s.primary(), s.standby()
    mistyped = services.attempt(s, primary, "pg-witness maintain -- apt-gte upgrade")
    assert mistyped.returncode == 1 and "apt-gte: command not found" in mistyped.stderr and s.primary() is primary

    failed = services.attempt(s, standby, "pg-witness maintain --reboot -- sh -c 'systemctl stop pg-witness; exit 7'")
    assert failed.returncode == 1 and "exit status: 7" in failed.stderr and "is back" in failed.stdout, failed
    assert s.await_well() is primary and not lock(primary)

    # The witness fails during the command, so a reboot would end the quorum.
    running = services.begin(s, standby, f"pg-witness maintain --reboot -- sh -c '{until('lost')}'")
    await_file(s, "began")
    s.witness.stop()
    (s.folder / "lost").touch()
    services.await_served(s, lambda: standby.patroni.running, 90, s.describe)
    s.witness.start()
    (done,) = services.finish(s, running)
    assert done.returncode == 1 and "not rebooted. stereo would lose its quorum" in done.stderr, done
    assert not s.was_demoted()


@scenario(**RECOMMENDED)
def test_command_survives_a_hangup_and_a_time_limit(s):
    await_redundancy(s)
    standby = s.standby()
    services.install(standby)
    work = f"set -e; {until('continue')}; echo output; echo errors >&2; touch ended"
    env = ("env", "--default-signal=HUP", "PATH=/usr/local/bin:/usr/bin:/bin")
    for prefix, end in (("setsid --ctty --wait", os.close), ("timeout 1000", None)):
        terminal, child = pty.openpty()
        line = f"cd {s.folder}; rm -f began continue ended; exec {prefix} pg-witness maintain -- sh -c '{work}'"
        process = subprocess.Popen(
            [*standby.machine.enter, *env, "sh", "-c", line],
            stdin=child,
            stdout=child,
            stderr=child,
        )
        os.close(child)
        services.await_served(s, lambda: not standby.patroni.running and (s.folder / "began").exists(), 90, line)
        # At its limit, timeout sends the same signal to its process group.
        end(terminal) if end else process.terminate()
        s.endure(2)
        (s.folder / "continue").touch()
        services.await_served(s, lambda process=process: process.poll() is not None, 120, line)
        assert (s.folder / "ended").exists() and standby.patroni.running and not lock(standby)
        if not end:
            os.close(terminal)


@scenario(**RECOMMENDED)
def test_only_the_witness_proceeds_beside_a_pause_or_a_dark_site(s):
    await_redundancy(s)
    primary, standby = s.primary(), s.standby()

    def assert_refused(member, why):
        done = services.attempt(s, member, "pg-witness maintain --wait 3 --reboot -- touch ran")
        assert done.returncode == 3 and "nothing was changed" in done.stderr and why in done.stderr, done
        assert not (s.folder / "ran").exists() and not lock(primary)

    restart = "pg-witness maintain --wait 60 -- systemctl restart pg-witness"
    s.patronictl("pause", "--wait")
    for server in (primary, standby):
        assert_refused(server, "paused")
    services.run(s, s.witness, restart)
    s.patronictl("resume", "--wait")

    s.witness.stop()
    for server in (primary, standby):
        assert_refused(server, "No. ")
    s.witness.start()
    services.run(s, s.witness, "pg-witness status --wait 60")
    standby.stop()
    assert_refused(s.witness, "would lose its quorum")
    assert not s.was_demoted()

    primary.stop()
    services.await_served(s, lambda: '"quorum":false' in s.witness.get("status.json"), 30, s.describe)
    hurried = services.attempt(s, s.witness, "pg-witness maintain --wait 3 -- touch ran")
    assert hurried.returncode == 3 and "has no quorum" in hurried.stderr and not (s.folder / "ran").exists(), hurried
    services.run(s, s.witness, restart)
    services.run(s, s.witness, "pg-witness maintain --wait 60 --reboot")
    assert not s.witness.store.running
    s.witness.start()
    primary.start()
    standby.start()
    services.run(s, s.witness, "pg-witness status --wait 120")


def notes(member):
    (cluster,) = json.loads(member.host.shell("pg-witness status --json", check=False).stdout)["status"]["clusters"]
    return {it["reason"]: it["text"] for it in cluster["notes"]}


def await_alarm(s, text):
    """Waits until the witness has an alarm about maintenance with this text, or has none."""

    def has_it():
        found = notes(s.witness).get("maintenance-failed", "")
        return text in found if text else not found

    services.await_served(s, has_it, 120, lambda: str(notes(s.witness)))


@scenario(**RECOMMENDED)
def test_failed_update_is_an_alarm_and_prevents_the_switchover(s):
    await_redundancy(s)
    primary, standby = s.primary(), s.standby()
    assert services.attempt(s, standby, "pg-witness maintain -- false").returncode == 1
    await_alarm(s, f"The maintenance of {standby.name} has failed: “false has failed")
    services.run(s, standby, "pg-witness maintain && pg-witness maintain --keep-patroni -- true")
    refused = services.attempt(s, primary, "pg-witness maintain --wait 15 -- true")
    assert refused.returncode == 3 and f"update of {standby.name} has not completed" in refused.stderr, refused
    assert "WARNING - Yes." in services.attempt(s, s.witness, "pg-witness status --nagios").stdout

    running = services.begin(s, standby, f"pg-witness maintain -- sh -c '{until('continue')}'")
    await_file(s, "began")
    wait = f"Wait until the maintenance of {standby.name} has ended"
    for member in s.members.values():
        services.await_served(s, lambda it=member: wait in status(it), 30, lambda it=member: status(it))
        assert {"maintenance", "maintenance-failed"} <= set(notes(member))
        assert member.host.shell("pg-witness status --nagios", check=False).returncode == 1
    (s.folder / "continue").touch()
    assert services.finish(s, running)[0].returncode == 0
    await_alarm(s, f"The maintenance of {primary.name} has failed: “nothing was changed")
    services.run(s, primary, "pg-witness maintain -- true")
    await_alarm(s, "")
    assert "which pg-witness maintain requested" in services.run(s, s.witness, "pg-witness history")


@scenario(**RECOMMENDED)
def test_only_a_run_with_work_interrupts_and_only_a_broken_host_blocks(s):
    await_redundancy(s)
    primary, standby = s.primary(), s.standby()
    assert "needs no maintenance" in services.run(s, primary, "pg-witness maintain --reboot --unless true -- false")
    assert services.attempt(s, primary, "pg-witness maintain -- apt-gte upgrade").returncode == 1
    holder = services.begin(s, standby, f"pg-witness maintain -- sh -c '{until('continue')}'")
    await_file(s, "began")
    assert services.attempt(s, primary, "timeout --preserve-status 5 pg-witness maintain -- true").returncode == 3
    (s.folder / "continue").touch()
    services.finish(s, holder)
    assert s.primary() is primary and "maintenance-failed" not in notes(s.witness)

    problem = "echo a source is dead >&2; exit 113"
    assert services.attempt(s, standby, f"pg-witness maintain -- sh -c '{problem}'").returncode == 1
    await_alarm(s, f"The maintenance of {standby.name} has failed: “a source is dead")
    needless = services.attempt(s, standby, f"pg-witness maintain --unless '{problem}' -- false")
    assert needless.returncode == 1 and "needs no maintenance" in needless.stdout, needless
    assert "Switching over" in services.run(s, primary, "pg-witness maintain --unless false -- true")
    # A run follows a failed one, whatever the check says.
    assert "Running the command" in services.run(s, standby, "pg-witness maintain --unless true -- true")
    await_alarm(s, "")


@scenario(**RECOMMENDED)
def test_booted_server_without_patroni_loses_its_excuse(s):
    await_redundancy(s)
    standby = s.standby()
    services.run(s, standby, "pg-witness maintain --reboot")
    standby.store.start()
    booted = clock.now()

    def await_state(state):
        services.await_served(s, lambda: f" {state} - " in status(s.witness, "--nagios"), 120, s.describe)

    await_state("WARNING")
    await_state("CRITICAL")
    assert clock.now() - booted > 60 and f"Start Patroni on {standby}" in status(s.witness)
    standby.patroni.start()


@scenario(**RECOMMENDED)
def test_witness_outlasts_a_site_that_goes_dark_and_reports_its_result_later(s):
    await_redundancy(s)
    running = services.begin(s, s.witness, f"pg-witness maintain -- sh -c '{until('dark')}'")
    await_file(s, "began")
    s.witness.isolate("drop")
    began = clock.now()
    (s.folder / "dark").touch()
    (done,) = services.finish(s, running)
    assert done.returncode == 0 and clock.now() - began < 90, done
    s.witness.rejoin()

    def keys():
        return services.attempt(s, s.primary(), "pg-witness dcs list /").stdout

    services.await_served(s, lambda: "/leader" in (found := keys()) and "maintenance/" not in found, 90, keys)


@scenario(**RECOMMENDED)
def test_terminal_that_is_lost_but_stays_open_blocks_nothing(s):
    """sudo-rs sends SIGHUP, and neither reads nor closes the terminal."""
    await_redundancy(s)
    standby, (terminal, child) = s.standby(), pty.openpty()
    services.install(standby)
    work = "read answer; echo $answer $PPID > new; mv new began; seq 100000; read answer"
    env = ("env", "--default-signal=HUP", "PATH=/usr/local/bin:/usr/bin:/bin")
    line = f"cd {s.folder}; exec setsid --ctty --wait pg-witness maintain -- sh -c '{work}'"
    process = subprocess.Popen(
        [*standby.machine.enter, *env, "sh", "-c", line], stdin=child, stdout=child, stderr=child
    )
    os.write(terminal, b"typed\n")
    await_file(s, "began")
    answer, pid = (s.folder / "began").read_text().split()
    os.kill(int(pid), signal.SIGHUP)
    services.await_served(s, lambda: process.poll() is not None, 120, line)
    assert (answer, process.returncode) == ("typed", 1) and standby.patroni.running and not lock(standby)
    await_alarm(s, "sh has failed")
    os.close(terminal)
    os.close(child)
