"""Commands and page before, during and after a real failover, beside `patronictl` at the
same moments. Screenshots go to `PG_WITNESS_SCREENSHOTS`, if that names a folder."""

import json
import os
import re
import time
from pathlib import Path

import pytest
from e2e.status import pretender, view
from e2e.status.browser import Chromium
from framework import clock
from framework.process import await_that

pytestmark = pytest.mark.long

SHOTS = Path(os.environ.get("PG_WITNESS_SCREENSHOTS") or "/nonexistent")

YES, FAILED, NO = 0, 1, 3


@pytest.fixture(scope="module")
def chromium(stereo):
    with Chromium(stereo.witness.machine) as program:
        yield program


@pytest.fixture
def browser(stereo, chromium):
    # A test that failed in the middle of a failover leaves the others their cluster.
    for node in stereo.nodes.values():
        if not node.running:
            node.start()
    if not stereo.witness.running:
        stereo.witness.start()
    stereo.await_well()
    with chromium.open(f"http://127.0.0.1:{view.PORT}/") as page:
        yield page
    assert page.complaints == []


def shoot(browser, name):
    """A wall screen's width and a phone's, by day and by night."""
    if not SHOTS.is_dir():
        return
    for kind, width, height, dark in (("wide", 1280, 900, False), ("wall", 1920, 1080, True),
                                      ("phone", 390, 844, False), ("night", 390, 844, True)):
        browser.size(width, height, dark, 2 if width < 600 else 1)
        time.sleep(0.5)  # The layout settles; nothing is asserted on it.
        browser.screenshot(SHOTS / f"{name}-{kind}.png", whole=width < 600)
    browser.size(1280, 900)


def log_of(browser):
    """The log on the page, with the lines that are folded away."""
    return browser.evaluate("document.querySelector('#log')?.textContent ?? ''")


def scope_of(status):
    (cluster,) = status["status"]["clusters"]
    (scope,) = cluster["postgresql"]
    return cluster, scope


def await_status(machine, wanted, name="status", *argv):
    """What the command prints once it exits with `wanted`: on a busy machine Patroni's loop may be late."""
    def text():
        done = view.command(machine, name, *argv)
        return done.returncode == wanted and done.stdout

    return await_that(text, 60, lambda: f"{name} to exit with {wanted}: {view.command(machine, name)}")


def same_as_patronictl(stereo):
    """Whether both say the same at one moment: the keys change under us, so each is asked
    until a look of ours between two equal ones of patronictl's is at hand."""
    def agree():
        before = json.loads(stereo.patronictl("list", "-f", "json"))
        _, scope = scope_of(view.show(stereo.witness.machine, "status"))
        after = json.loads(stereo.patronictl("list", "-f", "json"))
        theirs = [{row["Member"]: (row["Role"], row["State"], row.get("TL") or None) for row in rows}
                  for rows in (before, after)]
        ours = {m["name"]: (m["role"].replace("_", " ").title(), m["state"], m["timeline"])
                for m in scope["members"] if not m["gone"]}
        seen.append((theirs, ours))
        return theirs[0] == theirs[1] == ours

    seen = []
    await_that(agree, 60, lambda: f"the witness and patronictl to agree: {seen[-1]}", every_s=0.5)


def lags_as_patronictl(stereo):
    rows = json.loads(stereo.patronictl("list", "-f", "json"))
    _, scope = scope_of(view.show(stereo.witness.machine, "status"))
    for row in rows:
        ours = next(m for m in scope["members"] if m["name"] == row["Member"])
        if row["Role"] == "Leader":
            assert ours["lag-bytes"] is None
        else:
            # Theirs is in whole megabytes.
            lag = row.get("Receive Lag", row.get("Lag in MB"))
            assert round(ours["lag-bytes"] / 2**20) == pytest.approx(lag, abs=1)


