"""Faults of a production-like cluster, each followed by a power cut of the primary (`fault.py`)."""

from ..fault import Fault, Trial
from ..host import DATABASE_DISK
from ..mishaps import (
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
from ..node import POSTGRES_PORT, REST_PORT
from ..production import ARCHIVE_WAL, RESTORE_WAL, Production
from ..scenario import scenario
from ..trouble import nothing
from .troubles import EDIT, UNREPLICATED, both, closed, dynamic

#: The PySyncObj release that selects Patroni 3.0.2.
OLDEST = "0.3.11"
MB = 1_000_000

PASSWORD_ROTATED = sql("primary", "ALTER ROLE replicator PASSWORD 'rotated'",
                       "SELECT pg_terminate_backend(pid) FROM pg_stat_replication")
REST_CLOSED = both(closed("primary", REST_PORT, "witness"), closed("standby", REST_PORT, "witness"))
FROM_PRIMARY = f"tcp sport {POSTGRES_PORT}"
NEEDS_LOGIN = "only a probe login shows the setting"
NEEDS_HBA = "where pg_hba rejects the probe, it starts a session only every five minutes"
COMMIT_LOCAL = alter_system("primary", "synchronous_commit = local")
STANDBY_READ_ONLY = alter_system("standby", "default_transaction_read_only = on")

HEALTHY = [
    Fault("none", probe_unnoticed, healthy=True, watch_s=10),
    Fault("none, asynchronous", nothing, healthy=True, synchronous=False, watch_s=10),
    Fault("idle, Patroni 3.0.2", nothing, healthy=True, load=None, pysyncobj=OLDEST),
    Fault("1 MB/s, Patroni's default timers", nothing, healthy=True, load=MB, timing="30/10/10"),
    # With PostgreSQL 14 and later, Patroni resumes it in its next loop.
    Fault("replay is paused", sql("standby", "SELECT pg_wal_replay_pause()"), healthy=True),
    Fault("recovery_min_apply_delay", apply_delay, healthy=True),
    Fault("archive_timeout switches segments", parameters(archive_timeout="7s"), healthy=True, load=0),
    Fault("idle, with an open transaction", open_transaction, healthy=True, load=None),
    Fault("a query conflict of 20 s", query_conflict(20), healthy=True, watch_s=45),
    Fault("PostgreSQL's port is closed to the witness",
          both(closed("primary", POSTGRES_PORT, "witness"), closed("standby", POSTGRES_PORT, "witness")), healthy=True),
    Fault("the REST APIs are closed to the witness", REST_CLOSED, healthy=True),
    Fault("the REST APIs hang", rest_api("hang"), healthy=True),
    Fault("the REST APIs report garbled LSNs", rest_api("garbled"), healthy=True),
    Fault("the REST APIs report decreasing LSNs, Patroni 3.0.2", rest_api("decreasing"), healthy=True, pysyncobj=OLDEST),
    Fault("the REST APIs report huge LSNs", rest_api("huge"), healthy=True),
]

PATRONI_AND_DCS = [
    Fault("the primary's Patroni 3.0.2 was restarted", lambda s: s.primary().patroni.restart(), pysyncobj=OLDEST),
    Fault("an MTU black hole towards the witness", witness_behind_black_hole),
    Fault("the primary's pg-witness is stopped", lambda s: s.primary().store.stop(), never_says="no primary"),
    Fault("the standby's pg-witness is stopped", lambda s: s.standby().store.stop(), never_says="clocks"),
    Fault("the primary was renamed", primary_renamed, never_says="Stop PostgreSQL"),
    Fault("the standby is stopped", lambda s: s.standby().patroni.stop()),
    Fault("Patroni is paused", dynamic(pause=True), offers="patronictl resume"),
    Fault("Patroni 3.0.2 is paused, raft", dynamic(pause=True), offers="patronictl resume", store="raft", pysyncobj=OLDEST,
          ci=True),
    Fault("synchronous_mode_strict", dynamic(synchronous_mode_strict=True), offers=EDIT),
    Fault("replication is blocked", UNREPLICATED, offers="patronictl failover"),
    Fault("the standby is on an older timeline", rewind_failed, never_says="nobody takes over", synchronous=False,
          load=0),
    Fault("the standby is fed by the archive", PASSWORD_ROTATED, synchronous=False, load=0, ci=True),
    Fault("the standby's replay hangs", hangs("standby", "startup"), load=MB),
    Fault("the standby's restore_command hangs", replaced_script("standby", RESTORE_WAL, "exec sleep 600"),
          limit="a streaming standby does not run the command"),
    Fault("synchronous_standby_names is *, without synchronous_mode", parameters(synchronous_standby_names="*"),
          synchronous=False),
    Fault("synchronous_commit is off", parameters(synchronous_commit="off")),
]

POSTGRESQL = [
    Fault("the WAL receiver hangs", hangs("standby", "walreceiver"), synchronous=False, load=0),
    Fault("the WAL receiver hangs, idle", hangs("standby", "walreceiver"), synchronous=False, load=None),
    Fault("the WAL sender hangs, asynchronous", hangs("primary", "walsender"), synchronous=False, load=0),
    Fault("the WAL sender hangs", hangs("primary", "walsender")),
    Fault("the standby's postmaster hangs", hangs("standby", "postmaster")),
    Fault("the standby's checkpointer hangs", hangs("standby", "checkpointer")),
    Fault("the primary's postmaster hangs", both(hangs("primary", "postmaster"), application_reconnects)),
    Fault("a query blocks replay indefinitely, Patroni 3.0.2, raft",
          both(parameters(max_standby_streaming_delay=-1), query_conflict(600)), load=0, store="raft", pysyncobj=OLDEST),
    Fault("the standby is stuck in a smart shutdown", smart_shutdown),
    Fault("the standby has no free connection", connections_exhausted),
    Fault("the standby's disk is full", disk_full("standby"), load=MB),
    Fault("the standby's pg_wal is not writable", wal_directory_unwritable, load=MB, synchronous=False),
    Fault("a tablespace's directory is missing on the standby",
          both(shell("primary", f"install -d -o postgres {DATABASE_DISK}/fast"),
               sql("primary", f"CREATE TABLESPACE fast LOCATION '{DATABASE_DISK}/fast'")), synchronous=False, load=0),
    Fault("the slot is invalidated and its WAL removed", wal_removed, synchronous=False),
    Fault("archive_command fails", replaced_script("primary", ARCHIVE_WAL, "exit 1"), load=MB, healthy=True),
    Fault("the standby is tagged nostream, archive_timeout 45 s",
          both(parameters(archive_timeout="45s"), dynamic(maximum_lag_on_failover=100 * MB), standby_tagged(nostream=True)),
          synchronous=False),
    Fault("replication is slower than the load",
          firewall("standby", f"{FROM_PRIMARY} limit rate over 4 kbytes/second burst 16 kbytes drop"),
          synchronous=False, load=10_000),
    Fault("an MTU black hole between the servers", firewall("standby", f"{FROM_PRIMARY} meta length > 1420 drop"),
          synchronous=False, load=10_000),
    Fault("the WAL sender hangs, Patroni 3.0.2, REST APIs closed", both(REST_CLOSED, hangs("primary", "walsender")),
          synchronous=False, load=0, store="raft", pysyncobj=OLDEST),
    Fault("max_connections was raised on the primary first", both(parameters(max_connections=200), restarted("primary"))),
    Fault("a delayed standby was restarted", both(apply_delay, restarted("standby")), synchronous=False, load=0),
    Fault("a delayed standby's WAL receiver hangs", both(apply_delay, hangs("standby", "walreceiver")),
          synchronous=False, load=0),
    Fault("replay hangs before the last write", both(hangs("standby", "startup"), sql("primary", "CREATE TABLE t ()")),
          load=None),
    Fault("replication is dropped silently, without timeouts",
          both(parameters(wal_sender_timeout=0, wal_receiver_timeout=0), closed("primary", POSTGRES_PORT, "standby")),
          synchronous=False, load=0),
    Fault("remote_apply with a delayed standby", both(parameters(synchronous_commit="remote_apply"), apply_delay)),
    Fault("synchronous_standby_names names a retired server", parameters(synchronous_standby_names="pg3"),
          synchronous=False),
    Fault("default_transaction_read_only is on", parameters(default_transaction_read_only="on")),
    Fault("ALTER SYSTEM on the primary: no synchronous standby", alter_system("primary", "synchronous_standby_names = ''")),
    Fault("ALTER SYSTEM on the primary: synchronous_commit local", COMMIT_LOCAL, limit=NEEDS_LOGIN),
    Fault("ALTER SYSTEM on the standby: read-only", STANDBY_READ_ONLY, limit=NEEDS_LOGIN),
]

WITH_ACCESS = [
    Fault("smart shutdown; pg_hba rejects the probe", both(probe_rejected, smart_shutdown), limit=NEEDS_HBA),
    Fault("no free connection; pg_hba rejects the probe", both(probe_rejected, connections_exhausted), limit=NEEDS_HBA),
    Fault("none; the probe logs in", probe_logs_in, healthy=True, watch_s=30),
    Fault("synchronous_commit local on the primary; the probe logs in", both(probe_logs_in, COMMIT_LOCAL)),
    Fault("a read-only standby; the probe logs in", both(probe_logs_in, STANDBY_READ_ONLY)),
    Fault("synchronous_standby_names on the standby; the probe logs in",
          both(probe_logs_in, alter_system("standby", "synchronous_standby_names = 'pg3'")), synchronous=False),
]

for row in (*HEALTHY, *PATRONI_AND_DCS, *POSTGRESQL, *WITH_ACCESS):
    @scenario(cluster=Production, store=(row.store,), timing=(row.timing,), synchronous=(row.synchronous,),
              pysyncobj=(row.pysyncobj,), ci=row.ci, only_ours=True, row=(row,))
    def fault(s: Production, row: Fault) -> None:
        Trial(s, row).run()
