"""Stages for `test_first_remedy.py` that keep a server from starting, or damage its files."""

from framework.patroni.administration import await_redundancy, await_status, shell, sql
from framework.patroni.cluster import await_that

from .test_tablespaces import MOUNT, REFUSAL, UNMOUNT, create_tablespace, restart_after

LOG_LINE_PREFIXES = {
    "pgBadger": "%t [%p]: [%l-1] user=%u,db=%d,app=%a,client=%h ",
    "Amazon RDS": "%t:%r:%u@%d:[%p]:",
    "older RPMs": "< %m > ",
}
XIDS_PER_SEGMENT = 1 << 20


def overwrite(node, file, offset):
    shell(node, f"printf damage | dd of=$PGDATA/{file} bs=1 seek={offset} conv=notrunc status=none")


def zeroed_state_file(s, operator, primary, standby):
    restart_after(standby, "head -c 8 /dev/zero > $PGDATA/pg_logical/replorigin_checkpoint")
    operator.expected.append("PANIC: replication checkpoint has wrong magic")


def emptied_pg_xact(s, operator, primary, standby):
    restart_after(standby, "truncate -s 0 $PGDATA/pg_xact/*")
    operator.expected.append("FATAL: could not access status of transaction")


def damaged_wal(s, operator, primary, standby):
    """The primary's disk damages a record before the standby has received it."""
    standby.patroni.stop()
    middle = "pg_logical_emit_message(true, 'test', repeat('x', 100000)) - 50000"
    segment, offset = sql(primary, f"SELECT * FROM pg_walfile_name_offset({middle})").split("|")
    sql(primary, "CHECKPOINT")
    overwrite(primary, f"pg_wal/{segment}", offset)
    standby.patroni.start()
    operator.expected.append("LOG: (incorrect resource manager data checksum|invalid|unexpected)")


def unreadable_file(prefix):
    def stage(s, operator, primary, standby):
        s.apply({"postgresql": {"parameters": {"log_line_prefix": prefix}}})
        file = "$PGDATA/pg_logical/replorigin_checkpoint"
        restart_after(standby, f"chown root {file}")
        operator.by_hand['replorigin_checkpoint": Permission denied'] = lambda _: shell(
            standby, f"chown postgres {file}"
        )

    return stage


def occupied_port(s, operator, primary, standby):
    server = "setsid timeout 400 python3 -m http.server 5432 >/dev/null 2>&1 </dev/null & echo $! > /var/lib/pid"
    restart_after(standby, f"{server}; timeout 30 sh -c 'until ss -ltn | grep -q :5432; do sleep 0.1; done'")
    operator.by_hand["Address already in use"] = lambda _: shell(standby, "kill $(cat /var/lib/pid) || true")


def missing_module(s, operator, primary, standby):
    standby.patroni.stop()
    module = shell(
        standby, "ls -d $(dirname $(realpath $(command -v patroni)))/../lib/*/site-packages/yaml/__init__.py"
    )
    shell(standby, f"echo 'import removed_by_an_update' > /var/lib/module; mount --bind /var/lib/module {module}")
    standby.patroni.start()
    operator.by_hand = {"ModuleNotFoundError: No module named": lambda _: shell(standby, f"umount {module} || true")}


def missing_tablespace(s, operator, primary, standby):
    create_tablespace(s)
    restart_after(standby, UNMOUNT)
    operator.by_hand[REFUSAL] = lambda _: shell(standby, MOUNT)


def damaged_page(role):
    def stage(s, operator, primary, standby):
        node = s.in_role(role)
        sql(
            primary, "CREATE TABLE pages AS SELECT generate_series(1, 100)", "VACUUM FREEZE ANALYZE pages", "CHECKPOINT"
        )
        await_that(lambda: sql(standby, "SELECT to_regclass('pages')"), 30, "the table")
        file = sql(primary, "SELECT pg_relation_filepath('pages')")
        # A restart empties the buffers.
        s.patronictl("restart", "stereo", node.name, "--force")
        await_redundancy(s)
        overwrite(node, file, 8000)
        assert "invalid page" in shell(node, "dba psql -Xc 'TABLE pages' 2>&1 || true")
        await_status(s, f"{node} has read pages with wrong checksums in database postgres")

    return stage


def wraparound(s, operator, primary, standby):
    """The primary begins a few thousand transactions before its limit. The standby needs a new copy for that."""
    s.apply({"postgresql": {"parameters": {"max_prepared_transactions": 1}}})
    sql(primary, "CREATE TABLE locked ()")
    oldest = int(sql(primary, "SELECT min(datfrozenxid::text::int) FROM pg_database"))
    frozen = int(sql(primary, "SELECT relfrozenxid FROM pg_class WHERE relname = 'locked'"))
    limit = (1 << 31) - 3_000_000 + frozen
    start = limit - (frozen - oldest) - 10_000
    for node in (standby, primary):
        node.patroni.stop()
    shell(standby, "rm -r $PGDATA/*")
    shell(
        primary,
        f"""dba $PGBIN/pg_resetwal -u {oldest} -x {start} $PGDATA
        dba dd if=/dev/zero of=$PGDATA/pg_xact/{start // XIDS_PER_SEGMENT:04X} bs=256k count=1
        echo "BEGIN; LOCK locked; PREPARE TRANSACTION 'forgotten'" |
            dba $PGBIN/postgres --single -c max_prepared_transactions=1 postgres""",
    )
    for node in (primary, standby):
        node.patroni.start()
    await_status(s, r"Yes\..*\(in sync\)")
    burn = "DO 'BEGIN LOOP PERFORM txid_current(); COMMIT; END LOOP; END'"
    shell(primary, f'PGOPTIONS="-c synchronous_commit=off" dba psql -Xc "{burn}" 2>&1 | grep ERROR')

    def end(_):
        sql(primary, "ROLLBACK PREPARED 'forgotten'")
        shell(primary, "dba vacuumdb --all")

    operator.by_hand["pg_prepared_xacts"] = end
