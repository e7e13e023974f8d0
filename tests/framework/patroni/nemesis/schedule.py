"""The nemesis's schedule, a pure function of the seed. An episode begins with a redundant cluster, and has
several faults that overlap and end independently."""

import random
from dataclasses import dataclass, replace

PARTITION, PAUSE, POWER_CUT, STOP, KILL, SWITCHOVER, HANG = KINDS = (
    "partition",
    "pause",
    "power cut",
    "clean stop",
    "kill",
    "switchover",
    "hang",
)
HOST, PATRONI, POSTGRESQL, DCS, HAPROXY, DISK, CHECKPOINTER = (
    "host",
    "Patroni",
    "PostgreSQL",
    "DCS",
    "HAProxy",
    "disk",
    "checkpointer",
)
#: A power cut, after which a server boots from a snapshot of its database's `DISK`, or of the whole `HOST`.
REVERT = "revert"
#: The conditions that some episodes have besides their faults.
LOST_ADDRESS, SLOW_REPLAY, FULL_POOLS = CONDITIONS = ("lost address", "slow replay", "full pools")
#: The conditions that keep a reverted server from testing itself for the mark again, once it has been refused.
FULL_AFTER_REFUSAL, PAUSED_AFTER_REFUSAL = OBSTACLES = (
    "full pools after the refusal",
    "paused replay after the refusal",
)
#: The roles of the hosts when an episode begins.
PRIMARY, STANDBY, WITNESS, CLIENT = ROLES = ("primary", "standby", "witness", "client")

#: The number of faults on one cluster. Fast failover disarms itself after three releases in 15 minutes.
FAULTS_PER_SEED = 15
#: A batch load starts this long before a fault.
FIRST_FAULT_S = 3.0
BATCH_LOAD_S = 5
#: The time in which the members notice slow replay or full pools.
NOTICE_S = 20
#: The earliest handover after the start of a stall.
HANDOVER_S = 10

#: The targets on each host. Repetition is weight.
_PARTS = {
    PRIMARY: (HOST, HOST, PATRONI, PATRONI, POSTGRESQL, DCS),
    STANDBY: (HOST, HOST, PATRONI, PATRONI, POSTGRESQL, DCS),
    WITNESS: (HOST, DCS),
    CLIENT: (HAPROXY,),
}


@dataclass(frozen=True)
class Injection:
    """One fault at its time. Times are seconds since the start of the episode."""

    kind: str
    role: str
    part: str
    start_s: float
    end_s: float
    #: For a partition: the roles of the unreachable hosts, and `drop`, `reject` or `one way`.
    peers: tuple[str, ...] = ()
    how: str = ""
    #: Whether the repair also waits until another server has acknowledged a commit, which must happen.
    awaits_commit: bool = False

    def __str__(self) -> str:
        peers = f" from {', '.join(self.peers)} ({self.how})" if self.peers else ""
        until = " and a commit" if self.awaits_commit else ""
        return f"{self.start_s:.1f} to {self.end_s:.1f} s{until}: {self.kind} of the {self.role}'s {self.part}{peers}"

    def conflicts_with(self, other: "Injection") -> bool:
        """Returns True if both act on one process, so that one repair would end both."""
        return self.role == other.role and bool(self._processes() & other._processes())

    def _processes(self) -> set[str]:
        if self.kind in (PARTITION, SWITCHOVER):
            return set()
        if self.part == CHECKPOINTER:
            return {PATRONI, POSTGRESQL}
        # A process that waits for a hung disk cannot be killed.
        if self.part in (HOST, DISK):
            return {PATRONI, POSTGRESQL, DCS}
        return {PATRONI, POSTGRESQL} if (self.kind, self.part) == (STOP, PATRONI) else {self.part}


@dataclass(frozen=True)
class Episode:
    """The faults in the order of their start."""

    faults: tuple[Injection, ...]
    #: When a batch load starts, if there is one.
    batch_s: float | None
    kind: str = "overlap"
    #: Whether it begins only when fast failover is armed, if the cluster has that.
    needs_arming: bool = True
    #: The least age of the snapshot that a `REVERT` restores.
    snapshot_age_s: float = 0


