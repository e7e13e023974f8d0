"""Today's program answers all that each released commit did. It may answer more."""

import functools
import re

import pytest
from framework.raft.harness import LIMIT_S
from framework.paths import ROOT
from framework.prerequisites import require_programs
from framework.process import await_that

from . import answers, scene, states
from .releases import HERE, RELEASES, installed, surface

pytestmark = [pytest.mark.ours, pytest.mark.quick]

#: Where a later release differs and both cannot hold: a release, and patterns of its questions and
#: facts. CHANGELOG.md names each.
SUPERSEDED = [
    ("5bf0d0c", r"GET \S+/metrics", "type application/openmetrics-text"),
    ("5bf0d0c", r"\S+ stereo", "exit 78"),
    ("5bf0d0c", r"(?s)the default address of the status is a cluster's.*", "http off"),
    ("5bf0d0c", r"(?s).*", r"bootstrap (join|new)|(ttl|loop_wait|retry_timeout) \d+"),
    # A member is on this host, so port 8010 is left to Patroni.
    *((release, r"(?s)(the file that Patroni ships|without a scope the address|without partners it founds"
                r"|a self_addr that the data nodes cannot|a partner that is this host|nothing configured"
                r"|such a variable alone|the user's state folder|a state folder that is|an empty variable is).*",
       r"http 127\.0\.0\.1:8010") for release in ("5bf0d0c", "7ee63df")),
]


def recorded(kind):
    """Release, question and the facts that must still hold."""
    def holds(release, question, fact):
        return not any(release == of and re.fullmatch(asked, question) and re.fullmatch(told, fact)
                       for of, asked, told in SUPERSEDED)

    found = [(release, question, {fact for fact in facts if holds(release, question, fact)})
             for release in RELEASES for question, facts in surface(release)[kind].items()]
    assert found
    return found


def unanswered(questions, ask):
    """The questions whose answer lacks something, with what it lacks."""
    ask = functools.cache(ask)
    return [(release, question, lost) for release, question, facts in questions
            if (lost := answers.missing(facts, ask(question)))]


@pytest.mark.timeout(600)
def test_commands_and_routes(tmp_path):
    with scene.healthy(tmp_path) as cluster:
        machine, folder = cluster.witness.machine, cluster.witness.folder
        asks = {"routes": lambda request: answers.route(machine, request),
                "commands": lambda line: answers.command(machine, line, folder)}
        left = {kind: unanswered(recorded(kind), ask) for kind, ask in asks.items()}

        def all_answered():
            """Some fields are there only once the probes have answered, and while the witness follows."""
            cluster.lead(cluster.a)
            left.update({kind: unanswered(left[kind], ask) for kind, ask in asks.items()})
            return not any(left.values())

        await_that(all_answered, LIMIT_S, lambda: "\n".join(map(str, sum(left.values(), []))), every_s=1)


def test_keys_variables_and_defaults(tmp_path):
    assert unanswered(recorded("configurations"), lambda case: answers.configuration(case, tmp_path)) == []


def test_files_of_the_package(tmp_path):
    require_programs("dpkg-deb")
    assert unanswered(recorded("package"), lambda _: installed(ROOT, tmp_path)) == []


@pytest.mark.parametrize("archive, facts", [pytest.param(HERE / release / name, facts, id=f"{release}-{name}")
                                            for release, name, facts in recorded("states")])
def test_a_stored_state_opens_whole(tmp_path, archive, facts):
    assert states.opened(archive, tmp_path, facts) == facts
