"""A scenario: a function with the steps and expectations, and how it is run. What is
in the name of a variant is all that distinguishes it from the others."""

import functools
import itertools
import json
import shutil
import tempfile
import time
import traceback
from dataclasses import asdict, dataclass
from pathlib import Path

from framework import clock, paths

from .cluster import Stereo
from .etcd import EtcdStereo
from .reference import TIMING, Reference
from .timeline import merged

#: The witness leads Raft, will be gone or not be heard, and nobody shall notice. The nodes
#: have said nothing to one another for long, so PySyncObj dials anew at their first
#: election, and with a password it hangs up on who asks for a vote amid the exchange of
#: keys; then it dials again after five seconds, the whole retry_timeout of the fast timers.
#: Three of the reference do the same.
LEADING_WITNESS_GOES = {"raft": ("witness",), "timing": ("30/10/10",)}

#: Where the remains of failed scenarios are kept, beside the folders of those that run.
REMAINS = Path(tempfile.gettempdir()) / "pg-witness-stereo-failed"

_registry = {}


@dataclass(frozen=True)
class Variant:
    """One row of the table."""

    steps: object
    #: Who leads the Raft group when it begins: `primary`, `standby`, `witness`, or as it comes.
    raft: str | None
    #: Patroni's `ttl`, `loop_wait` and `retry_timeout`, in seconds.
    timing: str
    pysyncobj: str
    synchronous: bool
    #: Whether it begins with a cluster that is well, or with none.
    formed: bool
    #: In the selection for CI.
    ci: bool
    #: What else it runs with, to compare: `python`, `etcd`, or None.
    rival: str | None
    #: What of it the reference is known to fail, and why; None: nothing.
    reference: str | None
    #: How the nodes' Patroni reaches the store: `raft`, `etcd3`, `mixed` (one of each) or `two hosts`.
    store: str
    arguments: tuple = ()
    #: PostgreSQL's setting; None: its default. Set by `prepare`.
    wal_sender_timeout: str | None = None
    #: `prepare(stereo, variant)` brings a cluster that others have used to the state in which this
    #: begins. None: it needs a cluster of its own.
    prepare: object = None
    #: `expect(variant, outcome)` raises AssertionError if what was measured is not good enough.
    expect: object = None
    #: `Stereo` or a subclass.
    cluster: type = Stereo

    def can_follow(self, other):
        """Whether it can run on the cluster that `other` has left."""
        return bool(self.prepare and other.prepare) and (
            (self.timing, self.pysyncobj, self.store, self.cluster)
            == (other.timing, other.pysyncobj, other.store, other.cluster))

    @property
    def name(self):
        told = [*map(str, self.arguments)]
        if self.raft:
            told.append(f"{self.raft} leads Raft")
        if self.pysyncobj != paths.NEWEST:
            told.append(f"{'PySyncObj' if self.pysyncobj in paths.PATRONI else 'Patroni'} {self.pysyncobj}")
        if not self.synchronous:
            told.append("asynchronous")
        if self.wal_sender_timeout:
            told.append(f"wal_sender_timeout {self.wal_sender_timeout}")
        if self.store != "raft":
            told.append(self.store)
        if self.timing != "20/2/5":
            told.append(self.timing)
        return self.steps.__name__ + (f"[{', '.join(told)}]" if told else "")


@dataclass
class Outcome:
    """What came out of one run; what is not measured is None."""

    scenario: str
    witness: str
    verdict: str = "passed"
    #: The longest time without an acknowledged write.
    outage_s: float | None = None
    #: From the last step before it to the promotion.
    promotion_s: float | None = None
    #: Who led the Raft group, one after the other.
    raft: str = ""
    lost: int = 0
    #: Whether a primary was demoted or lost the leader key.
    demoted: bool = False
    #: Whether the cluster got as far as the scenario's first step.
    begun: bool = False
    #: Of a trouble: what the witness said, and what followed.
    seen: dict | None = None
    seconds: float = 0.0
    remains: str = ""


def scenario(raft=(None,), timing=(None,), pysyncobj=(paths.NEWEST,), synchronous=(True,), formed=True,
             ci=False, only_ours=False, reference=None, store=("raft",), wal_sender_timeout=None,
             prepare=None, expect=None, rival="python", cluster=None, **arguments):
    """Registers the function, once for each combination. `ci`: True, or the names of the
    variants that CI runs. `arguments`: further parameters of the function and their values.
    By default, a variant whose nodes both use `etcd3:` runs on the reference cluster, with its timers."""
    def register(steps):
        for leader, timers, version, sync, kind, *values in itertools.product(
                raft, timing, pysyncobj, synchronous, store, *arguments.values()):
            bound = functools.partial(steps, **dict(zip(arguments, values)))
            functools.update_wrapper(bound, steps)
            class_ = cluster or (Reference if kind in ("etcd3", "two hosts") else Stereo)
            is_generated = issubclass(class_, Reference)
            timers = timers or (TIMING if is_generated else "20/2/5")
            compared = None if only_ours or kind == "two hosts" or (is_generated and rival == "python") else rival
            variant = Variant(bound, leader, timers, version, sync, formed, False, compared, reference,
                              kind, tuple(values), wal_sender_timeout, prepare, expect, class_)
            chosen = ci is True or (ci is not False and variant.name in ci)
            variant = Variant(**{**vars(variant), "ci": chosen})
            assert variant.name not in _registry, variant.name
            _registry[variant.name] = variant
        if ci not in (True, False):
            unknown = set(ci) - set(_registry)
            assert not unknown, f"ci names no variant: {unknown}"
        return steps

    return register


