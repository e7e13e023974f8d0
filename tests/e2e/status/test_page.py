"""The page in a real browser, in every state that it knows: without a finding of axe-core, by
keyboard alone, on a phone, with 300 clusters, and without scripts.

The recorded states are `pretender.py`'s. With `PG_WITNESS_SCREENSHOTS` set to a folder, each
state is photographed there.
"""

import json
import os
import time
from http.client import HTTPConnection
from pathlib import Path

import pytest
from e2e.status.browser import Chromium
from e2e.status.pretender import Pretender, many, recorded
from framework import paths
from framework.ports import free_port
from framework.prerequisites import not_applicable
from framework.process import await_that
from framework.witness import launch

pytestmark = pytest.mark.long

AXE = (paths.VENVS.parent / "tools/axe.min.js")
SHOTS = Path(os.environ.get("PG_WITNESS_SCREENSHOTS") or "/nonexistent")
PHONE, DESK = (360, 740), (1280, 900)

#: Each state, and the beginning of the page's answer in it.
STATES = {
    "healthy": "Yes.", "under-way": "Not now.", "no": "No.", "unknown": "Unknown.",
    "diverged": "No. This witness has no vote", "recovering": "No. This witness has no vote",
    "promotion-hangs": "Down: writes are not accepted.",
}

#: The elements that are drawn in the colour of a warning.
AMBER = """(() => {
    const sample = document.body.appendChild(document.createElement("i"));
    const amber = ["--wary", "--wary-bg"].map(name => (sample.style.color = `var(${name})`, getComputedStyle(sample).color));
    sample.remove();
    const properties = ["color", "backgroundColor", "borderTopColor", "borderLeftColor", "fill", "stroke"];
    return [...document.querySelectorAll("#view *")]
        .filter(it => it.matches(".wary") || properties.some(name => amber.includes(getComputedStyle(it)[name])))
        .map(it => it.outerHTML.slice(0, 100));
})()"""


class Here:
    """This machine, for what is started on it."""
    enter = ()


@pytest.fixture(scope="module")
def chromium():
    with Chromium(Here) as program:
        yield program


def findings(browser):
    """The violations that axe-core finds. It checks a hundred items of a long list at a time,
    because the browser does not respond meanwhile."""
    browser.evaluate(f"window.axe || (0, eval)({json.dumps(AXE.read_text())}); 0")
    items = browser.evaluate("document.querySelectorAll('#list li').length")
    found = []
    for first in range(0, max(items, 1), 100):
        others = [[f"#list li:nth-child(-n + {first})"], [f"#list li:nth-child(n + {first + 101})"]]
        found += browser.evaluate(
            f"axe.run({{exclude: {json.dumps(others)}}}, {{resultTypes: ['violations']}}).then(r => r.violations.map(v =>"
            " `${v.id}: ${v.help}: ${v.nodes.slice(0, 3).map(n => n.html).join(' ')}`))")
    return found


def is_sound(browser, name):
    """Both sizes, both colour schemes: nothing for axe to find, nothing wider than the screen."""
    for width, height in (DESK, PHONE):
        for dark in (False, True):
            browser.size(width, height, dark, 2 if width < 600 else 1)
            await_that(lambda: browser.evaluate("innerWidth") == width, 5, "the new size")
            assert browser.evaluate("document.documentElement.scrollWidth") <= width, (name, width)
            assert findings(browser) == [], (name, width, dark)
            if SHOTS.is_dir():
                scheme = "dark" if dark else "light"
                browser.screenshot(SHOTS / f"{name}-{width}-{scheme}.png", whole=True)
    browser.size(*DESK)


@pytest.mark.parametrize("name", STATES)
def test_a_state_is_sound(chromium, name):
    with Pretender([recorded(name)]) as site, chromium.open(site.url) as browser:
        browser.await_text("#verdict", STATES[name])
        headline = browser.text("#verdict h1")
        assert headline.count(".") == 1 and len(headline) <= 32, headline
        is_sound(browser, name)
        assert browser.complaints == []