@pytest.mark.timeout(600)
def test_before_during_and_after(stereo, browser):
    machine = stereo.witness.machine
    victim = stereo.await_well()
    survivor = stereo.other(victim)
    expected = f"Yes. If {victim.name} fails now, {survivor.name} (in sync) takes over."

    # Before.
    same_as_patronictl(stereo)
    lags_as_patronictl(stereo)
    await_status(machine, YES)
    before = view.show(machine, "status")
    cluster, scope = scope_of(before)
    assert before["status"]["failover"]["sentence"] == expected
    assert scope["primary"] == victim.name and scope["synchronous-mode"] == "on"
    assert cluster["raft"]["quorum"] and cluster["raft"]["survives-one-more-loss"]
    assert [m["connected"] for m in cluster["raft"]["members"]] == [True] * 3
    told = [m["commit-index"] for m in cluster["raft"]["members"]]
    assert max(told) - min(told) < 50 and min(told) > 10
    versions = {m["version"] for m in cluster["raft"]["members"]}
    assert "0.3.17" in versions and len(versions) == 2
    assert 0 < scope["leader-key"]["expires-in-ms"] <= stereo.timing["ttl"] * 1000
    browser.await_text("#verdict", expected)
    browser.await_text(".cards", "reachable")
    assert "✓" in browser.evaluate("document.title")
    browser.await_text(".risks", f"If {victim.name} fails, {survivor.name} takes over.")
    shoot(browser, "1-before")

    # The primary's machine is gone. The page is not touched.
    cut = clock.now()
    victim.crash()
    page = browser.await_text("#verdict", "has not refreshed its leader key", 30)
    assert f"then {survivor.name} can take over" in page
    during = view.command(machine, "status")
    assert during.returncode == NO, during.stdout
    _, scope = scope_of(view.show(machine, "status"))
    assert scope["failover"]["answer"] == "under-way", scope["failover"]
    assert next(m for m in scope["members"] if m["name"] == victim.name)["stale"]
    # Asked now, so that the probe's word comes while the key still lives.
    checked = view.command(machine, "health-check")
    assert checked.returncode == NO and "1 of 2 accept connections" in checked.stdout
    browser.await_text("#verdict h1", "Down: writes are not accepted.", 40)
    shoot(browser, "2-during")

    # The other took over: the next failure would not be survived, and that is said.
    stereo.observer.await_event("postgres", cut, 90, subject=survivor.name, role="primary")
    browser.await_text("#verdict", f"{survivor.name} has been the primary for ", 60)
    assert "…" in browser.evaluate("document.title")
    browser.await_text("#verdict h1", "Running without redundancy after a successful failover", 30)
    after = view.command(machine, "status")
    assert after.returncode == NO
    assert "DOWN" in after.stdout and "LAST SEEN" in after.stdout and f"{survivor.name} holds the leader key" in after.stdout
    same_as_patronictl(stereo)
    # The change is complete once the new primary reports its timeline, which may take a while.
    changed = f"PRIMARY of stereo: {victim.name} -> {survivor.name}, timeline 2, "
    await_that(lambda: changed in log_of(browser), 60, lambda: f"{changed!r} in the log: {log_of(browser)}",
               every_s=0.2)
    history = view.command(machine, "history").stdout.splitlines()
    assert changed in history[-3] and history[-3].endswith(" without a primary (leader key expired)"), history
    assert history[-1].strip().startswith("data lost: none expected")
    (cluster,) = view.show(machine, "history")["clusters"]
    assert (cluster["failovers"][-1]["from"], cluster["failovers"][-1]["to"]) == \
        (victim.name, survivor.name)
    browser.await_text("#changes", f"{victim.name} → {survivor.name}, {victim.name} failed, ", 10)
    assert "Data lost: none expected" in browser.text("#changes")
    browser.await_text("#strip", "without writes", 10)
    assert "key expired" in log_of(browser) or "leads, term" in log_of(browser)
    shoot(browser, "3-after")

    # It comes back, and all is well again.
    victim.start()
    assert stereo.await_well() is survivor
    browser.await_text("#verdict", f"Yes. If {survivor.name} fails now, {victim.name} (in sync)", 60)
    await_status(machine, YES)
    same_as_patronictl(stereo)
    shoot(browser, "4-again")


def test_the_witness_is_away(stereo, browser):
    """A page that stands open says that it is old, and recovers by itself."""
    stereo.await_well()
    browser.await_text("#verdict", "Yes.", 60)
    stereo.witness.stop()
    browser.await_text("#verdict", "Unknown.", 30)
    browser.await_text("#verdict", "The information below is outdated", 5)
    shoot(browser, "5-away")
    gone = view.command(stereo.witness.machine, "status")
    assert gone.returncode == FAILED and "no witness answers" in gone.stderr
    assert view.command(stereo.witness.machine, "alive").returncode == FAILED
    stereo.witness.start()
    browser.await_text("#verdict", "Yes.", 60)
    await_that(lambda: "listening on" in log_of(browser), 10, "the log of the new start")


def test_it_can_be_read_without_eyes_and_used_without_a_mouse(stereo, browser):
    browser.await_text("#verdict", "Yes.", 60)
    spoken = browser.spoken()
    assert any(role == "heading" and name.startswith("Healthy") for role, name in spoken)
    headings = " ".join(name for role, name in spoken if role == "heading")
    assert "PRIMARY" in headings and "Raft" in headings
    # Tab reaches the button, which probes.
    await_that(lambda: browser.key("Tab", 9) or
               browser.evaluate("document.activeElement.id") == "probe", 5, "the button")
    browser.key("Enter", 13)
    browser.await_text("#probe", "2 of 2 accept", 40)


def test_the_recorded_states_have_the_keys_of_a_witness(stereo):
    """What `test_page.py` shows is what the program writes."""
    def shape(value):
        if isinstance(value, dict):
            return {name: shape(inner) for name, inner in value.items()}
        return [shape(inner) for inner in value[:1]] if isinstance(value, list) else None

    stereo.await_well()
    cluster, _ = scope_of(view.show(stereo.witness.machine, "status"))
    recorded = pretender.recorded("healthy")
    assert set(cluster) == set(recorded)
    assert shape(cluster["raft"]) == shape(recorded["raft"])
    (scope,), (theirs,) = cluster["postgresql"], recorded["postgresql"]
    assert set(scope) == set(theirs)
    assert set(scope["members"][0]) == set(theirs["members"][0])


def test_status_has_three_lengths(stereo):
    machine = stereo.witness.machine
    stereo.await_well()
    normal = await_status(machine, YES)
    assert len(normal.splitlines()) <= 15 and "Writes: Yes" in normal, normal
    (short,) = await_status(machine, YES, "status", "--short").splitlines()
    assert short.startswith("stereo: Yes. ") and "Writes: Yes" in short
    verbose = await_status(machine, YES, "status", "-v")
    for more in ("quorum", "durability", "If this witness fails", "LAST SEEN"):
        assert more in verbose and more not in normal, (more, verbose)


def test_no_command_is_wider_than_a_terminal(stereo):
    stereo.await_well()
    for name, width in (("status", 100), ("topology", 80), ("members", 100), ("health-check", 80)):
        text = await_status(stereo.witness.machine, YES, name)
        assert max(map(len, text.splitlines())) <= width, text
        assert "\x1b" not in text
        assert re.search(r"10\.77\.0\.11", text)
