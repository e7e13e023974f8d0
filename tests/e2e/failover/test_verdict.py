"""Faults of a cluster with WAL archiving, each followed by a power cut of the primary (`trial.py`)."""

from framework.patroni.archiving import ARCHIVE_WAL, ARCHIVING, RESTORE_WAL
from framework.patroni.cluster import Cluster
from framework.patroni.host import DATABASE_DISK
from framework.patroni.mishaps import (
    alter_system,
    application_reconnects,
    apply_delay,
    connections_exhausted,
    disk_full,
    firewall,
    hangs,
    open_transaction,
    parameters,
    primary_renamed,
    probe_logs_in,
    probe_rejected,
    probe_unnoticed,
    query_conflict,
    replaced_script,
    rest_api,
    restarted,
    rewind_failed,
    shell,
    smart_shutdown,
    sql,
    standby_tagged,
    wal_directory_unwritable,
    wal_removed,
    witness_behind_black_hole,
)
from framework.patroni.node import POSTGRES_PORT, REST_PORT
from framework.patroni.options import DEFAULT_TIMERS, OLDEST
from framework.patroni.scenario import scenario
from framework.patroni.trial import Condition, Trial
from framework.patroni.trouble import nothing

from .test_troubles import EDIT, UNREPLICATED, both, closed, dynamic

MB = 1_000_000

PASSWORD_ROTATED = sql(
    "primary", "ALTER ROLE replicator PASSWORD 'rotated'", "SELECT pg_terminate_backend(pid) FROM pg_stat_replication"
)
ENDLESS_CONFLICT = both(parameters(max_standby_streaming_delay=-1), query_conflict(600))
REST_CLOSED = both(closed("primary", REST_PORT, "witness"), closed("standby", REST_PORT, "witness"))
FROM_PRIMARY = f"tcp sport {POSTGRES_PORT}"
NEEDS_LOGIN = "only a probe login shows the setting"
NEEDS_HBA = "where pg_hba rejects the probe, it starts a session only every five minutes"
COMMIT_LOCAL = alter_system("primary", "synchronous_commit = local")
STANDBY_READ_ONLY = alter_system("standby", "default_transaction_read_only = on")

HEALTHY = [
    Condition("none", probe_unnoticed, healthy=True, watch_s=10),
    Condition("none, asynchronous", nothing, healthy=True, synchronous=False, watch_s=10),
    Condition("idle, Patroni 3.0.2", nothing, healthy=True, load=None, patroni=OLDEST),
    Condition("1 MB/s, Patroni's default timers", nothing, healthy=True, load=MB, timers=DEFAULT_TIMERS),
    # With PostgreSQL 14 and later, Patroni resumes it in its next loop.
    Condition("replay is paused", sql("standby", "SELECT pg_wal_replay_pause()"), healthy=True),
    Condition("recovery_min_apply_delay", apply_delay, healthy=True),
    Condition("archive_timeout switches segments", parameters(archive_timeout="7s"), healthy=True, load=0),
    Condition("idle, with an open transaction", open_transaction, healthy=True, load=None),
    Condition("a query conflict of 20 s", query_conflict(20), healthy=True, watch_s=45),
    Condition(
        "PostgreSQL's port is closed to the witness",
        both(closed("primary", POSTGRES_PORT, "witness"), closed("standby", POSTGRES_PORT, "witness")),
        healthy=True,
    ),
    Condition("the REST APIs are closed to the witness", REST_CLOSED, healthy=True),
    Condition("the REST APIs hang", rest_api("hang"), healthy=True),
    Condition("the REST APIs report garbled LSNs", rest_api("garbled"), healthy=True),
    Condition(
        "the REST APIs report decreasing LSNs, Patroni 3.0.2", rest_api("decreasing"), healthy=True, patroni=OLDEST
    ),
    Condition("the REST APIs report huge LSNs", rest_api("huge"), healthy=True),
]

