"""Schedules with short episodes of chosen kinds, a pure function of the seed. In each episode, one server keeps
every acknowledged commit."""

import random
from dataclasses import dataclass, replace

from .schedule import (
    DISK,
    FIRST_FAULT_S,
    HOST,
    OBSTACLES,
    PARTITION,
    POSTGRESQL,
    POWER_CUT,
    PRIMARY,
    REVERT,
    STANDBY,
    WITNESS,
    Episode,
    Injection,
    Schedule,
)

BLACKOUT, REBOOT, CANCEL, OVERLAP = "blackout", "reboot", "cancel", "overlap"
REVERT_DATA, REVERT_HOST = "revert", "revert-host"
#: The frequency of each kind of episode.
WEIGHTS = {BLACKOUT: 7, REBOOT: 5, REVERT_DATA: 5, REVERT_HOST: 2, CANCEL: 5, OVERLAP: 1}
KINDS = tuple(WEIGHTS)

#: A violation ends the remaining episodes of its cluster, and the WAL that a snapshot must copy grows with each one.
EPISODES_PER_SEED = 10
#: The age of a snapshot when it is restored. The mark may be about 6 s old.
SNAPSHOT_AGE_S = (10, 12)
#: The time after which the leader key has expired, and a server that runs alone has tried to take it.
ALONE_S = (27, 32)
#: The further time in which a server that had forgotten its refusal would take the key.
OBSTACLE_S = 20


@dataclass(frozen=True)
class MixedSchedule:
    """The episodes of one cluster. A shorter schedule is a prefix of a longer one with the same seed and kinds."""

    seed: int
    count: int = EPISODES_PER_SEED
    kinds: tuple[str, ...] = KINDS
    #: Whether disks hang and checkpoints are busy in the episodes of the kind `OVERLAP`.
    has_stalls: bool = False

    def __str__(self) -> str:
        kinds = "" if self.kinds == KINDS else f" of {' '.join(self.kinds)}"
        return f"seed {self.seed}, {self.count} episodes{kinds}" + (", with stalls" if self.has_stalls else "")

    @property
    def is_fast(self) -> bool:
        """Odd seeds use fast failover and stall failover."""
        return self.seed % 2 == 1 or self.has_stalls

    def episodes(self) -> list[Episode]:
        rng = random.Random(self.seed)
        return [self._episode(rng) for _ in range(self.count)]

    def _episode(self, rng: random.Random) -> Episode:
        [kind] = rng.choices(self.kinds, [WEIGHTS[it] for it in self.kinds])
        if kind == OVERLAP:
            seed = 2 * rng.randrange(1 << 30) + self.seed % 2
            return Schedule(seed, has_stalls=self.has_stalls).episodes()[0]
        if kind == BLACKOUT:
            episode = _blackout(rng)
        elif kind == REBOOT:
            episode = _reboot(rng)
        elif kind == CANCEL:
            episode = _cancel(rng)
        else:
            episode = _revert(rng, HOST if kind == REVERT_HOST else DISK)
        return replace(episode, kind=kind, batch_s=rng.choice((None, 0.0)))


def mixed_schedules(first_seed: int, count: int, kinds: tuple[str, ...], has_stalls: bool) -> list[MixedSchedule]:
    """Divides the episodes among consecutive seeds."""
    seeds = -(-count // EPISODES_PER_SEED)
    return [
        MixedSchedule(first_seed + index, (count + seeds - 1 - index) // seeds, kinds, has_stalls)
        for index in range(seeds)
    ]


def parse_kinds(text: str) -> tuple[str, ...]:
    kinds = tuple(text.split(","))
    if not set(kinds) <= set(WEIGHTS):
        raise ValueError(text)
    return kinds


def _blackout(rng: random.Random) -> Episode:
    """All three hosts lose power. They boot together or in any order, or the last only after commits have resumed."""
    roles = rng.sample((PRIMARY, STANDBY, WITNESS), 3)
    is_together, is_last_late = rng.choice(((True, False), (True, False), (False, False), (False, True), (True, True)))
    boot_s = FIRST_FAULT_S + rng.uniform(0.5, 2)
    faults = []
    for role in roles:
        awaits_commit = is_last_late and role == roles[-1]
        faults.append(Injection(POWER_CUT, role, HOST, FIRST_FAULT_S, boot_s, awaits_commit=awaits_commit))
        boot_s += 0 if is_together else rng.uniform(0, 6)
    return Episode(tuple(rng.sample(faults, 3)), None, needs_arming=False)


def _reboot(rng: random.Random) -> Episode:
    """The primary or both servers lose power briefly, and keep their disks. One may boot only after commits have resumed."""
    roles = rng.choice(((PRIMARY,), (PRIMARY, STANDBY), (PRIMARY, STANDBY)))
    late = rng.choice((None, rng.choice(roles)))
    faults = tuple(
        Injection(POWER_CUT, role, HOST, FIRST_FAULT_S, FIRST_FAULT_S + rng.uniform(0.5, 4), awaits_commit=role == late)
        for role in roles
    )
    return Episode(faults, None, needs_arming=False)


def _revert(rng: random.Random, part: str) -> Episode:
    """A server boots from a snapshot. The other one keeps running, or loses power too and boots at any time."""
    role, other = rng.choice(((PRIMARY, STANDBY), (PRIMARY, STANDBY), (STANDBY, PRIMARY)))
    boot_s = FIRST_FAULT_S + rng.uniform(0.5, 3)
    reverted = Injection(REVERT, role, part, FIRST_FAULT_S, boot_s)
    intact = Injection(POWER_CUT, other, HOST, FIRST_FAULT_S, boot_s)
    late = (reverted, replace(intact, end_s=boot_s + rng.uniform(*ALONE_S)))
    faults: tuple[Injection, ...] = rng.choice(
        (
            (reverted,),
            (reverted,),
            (reverted, replace(intact, end_s=boot_s + rng.choice((0, rng.uniform(0, 12))))),
            late,
            late,
            (replace(reverted, awaits_commit=True), intact),
        )
    )
    needs_arming = len(faults) == 1 and rng.random() < 0.5
    # With its own generator, an obstacle does not change the other episodes of a seed.
    obstacle = random.Random(boot_s).choice((None, *OBSTACLES))
    if faults is late and obstacle:
        end_s = late[1].end_s + OBSTACLE_S
        faults = (reverted, replace(intact, end_s=end_s), Injection(obstacle, role, POSTGRESQL, boot_s, end_s))
    return Episode(faults, None, needs_arming=needs_arming, snapshot_age_s=rng.uniform(*SNAPSHOT_AGE_S))


def _cancel(rng: random.Random) -> Episode:
    """The clients still reach a primary whose commits wait in vain, until the standby has replaced it."""
    how, end_s = rng.choice(("drop", "drop", "reject")), FIRST_FAULT_S + rng.uniform(3, 5)
    faults = [Injection(PARTITION, PRIMARY, HOST, FIRST_FAULT_S, end_s, (STANDBY, WITNESS), how, awaits_commit=True)]
    if rng.random() < 0.3:
        faults.append(Injection(POWER_CUT, PRIMARY, HOST, end_s, end_s + rng.uniform(1, 6)))
    return Episode(tuple(faults), None, needs_arming=rng.random() < 0.5)
