"""Today's program answers all that the latest release did, and opens the stored states of every release."""

import functools

import pytest
from framework.raft.harness import LIMIT_S
from framework.paths import ROOT
from framework.prerequisites import require_programs
from framework.process import await_that

from . import answers, scene, states
from .releases import HERE, RELEASES, installed, surface

pytestmark = [pytest.mark.ours, pytest.mark.quick]


def recorded(kind):
    """Release, question and the facts that must still hold."""
    found = [(release, question, set(facts))
             for release in RELEASES for question, facts in surface(release).get(kind, {}).items()]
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