PATRONI_AND_DCS = [
    Condition("the primary's Patroni 3.0.2 was restarted", lambda s: s.primary().patroni.restart(), patroni=OLDEST),
    Condition("an MTU black hole towards the witness", witness_behind_black_hole),
    Condition("the primary's pg-witness is stopped", lambda s: s.primary().store.stop(), never_says="no primary"),
    Condition("the standby's pg-witness is stopped", lambda s: s.standby().store.stop(), never_says="clocks"),
    Condition("the primary was renamed", primary_renamed, never_says="Stop PostgreSQL"),
    Condition("the standby is stopped", lambda s: s.standby().patroni.stop()),
    Condition("Patroni is paused", dynamic(pause=True), offers="patronictl resume"),
    Condition(
        "Patroni 3.0.2 is paused, raft", dynamic(pause=True), offers="patronictl resume", dcs="raft", patroni=OLDEST
    ),
    Condition("synchronous_mode_strict", dynamic(synchronous_mode_strict=True), offers=EDIT),
    Condition("replication is blocked", UNREPLICATED, offers="patronictl failover"),
    Condition(
        "the standby is on an older timeline", rewind_failed, never_says="nobody takes over", synchronous=False, load=0
    ),
    Condition("the standby is fed by the archive", PASSWORD_ROTATED, synchronous=False, load=0, tier="default"),
    Condition("the standby's replay hangs", hangs("standby", "startup"), load=MB),
    Condition(
        "the standby's restore_command hangs",
        replaced_script("standby", RESTORE_WAL, "exec sleep 600"),
        limits={"verdict": "a streaming standby does not run the command"},
    ),
    Condition(
        "synchronous_standby_names is *, without synchronous_mode",
        parameters(synchronous_standby_names="*"),
        synchronous=False,
    ),
    Condition("synchronous_commit is off", parameters(synchronous_commit="off")),
]

