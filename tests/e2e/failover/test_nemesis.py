"""Seeded random faults. `--faults`, `--episodes`, `--kinds`, `--seed` and `--stalls` choose other schedules."""

import pytest
from framework.patroni.nemesis import campaign
from framework.patroni.nemesis.mixed import KINDS, MixedSchedule, mixed_schedules, parse_kinds
from framework.patroni.nemesis.schedule import Schedule, schedules
from framework.patroni.options import LIGHT, STALLS
from framework.patroni.scenario import scenario
from framework.patroni.subscriptions import Subscriptions

#: This schedule loses commits with `PG_WITNESS_BUG=old-primary-retakes-key`.
SHORT = Schedule(seed=127, faults=2)
#: Ten episodes with their comparisons take half of this.
EPISODES_LIMIT_S = 1800


def case(schedule, **keywords):
    return {
        "schedule": schedule,
        "fast_failover": schedule.is_fast,
        "stall_failover": schedule.is_fast and isinstance(schedule, MixedSchedule),
        **(STALLS if schedule.has_stalls else {}),
        **keywords,
    }


def cases(config):
    seed = config.getoption("--seed") or 1 + 4 * config.getoption("--turn")
    if count := config.getoption("--faults"):
        return [case(it) for it in schedules(seed, count, config.getoption("--stalls"))]
    if count := config.getoption("--episodes"):
        kinds = parse_kinds(config.getoption("--kinds") or ",".join(KINDS))
        parameters = {"pg_witness.commit_guard": "off"} if config.getoption("--without-commit-guard") else {}
        return [
            case(it, parameters=parameters, addons=(Subscriptions,), marks=(pytest.mark.timeout(EPISODES_LIMIT_S),))
            for it in mixed_schedules(seed, count, kinds, config.getoption("--stalls"))
        ]
    return [
        case(SHORT, tier="default"),
        *map(case, schedules(seed, 30)),
        *(case(MixedSchedule(seed + index, 6)) for index in range(2)),
        case(Schedule(seed + 2, 6, has_stalls=True)),
        case(Schedule(seed + 3, 6, has_stalls=True), production=True),
    ]


@scenario(**LIGHT, cases=cases)
def test_nemesis(s, schedule):
    campaign.run(s, schedule)
