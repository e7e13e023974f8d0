"""A scenario is a test that takes the fixture `s`: a redundant `Cluster` on which applications write. It injects
faults, awaits their effects and repairs them. Afterwards, `judgement` checks that the cluster is redundant again
and has lost nothing.

    @scenario(fault=[faults.POWER_CUT, faults.UNPLUGGED], raft_leader=rotate("primary", "witness"))
    def test_primary_fails(s, fault): ...

A keyword of the mark is an argument of the test, a field of `Variant`, or a field of `Options`. Each item of a list
is a separate case. Of the values in `rotate`, a case has one, which changes with `--turn`. The keyword `cases` takes
a list of further keywords for each case, or a function from pytest's configuration to that list. Marks can be stacked.

This module is a pytest plugin."""

import itertools
import random
import re
import shutil
from collections.abc import Generator, Iterator
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any

import pytest

from framework.prerequisites import not_applicable

from . import judgement
from .cluster import Cluster
from .options import DEFAULT_TIMERS, EXISTING, ROLES, TIMERS, Options
from .production import Production
from .timeline import merged

scenario = pytest.mark.scenario

#: The longest scenarios take half of this.
LIMIT_S = 900


@dataclass(frozen=True)
class Rotation:
    values: tuple[Any, ...]


def rotate(*values: Any) -> Rotation:
    return Rotation(values)


#: An existing cluster with `raft:`, in a scenario that also runs with patroni_raft_controller.
RAFT: dict[str, Any] = {**EXISTING, "peer": "python"}
ANY_ROLE, ANY_TIMERS = rotate(*ROLES), rotate(TIMERS, DEFAULT_TIMERS)


@dataclass(frozen=True)
class Variant:
    """How one case of a scenario is run."""

    options: dict[str, Any]
    #: `default`, `long` or `benchmark`.
    tier: str = "long"
    #: The role that leads the Raft group at the start. By default, the first election decides.
    raft_leader: str | None = None
    production: bool = False
    #: False if the scenario starts the hosts itself.
    formed: bool = True
    #: True if it leaves the cluster broken, and counts the lost commits itself.
    ends_degraded: bool = False
    #: The value of `--witness` with which it runs too: `python` or `etcd`.
    peer: str | None = None
    #: Why it fails with that peer, if it does.
    peer_fails: str | None = None
    marks: tuple[pytest.MarkDecorator, ...] = ()


def expand(keywords: dict[str, Any], name: str, turn: int | None) -> Iterator[dict[str, Any]]:
    """Yields the keywords of each case. Consecutive turns go through all rotating values; None yields them all."""

    def product(choices: dict[str, Any]) -> list[dict[str, Any]]:
        return [dict(zip(choices, values)) for values in itertools.product(*choices.values())]

    rotations = product({key: value.values for key, value in keywords.items() if isinstance(value, Rotation)})
    random.Random(name).shuffle(rotations)
    for number, case in enumerate(product({key: value for key, value in keywords.items() if isinstance(value, list)})):
        for rotation in rotations if turn is None else [rotations[(number + turn) % len(rotations)]]:
            merged_keywords = {**keywords, **case, **rotation}
            further = merged_keywords.pop("cases", {})
            yield {**merged_keywords, **further}


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    config, cases = metafunc.config, []
    turn = None if config.getoption("--all-variants") else config.getoption("--turn")
    for mark in metafunc.definition.iter_markers("scenario"):
        keywords = dict(mark.kwargs)
        if callable(keywords.get("cases")):
            keywords["cases"] = keywords["cases"](config)
        cases += list(expand(keywords, metafunc.definition.name, turn))
    if cases:
        arguments = [name for name in metafunc.fixturenames if name in cases[0]]
        # A rotation may arrive at the variant that an earlier mark has pinned.
        parameters = {it.id: it for it in (_parameters(case, arguments, config) for case in cases)}
        metafunc.parametrize(["variant", *arguments], list(parameters.values()))


def _parameters(case: dict[str, Any], arguments: list[str], config: pytest.Config) -> Any:
    values = {name: case.pop(name) for name in arguments}
    if config.getoption("--production") and not case.get("patroni_defaults") and not case.get("addons"):
        case["production"] = True
    variant = Variant(case, **{it.name: case.pop(it.name) for it in fields(Variant) if it.name in case})
    marks = [*variant.marks, pytest.mark.timeout(LIMIT_S + 60 * config.getoption("--soak-minutes"))]
    if variant.tier != "default":
        marks.append(getattr(pytest.mark, variant.tier))
    if (witness := config.getoption("--witness")) not in ("rust", variant.peer):
        marks.append(pytest.mark.skip(reason=not_applicable(f"not comparable with --witness {witness}")))
    elif witness == variant.peer and variant.peer_fails:
        marks.append(pytest.mark.xfail(reason=variant.peer_fails, strict=False))
    return pytest.param(variant, *values.values(), marks=marks, id=_label(variant, values))


def _label(variant: Variant, values: dict[str, Any]) -> str:
    """Returns the arguments and the unusual options, in characters that `-k` accepts."""
    options, usual = Options(**variant.options), Options()
    leader = values.get("leader", variant.raft_leader)
    words = [
        *(str(value) for name, value in values.items() if name != "leader"),
        options.dcs,
        options.patroni != usual.patroni and options.patroni,
        options.timers != usual.timers and options.timers,
        not options.synchronous and "asynchronous",
        options.fast_failover and "fast",
        *(f"{name} {value}" for name, value in options.parameters.items()),
        variant.production and "production",
        leader and f"{leader} leads",
    ]
    return "-".join(re.sub(r"[^\w./-]+", "_", word.replace("'", "")) for word in words if isinstance(word, str))


@pytest.fixture
def s(variant: Variant, kind: str, tmp_path: Path) -> Iterator[Cluster]:
    addons = (*variant.options.get("addons", ()), *([Production] if variant.production else []))
    with Cluster(**{**variant.options, "witness": kind, "addons": addons}) as cluster:
        yield cluster


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> Generator[None, object, object]:
    """Starts and checks the cluster as a part of the test, so that either can fail it."""
    if not pyfuncitem.get_closest_marker("scenario"):
        return (yield)
    fixtures: dict[str, Any] = pyfuncitem.funcargs
    cluster, variant = fixtures["s"], fixtures["variant"]
    figures = {}
    try:
        _prepare(cluster, variant)
        result = yield
        figures = {"outage_s": round(cluster.outage_s(), 2), "demoted": cluster.was_demoted()}
        cluster.step("the scenario ends")
        if variant.ends_degraded:
            judgement.judge_degraded(cluster)
        else:
            figures["lost"] = judgement.judge(cluster)
        return result
    except BaseException:
        keep_logs(cluster, fixtures["tmp_path"])
        raise
    finally:
        pyfuncitem.user_properties += {**figures, **cluster.seen}.items()


def _prepare(cluster: Cluster, variant: Variant) -> None:
    if variant.formed:
        cluster.start()
        if variant.raft_leader:
            cluster.give_raft_to(cluster.in_role(variant.raft_leader).name)
        cluster.application.await_writes(5 if cluster.options.frugal else 50)
        # The new Raft leader may have cost the primary a restart.
        cluster.await_well()
    cluster.begin()


def keep_logs(cluster: Cluster, directory: Path) -> None:
    """Copies all logs, and merges them into the file `timeline`."""
    shutil.copytree(
        cluster.folder, directory, dirs_exist_ok=True, ignore=shutil.ignore_patterns("archive", "data", "*.img")
    )
    (directory / "timeline").write_text(merged(cluster))
