"""The comparison of a status with the effect of a power cut."""

import pytest

from framework.patroni.trouble import NOBODY, TAKES_OVER, WRITES_WAIT
from framework.patroni.truth import (
    Result,
    missing_remedy,
    understated_outage,
    wrong_history,
    wrong_verdict,
    wrong_writes,
)

YES = {"answer": "yes", "reason": "ready", "sentence": "Yes. If a fails now, b takes over.", "unchecked": []}
IN_SYNC = {**YES, "sentence": "Yes. If a fails now, b (in sync) takes over."}
MARKED = {**YES, "unchecked": ["the watchdog"]}
NO = {"answer": "no", "reason": "no-candidate", "sentence": "No. b is not in sync.", "remedy": None, "action": None}


@pytest.mark.parametrize(
    ("verdict", "result", "synchronous", "is_wrong"),
    [
        (IN_SYNC, Result(TAKES_OVER), True, False),
        (IN_SYNC, Result(TAKES_OVER, 1, 0.2), True, True),
        (YES, Result(TAKES_OVER, 5, 1), False, False),
        (YES, Result(TAKES_OVER, 300, 60), False, True),
        (YES, Result(WRITES_WAIT), False, True),
        (YES, Result(NOBODY), False, True),
        (MARKED, Result(NOBODY), False, False),
        (NO, Result(NOBODY), True, False),
        (NO, Result(TAKES_OVER), True, True),
        (NO, Result(TAKES_OVER, 5, 1), True, False),
        (NO, Result(TAKES_OVER, 5, 1), False, True),
        (NO, Result(TAKES_OVER, 300, 60), False, False),
    ],
)
def test_verdict_is_judged_by_the_power_cut(verdict, result, synchronous, is_wrong):
    assert bool(wrong_verdict(verdict, result, synchronous)) == is_wrong


def test_no_needs_a_remedy():
    assert missing_remedy(NO)
    assert not missing_remedy({**NO, "remedy": "Start b."})


@pytest.mark.parametrize(
    ("answer", "succeed", "is_wrong"),
    [
        ("yes", True, False),
        ("yes", False, True),
        ("no", True, True),
        ("no", False, False),
        ("unknown", False, False),
    ],
)
def test_writes_answer_is_judged_by_the_application(answer, succeed, is_wrong):
    assert bool(wrong_writes({"writes": {"answer": answer}}, succeed)) == is_wrong


def test_outage_after_the_deadline_is_an_alarm():
    assert understated_outage({"writes": {"answer": "no", "level": "warning"}, "failover": NO})
    assert understated_outage({"writes": {"answer": "unknown", "level": None}, "failover": YES})
    assert not understated_outage({"writes": {"answer": "no", "level": "alarm"}, "failover": NO})


def test_history_needs_a_promotion_and_admits_loss():
    def entries(kind, size=None):
        return [{"loss": {"kind": kind, "bytes": size, "text": kind}}]

    lossless, last_second, a_minute = Result(TAKES_OVER), Result(TAKES_OVER, 5, 1), Result(TAKES_OVER, 300, 60)
    assert wrong_history([], True, lossless)
    assert wrong_history(entries("unknown"), False, Result(NOBODY))
    assert wrong_history(entries("synchronous"), True, last_second)
    assert wrong_history(entries("estimated", 0), True, a_minute)
    assert not wrong_history(entries("estimated", 0), True, last_second)
    assert not wrong_history(entries("estimated", 200), True, a_minute)
    assert not wrong_history(entries("synchronous"), True, lossless)
    assert not wrong_history([], False, Result(NOBODY))