def test_a_healthy_cluster_shows_nothing_amber(chromium):
    """Not for advice, an unobserved link, a standby that never takes over, a late renewal, or the past."""
    cluster = recorded("healthy")
    scope = cluster["postgresql"][0]
    cluster["notes"] = [{"level": "advice", "text": "This Raft group has no password."}]
    cluster["raft"]["state"] = "leader"
    cluster["periods"][1]["failover"] = "under-way"
    scope["lines"][0]["up"] = "unknown"
    scope["leader-key"]["expires-in-ms"] = 10_000
    scope["members"].append({**scope["members"][1], "name": "pg3",
                             "candidacy": {"ready": False, "why": "is tagged nofailover", "unknown": False}})
    events = [{"number": 1, "time": "2026-12-14T09:12:00.000Z", "level": "WARN", "text": "link lost", "times": 1}]
    with Pretender([cluster], events=events) as site, chromium.open(site.url) as browser:
        browser.await_text("#log", "link lost")
        assert browser.evaluate(AMBER) == []
        assert browser.evaluate("document.querySelector('#view h2').innerText").startswith("PostgreSQL orders")
        assert "reachable (login not attempted)" in browser.text(".cards") and "28000" not in browser.text()
        site.clusters = [recorded("under-way")]
        browser.await_text("#verdict", "Not now.")
        assert browser.evaluate(AMBER)


def test_colors_are_those_of_nagios(chromium):
    """An alarm and excused maintenance are both WARNING."""
    alarming, excused = recorded("healthy"), recorded("no")
    alarming["notes"] = [{"level": "alarm", "text": "On pg1, the disk of pg_wal is 96 % full."}]
    excused["failover"]["excused"] = True
    for cluster, tone in ((alarming, "wary"), (excused, "wary"), (recorded("no"), "bad")):
        for clusters in ([cluster], [cluster, recorded("healthy", "other")]):
            with Pretender(clusters) as site, chromium.open(site.url) as browser:
                browser.await_text("#verdict", "orders" if len(clusters) == 1 else "All clusters")
                assert browser.evaluate("document.querySelector('#verdict').className") == tone
                assert "✓" not in browser.evaluate("document.title")


def test_the_failover_time_is_shown_only_after_a_yes(chromium):
    with Pretender([recorded("healthy")]) as site, chromium.open(site.url) as browser:
        browser.await_text("#verdict", "About 33 s: fast failover is off.")
        site.clusters = [recorded("no")]
        assert "About 33 s" not in browser.await_text("#verdict", "The only replica")
        disarmed = recorded("no")
        sentence = "About 33 s: fast failover is not armed, because not every check of a failover has passed."
        disarmed["postgresql"][0]["fast-failover"].update(enabled=True, reason="checks", sentence=sentence)
        site.clusters = [disarmed]
        disarmed["failover"]["sentence"] = "No. Patroni is paused."
        assert "About 33 s" not in browser.await_text("#verdict", "Patroni is paused")


def test_page_after_a_failover_names_the_former_primary_and_the_time_zone(chromium):
    cluster = recorded("no")
    cluster["condition"]["sentence"] = "Running without redundancy after a successful failover to pg1."
    cluster["postgresql"][0]["members"][1].update({"former-primary": True, "role": "replica"})
    for check in cluster["failover"]["checks"]:
        check["implied"] = check["state"] != "passed"
    with Pretender([cluster]) as site, chromium.open(site.url) as browser:
        browser.await_text("#verdict h1", "after a successful failover")
        assert "former primary" in browser.text(".cards") and "replica" not in browser.text(".cards")
        assert "Checks that did not pass" not in browser.text()
        assert " UTC" in browser.await_text("#fresh", "Updated")
        is_sound(browser, "failed-over")


def test_the_holder_of_the_leader_key_is_no_primary_before_its_promotion(chromium):
    with Pretender([recorded("promotion-hangs")]) as site, chromium.open(site.url) as browser:
        cards = browser.await_text(".cards", "holds the leader key")
        assert "PRIMARY" not in cards and "Primary for" not in cards
        assert browser.evaluate("document.querySelectorAll('.cards > .good').length") == 0
        assert "failed\nquorum: " in browser.text("#checks")


def test_the_primary_is_the_server_that_accepts_writes(chromium):
    """With failsafe_mode it needs no leader key."""
    cluster = recorded("healthy")
    scope = cluster["postgresql"][0]
    scope.update({"primary": None, "leader-key": None})
    scope["members"][0]["role"] = "replica"
    with Pretender([cluster]) as site, chromium.open(site.url) as browser:
        browser.await_text(".cards > li", "PRIMARY")


def test_a_marked_yes_is_marked_in_the_details_and_in_the_list(chromium):
    cluster = recorded("healthy", "marked")
    cluster["failover"]["unchecked"] = ["the replay of pg2 (Patroni's REST API uses TLS)"]
    cluster["failover"]["checks"][2].update({"state": "not-checked", "observation": "Patroni's REST API uses TLS."})
    with Pretender([cluster, recorded("healthy", "plain")]) as site, chromium.open(site.url) as browser:
        assert browser.await_text("#list", "Yes. (partly checked)").count("partly") == 1
        browser.call("Page.navigate", url=site.url + "?cluster=marked")
        browser.await_text("#verdict h1", "partly checked")
        assert "the replay of pg2" in browser.text("#verdict") and "not checked\nreplay: " in browser.text("#checks")
        is_sound(browser, "marked")