def all_scenarios():
    """name -> variant, in the order in which they are written."""
    from . import scenarios  # noqa: F401  Registers them.
    return dict(_registry)


def run(variants, kind):
    """Runs them with this witness, in this process and on one cluster, and yields the outcome of
    each. A failure is not raised; it is the last outcome."""
    began = time.monotonic()
    first = next(variants)
    timing = dict(zip(("ttl", "loop_wait", "retry_timeout"), map(int, first.timing.split("/"))))
    cluster = getattr(first.cluster, "WITH_ETCD", EtcdStereo) if kind == "etcd" else first.cluster
    with cluster(kind, timing, pysyncobj=first.pysyncobj, synchronous=first.synchronous, store=first.store,
                 frugal=bool(first.prepare)) as stereo:
        for variant in itertools.chain([first], variants):
            outcome = Outcome(variant.name, kind)
            try:
                if variant.formed and not stereo.steps:
                    stereo.start()
                _run(variant, stereo, outcome)
            except Exception as error:
                outcome.verdict = f"failed: {_reason(error)}"
                outcome.remains = str(keep_remains(stereo, outcome, error))
            outcome.seconds = round(time.monotonic() - began, 1)
            yield outcome
            if outcome.verdict != "passed":
                return
            began = time.monotonic()


def _reason(error):
    """What an expectation says that is not met; of any other error also where it arose."""
    words = str(error).partition("\n")[0]
    if words and isinstance(error, AssertionError):
        return words
    line = traceback.extract_tb(error.__traceback__)[-1]
    return f"{type(error).__name__} in {line.name}: {line.line}" + (f": {words}" if words else "")


def _prepare(stereo, variant):
    if variant.raft:
        stereo.give_raft_to(stereo.in_role(variant.raft).name)
        stereo.await_well()
    if variant.formed:
        stereo.application.await_writes(stereo.FIRST_WRITES)
        # The new Raft leader may have cost the primary a restart meanwhile.
        stereo.await_well()


def _run(variant, stereo, outcome):
    (variant.prepare or _prepare)(stereo, variant)
    demotions = {node: node.demotions() for node in stereo.nodes.values()}
    began = stereo.began = clock.now()
    stereo.step("the scenario begins")
    outcome.begun = True
    try:
        variant.steps(stereo)
    finally:
        ended = clock.now()
        stereo.step("the scenario ends; what must hold now")
        _measure(stereo, began, ended, outcome)
        outcome.seen = stereo.seen
        outcome.demoted = _lost_the_key(stereo, began) or any(
            node.demotions() > before for node, before in demotions.items())
    outcome.lost = stereo.judge()
    if variant.expect:
        variant.expect(variant, outcome)


def _measure(stereo, began, ended, outcome):
    before = stereo.application.last_before(began)
    if before is not None:
        outcome.outage_s = round(stereo.application.longest_silence_s(before, ended), 2)
    leads = [event for event in stereo.observer.events("raft", leads=True) if event["time"] <= ended]
    at_begin = [event["subject"] for event in leads if event["time"] < began][-1:]
    since = [event["subject"] for event in leads if event["time"] >= began]
    outcome.raft = " → ".join(name for name, _ in itertools.groupby([*at_begin, *since]))
    outcome.promotion_s = _promotion_s(stereo, began)


def _lost_the_key(stereo, began):
    """Whether the leader key was deleted or went to another node since then. With `failsafe_mode` a
    primary outlasts its key, and writes it again."""
    changes = stereo.observer.events("key", subject="leader")
    if stereo.failsafe:
        changes = [change for change in changes if change["value"]]
    return any(before["value"] not in (None, after["value"]) and after["time"] >= began
               for before, after in itertools.pairwise(changes))


def _promotion_s(stereo, began):
    """From the last thing that befell the primary to the first change of it; None when
    that was nothing of ours."""
    primaries = stereo.observer.events("postgres", role="primary")
    before = [event["subject"] for event in primaries if event["time"] < began][-1:]
    changed = next((event["time"] for event in primaries
                    if event["time"] >= began and [event["subject"]] != before), None)
    if changed is None or not before:
        return None
    name = before[0]
    faults = [at for at, text in stereo.steps
              if began < at < changed and text.startswith((f"{name}:", f"{name}'s"))]
    return round(changed - faults[-1], 2) if faults else None


def keep_remains(stereo, outcome, error):
    """One folder with all logs and the story that they tell together; its path."""
    REMAINS.mkdir(exist_ok=True)
    plain = "".join(c if c.isalnum() else "-" for c in outcome.scenario).strip("-")
    folder = Path(tempfile.mkdtemp(prefix=f"{plain}-{outcome.witness}-", dir=REMAINS))
    shutil.copytree(stereo.folder, folder, dirs_exist_ok=True,
                    ignore=lambda _, names: {"postgres", "archive"} & set(names)
                    | {n for n in names if n.startswith(".s.")})
    (folder / "failure").write_text(f"{outcome.scenario}, {outcome.witness}\n\n{error}\n")
    (folder / "outcome.json").write_text(json.dumps(asdict(outcome), indent=2) + "\n")
    try:
        (folder / "timeline").write_text(merged(stereo))
    except Exception as another:
        (folder / "timeline").write_text(f"{another!r}\n")
    return folder