@dataclass(frozen=True)
class Schedule:
    """The faults of one cluster. A shorter schedule is a prefix of a longer one with the same seed."""

    seed: int
    faults: int = FAULTS_PER_SEED
    #: Whether disks hang and checkpoints are busy too. The cluster then has fast failover and stall failover.
    has_stalls: bool = False

    def __str__(self) -> str:
        return f"seed {self.seed}, {self.faults} faults" + (", with stalls" if self.has_stalls else "")

    @property
    def is_fast(self) -> bool:
        """Odd seeds use fast failover."""
        return self.seed % 2 == 1 or self.has_stalls

    def episodes(self) -> list[Episode]:
        rng, remaining = random.Random(self.seed), self.faults
        episodes: list[Episode] = []
        while remaining > 0:
            episode = _episode(rng, failover_s=6 if self.is_fast else 24, has_stalls=self.has_stalls)
            faults = episode.faults[:remaining]
            # With its own generator, a condition does not change the faults of a seed.
            episodes.append(_with_condition(random.Random(f"{self.seed}/{len(episodes)}"), faults, episode.batch_s))
            remaining -= len(episode.faults)
        return episodes


def schedules(first_seed: int, faults: int, has_stalls: bool = False) -> list[Schedule]:
    """Divides the faults among an even number of consecutive seeds, unless one cluster can take them all."""
    seeds = 1 if faults <= FAULTS_PER_SEED else 2 * -(-faults // (2 * FAULTS_PER_SEED))
    return [Schedule(first_seed + index, (faults + seeds - 1 - index) // seeds, has_stalls) for index in range(seeds)]


def _with_condition(rng: random.Random, faults: tuple[Injection, ...], batch_s: float | None) -> Episode:
    """Adds a condition to half of the episodes. It outlasts their faults, or ends amid them."""
    kind, duration_s = rng.choice(CONDITIONS), max(fault.end_s for fault in faults) + rng.uniform(-2, 12)
    if rng.random() < 0.5:
        return Episode(faults, batch_s)
    if kind == LOST_ADDRESS:
        start_s = rng.choice(faults).start_s
        roles = rng.choice(((PRIMARY,), (STANDBY,), (PRIMARY, STANDBY, WITNESS), (PRIMARY, STANDBY, WITNESS)))
        added = [Injection(kind, role, HOST, start_s, max(duration_s, start_s) + rng.uniform(4, 12)) for role in roles]
    else:
        faults = tuple(replace(it, start_s=it.start_s + NOTICE_S, end_s=it.end_s + NOTICE_S) for it in faults)
        batch_s = None if batch_s is None else batch_s + NOTICE_S
        added = [Injection(kind, STANDBY if kind == SLOW_REPLAY else PRIMARY, POSTGRESQL, 0, duration_s + NOTICE_S)]
    return Episode(tuple(sorted((*faults, *added), key=lambda fault: fault.start_s)), batch_s)


def _episode(rng: random.Random, failover_s: float, has_stalls: bool) -> Episode:
    if has_stalls and rng.random() < 0.25:
        faults = _rejoin(rng)
    elif has_stalls and rng.random() < 0.5:
        # The other faults meet the detection, the handover or the new primary. The disk returns at any of those times.
        faults = [
            Injection(
                HANG,
                PRIMARY,
                DISK,
                FIRST_FAULT_S,
                FIRST_FAULT_S + rng.choice((rng.uniform(10, 14), rng.uniform(14, 40))),
            )
        ]
        failover_s = HANDOVER_S
    else:
        faults = _cascade(rng, failover_s) if rng.random() < 0.4 else []
    starts = [fault.start_s for fault in faults] or [FIRST_FAULT_S]
    for _ in range(rng.choice((0, 1, 1, 2) if faults else (1, 2, 2, 3))):
        # The next fault is simultaneous, interrupts the reaction to an earlier one, or follows a failover.
        starts.append(
            rng.choice(starts) + rng.choice((rng.uniform(0, 2), rng.uniform(2, 8), failover_s + rng.uniform(0, 8)))
        )
    while len(faults) < len(starts):
        start_s = starts[len(faults)]
        # Most faults outlast the start of the last one, some by more than the ttl.
        end_s = start_s + rng.uniform(0.5, 6) if rng.random() < 0.2 else max(starts) + rng.uniform(2, 30)
        fault = _fault(rng, start_s, end_s, is_first=not faults)
        if has_stalls and fault.role in (PRIMARY, STANDBY) and rng.random() < 0.2:
            fault = Injection(HANG, fault.role, DISK, start_s, end_s)
        if not any(fault.conflicts_with(other) for other in faults):
            faults.append(fault)
    batch_s = rng.choice(starts) - FIRST_FAULT_S if rng.random() < 0.5 else None
    return Episode(tuple(sorted(faults, key=lambda fault: fault.start_s)), batch_s)


def _rejoin(rng: random.Random) -> list[Injection]:
    """The standby returns during a busy checkpoint, and the primary is then partitioned for longer than the `ttl`."""
    busy_s = FIRST_FAULT_S + 10
    cut_s = busy_s + rng.uniform(10, 20)
    end_s = cut_s + rng.uniform(26, 32)
    return [
        Injection(STOP, STANDBY, PATRONI, FIRST_FAULT_S, busy_s + 1),
        Injection(PAUSE, PRIMARY, CHECKPOINTER, busy_s, rng.choice((end_s, end_s, rng.uniform(busy_s + 2, end_s)))),
        Injection(PARTITION, PRIMARY, HOST, cut_s, end_s, (STANDBY, WITNESS), rng.choice(("drop", "reject"))),
    ]


def _cascade(rng: random.Random, failover_s: float) -> list[Injection]:
    """The primary's host fails, then its successor fails, and the first returns before the second. Independent
    draws would seldom give this order."""
    second_s = FIRST_FAULT_S + failover_s + rng.uniform(1, 6)
    return_s = second_s + rng.uniform(2, 26)
    kind = rng.choice((PARTITION, PARTITION, PAUSE, PAUSE, POWER_CUT))
    peers, how = ((STANDBY, WITNESS, CLIENT), rng.choice(("drop", "reject"))) if kind == PARTITION else ((), "")
    second = rng.choice(
        (
            (STOP, PATRONI),
            (STOP, PATRONI),
            (KILL, PATRONI),
            (PAUSE, PATRONI),
            (STOP, HOST),
            (POWER_CUT, HOST),
            (KILL, POSTGRESQL),
            (KILL, DCS),
        )
    )
    return [
        Injection(kind, PRIMARY, HOST, FIRST_FAULT_S, return_s, peers, how),
        Injection(second[0], STANDBY, second[1], second_s, return_s + rng.uniform(2, 12)),
    ]


def _fault(rng: random.Random, start_s: float, end_s: float, is_first: bool) -> Injection:
    # Patroni refuses a switchover in a degraded cluster, so it comes first.
    if is_first and rng.random() < 0.2:
        return Injection(SWITCHOVER, PRIMARY, PATRONI, start_s, end_s)
    # The first fault tends to cause a failover, and the others to hit the new primary.
    [role] = rng.choices(ROLES, (15, 3, 2, 0) if is_first else (5, 10, 4, 1))
    if role != CLIENT and rng.random() < 0.3:
        others = [other for other in ROLES if other != role]
        peers = rng.choice((others, others, others[:2], [rng.choice(others)]))
        return Injection(
            PARTITION, role, HOST, start_s, end_s, tuple(peers), rng.choice(("drop", "drop", "reject", "one way"))
        )
    part = rng.choice(_PARTS[role])
    kind = rng.choice(
        (POWER_CUT, POWER_CUT, POWER_CUT, PAUSE, PAUSE, STOP, KILL) if part == HOST else (PAUSE, STOP, KILL)
    )
    return Injection(kind, role, part, start_s, end_s)