def test_the_strip_shows_short_outages_also_from_before_the_start(chromium):
    def failover(hours_ago, without_ms):
        at = time.strftime("%Y-%m-%dT%H:%M:%S.000Z", time.gmtime(time.time() - hours_ago * 3600))
        return {**scope["failovers"][1], "at": at, "without-ms": without_ms}

    cluster = recorded("healthy")
    scope = cluster["postgresql"][0]
    cluster["periods"] = [{"failover": answer, "writes": writes, "duration-ms": s * 1000} for answer, writes, s in (
        ("yes", "yes", 6 * 3600 - 120), ("under-way", "no", 120), ("yes", "yes", 6 * 3600))]
    # The first is too old, the second has no duration, and the periods have a part of the last.
    scope["failovers"] = [failover(30, 9000), failover(20, None), failover(18, 1000), failover(6, 200_000)]
    with Pretender([cluster]) as site, chromium.open(site.url) as browser:
        browser.await_text("#strip", "2 outages, 3 min without writes")
        browser.size(*PHONE)
        drawn = browser.evaluate("""[...document.querySelectorAll('#strip svg')[1].children].map(it => [
            it.getAttribute('class'), Math.round(parseFloat(it.getAttribute('x'))),
            it.getBBox().width + (getComputedStyle(it).stroke === 'none' ? 0 : parseFloat(getComputedStyle(it).strokeWidth)) >= 3])""")
        assert drawn == [["is-yes", 50, True], ["is-yes", 75, True], ["is-no", 75, True], ["is-no", 25, True]]
        is_sound(browser, "outages")


def test_a_member_without_a_vote_is_shown(chromium):
    """Whether PostgreSQL runs beside it or not."""
    cluster = recorded("healthy")
    members = cluster["raft"]["members"]
    beside = next(member for member in members if member["address"] == "10.0.0.2:5010")
    beside["no-vote"] = True
    members.append({**beside, "address": "10.0.0.8:5010", "name": None})
    with Pretender([cluster]) as site, chromium.open(site.url) as browser:
        browser.await_text("#raft", "10.0.0.8:5010")
        shown = browser.evaluate("[...document.querySelectorAll('#raft li:has(.bad)')].map(row => row.innerText)")
        assert len(shown) == 2 and all("connected, NO VOTE" in row for row in shown), shown
        assert shown[0].startswith("pg2 10.0.0.2:5010")


def test_a_data_node_does_not_call_itself_a_witness(chromium):
    cluster = recorded("healthy")
    cluster["raft"]["etcd3"] = {"requests": 9, "refused": 0, "leases": 2, "watches": 2}
    with Pretender([cluster]) as site, chromium.open(site.url) as browser:
        assert "witness" not in browser.await_text("#raft", "this node")


def test_the_drawing_shows_a_cut_line_in_words_too(chromium):
    cluster = recorded("healthy")
    line = cluster["postgresql"][0]["lines"][0]
    sentence = "pg1 and pg2 cannot reach each other."
    line.update({"up": "no", "what-if": {"outcome": "failed", "sentence": sentence}})
    with Pretender([cluster]) as site, chromium.open(site.url) as browser:
        browser.await_text(".risks", sentence)
        drawn = browser.evaluate("[...document.querySelectorAll('.risks text')]"
                                 ".filter(text => text.getBBox().width).map(text => text.textContent)")
        primary, standby = line["between"]
        assert drawn == ["down", primary, "primary", standby, "standby", "this witness", "witness"]
        is_sound(browser, "cut-line")


def test_a_command_is_copied_by_keyboard(chromium):
    cluster = recorded("recovering")
    with Pretender([cluster]) as site, chromium.open(site.url) as browser:
        browser.await_text("#verdict", cluster["failover"]["action"]["costs"])
        await_that(lambda: browser.key("Tab", 9) or browser.evaluate("document.activeElement.className") == "copy",
                   5, "the button")
        browser.key("Enter", 13)
        browser.await_text(".copy", "Copied")
        assert browser.evaluate("getSelection().toString()") == cluster["failover"]["action"]["command"]


def test_a_yes_with_an_alarm_is_no_plain_yes_in_the_list(chromium):
    alarming = recorded("healthy", "alarming")
    alarming["notes"] = [{"level": "alarm", "text": "Members cannot connect to this witness."}]
    with Pretender([alarming, recorded("healthy", "plain")]) as site, chromium.open(site.url) as browser:
        browser.await_text("#list .wary", "Yes, but: Members cannot connect")
        browser.await_text("#verdict", "but 1 has an alarm")


