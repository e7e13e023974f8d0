#!/bin/sh
# The nightly job, which pg-witness-backup.service runs as postgres on both servers. Only the primary takes a backup.
set -eu
variables=$(pg-witness env)
eval "$variables"
stanza=$(pg-witness config get /etc/patroni/config.yml scope)

# The options override the defaults of applications.
sql() {
    PGOPTIONS='-c default_transaction_isolation=read\ committed -c default_transaction_read_only=off' \
        "$PGBIN/psql" -XAtqw -d postgres -c "$1"
}

is_standby=$(sql 'SELECT pg_is_in_recovery()')
[ "$is_standby" = f ] || { echo 'This server is a standby, so it takes no backup.'; exit; }
pgbackrest --stanza="$stanza" --type=full backup
pgbackrest --stanza="$stanza" check
# The audit reads this setting, which follows a failover.
sql "ALTER ROLE SESSION_USER SET pg_witness_archive.backup_time = '$(date +%s)'"
[ ! -e /etc/backup-heartbeat ] || curl -fsS -m 30 --retry 5 -o /dev/null -K /etc/backup-heartbeat
