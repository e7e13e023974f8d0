"""Whether the witness's answer is true: a trouble is made, the answer is read, the primary loses its
power, and an operator pastes what the status offers. `test_troubles.py` has the table."""

import json
import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

from framework import clock

from .cluster import Cluster, await_that
from .node import Member, Node
from .options import NEWEST, TIMERS

#: A yes must come true within the `ttl` and so many seconds.
GRACE_S = 10

#: How long the witness may take to notice: the probe tries three times.
NOTICE_S = 75

TAKES_OVER, WRITES_WAIT, NOBODY = "the standby takes over", "promoted, no write succeeds", "nobody takes over"

Step = Callable[[Cluster], object]


def nothing(_: Cluster) -> None:
    pass


@dataclass(frozen=True)
class Trouble:
    """One row."""

    name: str
    make: Step
    #: `answer/reason`, as JSON has them.
    answer: str
    #: What happens when the primary's machine dies; None: it is left alive.
    then: str | None
    #: Found in the text of `status` with that answer.
    says: str = ""
    #: The name of the command that is offered and pasted before the primary dies, and of that after.
    pastes_before: str | None = None
    pastes_after: str | None = None
    #: `answer/reason` once it is clear that nobody takes over.
    answer_after: str | None = None
    #: What is left to do by hand, beside healing the lines and starting what is down.
    mend: Step = nothing
    raft_leader: str | None = "primary"
    synchronous: bool = True
    timers: str = TIMERS
    patroni: str = NEWEST

    def __str__(self) -> str:
        return self.name


def page(s: Cluster, path: str, of: Member | None = None) -> str:
    """Returns a page of the witness, or of the pg-witness on the host `of`; empty without a response."""
    return (of or s.witness).get(path) or ""


def cluster(s: Cluster, of: Member | None = None) -> dict[str, Any]:
    """As `/status.json` has it; empty without an answer."""
    text = page(s, "status.json", of)
    return dict(json.loads(text)["status"]["clusters"][0]) if text else {}


def offers(told: dict[str, Any], advice: bool = False) -> list[dict[str, Any]]:
    """The commands below the answer, and below notes that are more than advice; with `advice`, below all notes."""
    notes = [note for note in told.get("notes", []) if advice or note["level"] != "advice"]
    places = [told["failover"], *notes] if told else []
    # That command is for the case that the standby's log asks for it.
    places = [place for place in places if advice or "Otherwise it needs a new copy" not in (place["remedy"] or "")]
    return [place["action"] for place in places if place["action"]]


def await_answer(s: Cluster, answer: str, says: str = "", harmless: Iterable[str | None] = ()) -> None:
    """Meanwhile no other command is offered than the `harmless` ones, and no password is blamed."""
    def is_said() -> bool:
        told, text = cluster(s), " ".join(page(s, "status.txt?verbose").split())
        assert all(offer["name"] in harmless for offer in offers(told)), text
        assert "password" in says or "password mismatch" not in text, text
        return bool(told) and "{answer}/{reason}".format(**told["failover"]) == answer and says in text

    await_that(is_said, NOTICE_S, lambda: f"the answer {answer}, {says!r}:\n{page(s, 'status.txt')}", every_s=1)


def release_holds(s: Cluster) -> None:
    """Discards the commits that a forced failover has left behind, if a server is held for them."""
    host = s.witness.host
    for key in re.findall(r"\S+/hold-\S+", host.shell("pg-witness dcs list", check=False).stdout):
        s.step(f"operator: delete {key}")
        host.shell(f"pg-witness dcs delete {key}")


def paste(s: Cluster, name: str) -> str:
    """Runs the command of this name as the text of `status` has it, where its advice says. Returns it."""
    def offered() -> dict[str, Any] | None:
        lines = [line.strip() for line in page(s, "status.txt?verbose").splitlines()]
        return next((offer for offer in offers(cluster(s), advice=True)
                     if offer["name"] == name and offer["command"] in lines), None)

    offer = await_that(offered, NOTICE_S, lambda: f"{name}:\n{page(s, 'status.txt')}", every_s=1)
    s.step(f"operator: {offer['command']}")
    stops = "stop this witness" in " ".join(page(s, "status.txt?verbose").split())
    if stops:
        s.witness.stop()
    member = next(node for node in s.nodes.values() if node.running) if name.startswith("patronictl") else s.witness
    done = member.host.shell(offer["command"], check=False)
    assert done.returncode == 0, f"{offer['command']}: {done.stdout}{done.stderr}"
    if stops:
        s.witness.start()
    return str(offer["command"])


def what_follows(s: Cluster, old: Node) -> str:
    """What happens within the time that a yes promises."""
    end = clock.now() + s.timing["ttl"] + GRACE_S

    def has_taken_over() -> bool:
        return bool(s.application.acknowledged()[-1].server != old.machine.address)

    await_that(lambda: has_taken_over() or clock.now() > end, 120, "time to pass")
    if has_taken_over():
        return TAKES_OVER
    return WRITES_WAIT if s.primary() not in (None, old) else NOBODY


def run(s: Cluster, trouble: Trouble) -> None:
    """Leaves what was seen in `s.seen`."""
    await_answer(s, "yes/ready")
    trouble.make(s)
    old = next(node for node in s.nodes.values()
               if node.machine.address == s.application.acknowledged()[-1].server)
    await_answer(s, trouble.answer, trouble.says, (trouble.pastes_before, trouble.pastes_after))
    s.seen = {"answer": cluster(s)["failover"]["sentence"]}
    if trouble.pastes_before:
        pasted = paste(s, trouble.pastes_before)
        s.application.await_writes(3)
        await_that(lambda: not offers(cluster(s)) and pasted not in page(s, "status.txt?verbose"), 30,
                   lambda: f"nothing more to be offered:\n{page(s, 'status.txt')}", every_s=1)
    if trouble.then:
        if old.running:
            old.crash()
        s.seen["then"] = what_follows(s, old)
        assert s.seen["then"] == trouble.then, f"{s.seen}"
    if trouble.answer_after:
        await_answer(s, trouble.answer_after, harmless=[trouble.pastes_after])
    began = clock.now()
    if trouble.pastes_after:
        paste(s, trouble.pastes_after)
        assert what_follows(s, old) == TAKES_OVER, f"{trouble.pastes_after} has not helped"
    s.seen["pasted"] = trouble.pastes_before or trouble.pastes_after or ""
    s.heal()
    trouble.mend(s)
    for node in s.nodes.values():
        if not node.running:
            node.start()
    s.await_well(150)
    await_answer(s, "yes/ready")
    s.seen["well_s"] = round(clock.now() - began)