def test_outdated_data_is_sound(chromium):
    """axe-core blocks the page's polling, so on a slow machine any state may become outdated."""
    with Pretender([recorded("healthy")]) as site, chromium.open(site.url) as browser:
        browser.await_text("#verdict", "Yes.")
        site.away = True
        browser.await_text("#verdict", "Unknown. pg-witness has not responded")
        is_sound(browser, "outdated")


def test_a_question_that_nobody_answers_is_given_up(chromium):
    """A witness that loses its power closes no connection."""
    with Pretender([recorded("healthy")]) as site, chromium.open(site.url) as browser:
        browser.await_text("#verdict", "Yes.")
        site.silent = True
        browser.await_text("#verdict", "Unknown. pg-witness has not responded")
        site.silent = False
        browser.await_text("#verdict", "Yes.", 30)


def test_a_page_that_wants_its_token(chromium):
    with Pretender([recorded("healthy")], token="open sesame") as site, \
            chromium.open(site.url) as browser:
        browser.await_text("#door", "This witness asks for its token")
        is_sound(browser, "token")
        browser.evaluate("document.querySelector('#token').focus()")
        browser.call("Input.insertText", text="open sesame")
        browser.key("Enter", 13)
        browser.await_text("#verdict", "Yes.")


def test_300_clusters_by_keyboard_alone(chromium):
    with Pretender(many()) as site, chromium.open(site.url) as browser:
        browser.await_text("#verdict", "Writes are down in 1 of 300 clusters.")
        is_sound(browser, "many")
        first = [browser.evaluate(f"document.querySelectorAll('#list b')[{n}].innerText")
                 for n in range(5)]
        assert first == ["customer-017", "customer-207", "customer-118", "customer-203",
                         "customer-000"]
        # Tab reaches the filter; what is typed leaves one cluster, which Tab and Enter open.
        await_that(lambda: browser.key("Tab", 9) or
                   browser.evaluate("document.activeElement.id") == "filter", 5, "the filter")
        browser.call("Input.insertText", text="customer-118")
        await_that(lambda: browser.evaluate("document.querySelectorAll('#list a').length") == 1, 5,
                   "one cluster")
        assert "Writes are down. Failover: Not now." in browser.text("#list")
        browser.key("Tab", 9)
        browser.key("Enter", 13)
        browser.await_text("#verdict", "customer-118")
        assert browser.evaluate("location.search") == "?cluster=customer-118"
        await_that(lambda: browser.evaluate("document.activeElement.tagName") == "H1", 5,
                   "the focus to be on the answer")
        is_sound(browser, "one-of-many")
        # Only that cluster is asked for, not 300.
        site.asked.clear()
        await_that(lambda: len(site.asked) >= 4, 20, "more questions")
        assert not [path for path in site.asked if path == "/status.json"], site.asked
        # Back, with the filter as it was; and the address works by itself.
        browser.evaluate("history.back()")
        browser.await_text("#verdict", "Writes are down in 1 of 300 clusters.")
        await_that(lambda: browser.evaluate("document.querySelectorAll('#list a').length") == 1, 5,
                   "the filter to be kept")
        browser.call("Page.navigate", url=site.url + "?cluster=customer-017")
        browser.await_text("#verdict", "customer-017")
        browser.call("Page.navigate", url=site.url + "?cluster=nobody")
        browser.await_text("#verdict", "no cluster nobody")
        assert [c for c in browser.complaints if "404" not in c] == []


def test_it_speaks_when_the_answer_changes_and_not_every_two_seconds(chromium):
    with Pretender([recorded("healthy")]) as site, chromium.open(site.url) as browser:
        browser.await_text("#verdict", "Yes.")
        browser.evaluate("""window.heard = []; new MutationObserver(() =>
            heard.push(document.querySelector('#live').textContent))
            .observe(document.querySelector('#live'), {childList: true, characterData: true, subtree: true}); 0""")
        site.clusters = [recorded("under-way")]
        await_that(lambda: browser.evaluate("heard.length"), 20, "the change to be spoken")
        # Numbers in the sentence go on changing.
        for age in range(22, 26):
            cluster = recorded("under-way")
            cluster["failover"]["sentence"] = cluster["failover"]["sentence"].replace("21 s", f"{age} s")
            site.clusters = [cluster]
            browser.await_text("#verdict", f"{age}\u00a0s")
        site.away = True
        browser.await_text("#verdict", "Unknown. pg-witness has not responded", 30)
        said = browser.evaluate("heard")
        assert len(said) == 2 and "Not now." in said[0] and "not responded" in said[1], said
        site.away = False
        browser.await_text("#verdict", "Not now.", 30)