POSTGRESQL = [
    Condition("the WAL receiver hangs", hangs("standby", "walreceiver"), synchronous=False, load=0),
    Condition("the WAL receiver hangs, idle", hangs("standby", "walreceiver"), synchronous=False, load=None),
    Condition("the WAL sender hangs, asynchronous", hangs("primary", "walsender"), synchronous=False, load=0),
    Condition("the WAL sender hangs", hangs("primary", "walsender")),
    Condition("the standby's postmaster hangs", hangs("standby", "postmaster")),
    Condition("the standby's checkpointer hangs", hangs("standby", "checkpointer")),
    Condition("the primary's postmaster hangs", both(hangs("primary", "postmaster"), application_reconnects)),
    Condition(
        "a query blocks replay indefinitely, Patroni 3.0.2, raft",
        both(dynamic(postgresql={"pre_promote": None}), ENDLESS_CONFLICT),
        load=0,
        dcs="raft",
        patroni=OLDEST,
    ),
    Condition("a query blocks replay until the promotion ends it", ENDLESS_CONFLICT, load=0, healthy=True),
    Condition("the standby is stuck in a smart shutdown", smart_shutdown),
    Condition("the standby has no free connection", connections_exhausted),
    Condition(
        "the standby's disk is full",
        disk_full("standby"),
        load=MB,
        offers="patronictl failover",
        repair=f"mount -o remount,size=8g {DATABASE_DISK}",
    ),
    Condition("the standby's pg_wal is not writable", wal_directory_unwritable, load=MB, synchronous=False),
    Condition(
        "a tablespace's directory is missing on the standby",
        both(
            shell("primary", f"install -d -o postgres {DATABASE_DISK}/fast"),
            sql("primary", f"CREATE TABLESPACE fast LOCATION '{DATABASE_DISK}/fast'"),
        ),
        synchronous=False,
        load=0,
    ),
    Condition("the slot is invalidated and its WAL removed", wal_removed, synchronous=False),
    Condition("archive_command fails", replaced_script("primary", ARCHIVE_WAL, "exit 1"), load=MB, healthy=True),
    Condition(
        "the standby is tagged nostream, archive_timeout 45 s",
        both(
            parameters(archive_timeout="45s"), dynamic(maximum_lag_on_failover=100 * MB), standby_tagged(nostream=True)
        ),
        synchronous=False,
    ),
    Condition(
        "replication is slower than the load",
        firewall("standby", f"{FROM_PRIMARY} limit rate over 4 kbytes/second burst 16 kbytes drop"),
        synchronous=False,
        load=10_000,
    ),
    Condition(
        "an MTU black hole between the servers",
        firewall("standby", f"{FROM_PRIMARY} meta length > 1420 drop"),
        synchronous=False,
        load=10_000,
    ),
    Condition(
        "the WAL sender hangs, Patroni 3.0.2, REST APIs closed",
        both(REST_CLOSED, hangs("primary", "walsender")),
        synchronous=False,
        load=0,
        dcs="raft",
        patroni=OLDEST,
    ),
    Condition(
        "max_connections was raised on the primary first", both(parameters(max_connections=200), restarted("primary"))
    ),
    Condition("a delayed standby was restarted", both(apply_delay, restarted("standby")), synchronous=False, load=0),
    Condition(
        "a delayed standby's WAL receiver hangs",
        both(apply_delay, hangs("standby", "walreceiver")),
        synchronous=False,
        load=0,
    ),
    Condition(
        "replay hangs before the last write",
        both(hangs("standby", "startup"), sql("primary", "CREATE TABLE t ()")),
        load=None,
    ),
    Condition(
        "replication is dropped silently, without timeouts",
        both(parameters(wal_sender_timeout=0, wal_receiver_timeout=0), closed("primary", POSTGRES_PORT, "standby")),
        synchronous=False,
        load=0,
    ),
    Condition("remote_apply with a delayed standby", both(parameters(synchronous_commit="remote_apply"), apply_delay)),
    Condition(
        "synchronous_standby_names names a retired server",
        parameters(synchronous_standby_names="pg3"),
        synchronous=False,
    ),
    Condition("default_transaction_read_only is on", parameters(default_transaction_read_only="on")),
    Condition(
        "ALTER SYSTEM on the primary: no synchronous standby", alter_system("primary", "synchronous_standby_names = ''")
    ),
    Condition("ALTER SYSTEM on the primary: synchronous_commit local", COMMIT_LOCAL),
    Condition(
        "ALTER SYSTEM on the standby: read-only",
        STANDBY_READ_ONLY,
        limits={"verdict": NEEDS_LOGIN, "writes": NEEDS_LOGIN},
    ),
]

WITH_ACCESS = [
    Condition(
        "smart shutdown; pg_hba rejects the probe", both(probe_rejected, smart_shutdown), limits={"verdict": NEEDS_HBA}
    ),
    Condition("no free connection; pg_hba rejects the probe", both(probe_rejected, connections_exhausted)),
    Condition("none; the probe logs in", probe_logs_in, healthy=True, watch_s=30),
    Condition("synchronous_commit local on the primary; the probe logs in", both(probe_logs_in, COMMIT_LOCAL)),
    Condition("a read-only standby; the probe logs in", both(probe_logs_in, STANDBY_READ_ONLY)),
    Condition(
        "synchronous_standby_names on the standby; the probe logs in",
        both(probe_logs_in, alter_system("standby", "synchronous_standby_names = 'pg3'")),
        synchronous=False,
    ),
]


@scenario(
    **ARCHIVING,
    cases=[
        {
            "row": row,
            "dcs": row.dcs,
            "timers": row.timers,
            "synchronous": row.synchronous,
            "patroni": row.patroni,
            "tier": row.tier,
        }
        for row in (*HEALTHY, *PATRONI_AND_DCS, *POSTGRESQL, *WITH_ACCESS)
    ],
)
def test_fault(s: Cluster, row: Condition) -> None:
    Trial(s, row).run()