def test_what_a_person_opened_or_chose_stays(chromium):
    """A remedy can be copied although the page is drawn anew each second."""
    with Pretender([recorded("diverged")]) as site, chromium.open(site.url) as browser:
        browser.await_text("#verdict code", "pg-witness reset")
        browser.evaluate("""document.querySelector('#process').open = true;
            getSelection().selectAllChildren(document.querySelector('#verdict code'))""")
        site.asked.clear()
        await_that(lambda: len(site.asked) > 4, 20, "two more answers")
        assert "pg-witness reset" in browser.evaluate("getSelection().toString()")
        assert browser.evaluate("document.querySelector('#process').open")


@pytest.fixture(scope="module")
def crowd(tmp_path_factory):
    """A real witness of 300 clusters, none of which has another member."""
    folder = tmp_path_factory.mktemp("crowd")
    clusters = [{"name": f"customer-{n:03}", "self_addr": f"127.0.0.1:{free_port()}",
                 "partner_addrs": [], "bootstrap": "new"} for n in range(300)]
    port = free_port()
    (folder / "config.json").write_text(json.dumps({
        "data_dir": str(folder / "data"), "clusters": clusters,
        "http": {"listen": f"127.0.0.1:{port}"}}))
    process = launch(folder / "config.json", folder / "log")
    process.port = port
    try:
        await_that(lambda: asked(process, "/readyz")[0] == 200, 120,
                   lambda: (folder / "log").read_text()[-2000:])
        yield process
    finally:
        process.terminate()


def asked(process, path):
    """Status and body of one request; 0 while nobody answers."""
    connection = HTTPConnection("127.0.0.1", process.port, timeout=60)
    try:
        connection.request("GET", path)
        answer = connection.getresponse()
        return answer.status, answer.read().decode()
    except OSError:
        return 0, ""
    finally:
        connection.close()


def test_the_list_of_300_is_short(crowd):
    """The page of many clusters asks for it every few seconds."""
    length = {}
    for path in ("/status.json", "/clusters.json"):
        status, body = asked(crowd, path)
        assert status == 200 and len(json.loads(body)["status"]["clusters"]) == 300
        length[path] = len(body)
    assert length["/clusters.json"] * 2 < length["/status.json"], length
    text = asked(crowd, "/status.txt")[1]
    assert text.startswith("A failover would work in 0 of 300 clusters.\n"), text[:200]
    assert len(text.splitlines()) < 310
    (short,) = asked(crowd, "/status.txt?short")[1].splitlines()
    assert short.startswith("A failover would work in 0 of 300 clusters. customer-"), short
    assert asked(crowd, "/status.txt?verbose")[1].count("\nWrites: ") == 300
    assert asked(crowd, "/status.txt?verbose&format=nagios")[1].count("\n") == 1


def test_a_browser_without_scripts(chromium, crowd):
    with chromium.open(f"http://127.0.0.1:{crowd.port}/") as browser:
        browser.await_text("#verdict", "in 0 of 300 clusters.")
        browser.call("Emulation.setScriptExecutionDisabled", value=True)
        browser.call("Page.navigate", url=browser.url)
        browser.await_text("pre", "A failover would work in 0 of 300 clusters.")


@pytest.mark.skipif("PG_WITNESS_PICTURE" not in os.environ, reason=not_applicable("makes a file of the repository"))
def test_the_readmes_picture(chromium):
    """`PG_WITNESS_PICTURE=yes pytest tests/e2e/status -k picture` makes `image/page.png` anew."""
    log = ["listening on 10.0.0.9:5010", "connected to 10.0.0.1:5010", "connected to 10.0.0.2:5010",
           "votes: everything that was committed is stored here"]
    events = [{"number": n + 1, "time": f"2026-12-14T09:12:0{n}.000Z", "level": "INFO",
               "text": f"orders: {text}", "times": 1} for n, text in enumerate(log)]
    picture = paths.ROOT / "image/page.png"
    with Pretender([recorded("recommended")], events=events) as site, \
            chromium.open(site.url) as browser:
        browser.size(1040, 640)
        browser.await_text("#log", "listening on")
        bottom = browser.evaluate("document.querySelector('#raft').getBoundingClientRect().bottom")
        browser.size(1040, int(bottom) + 16)
        browser.screenshot(picture)
    assert 20_000 < picture.stat().st_size < 150_000
