#!/bin/sh
# Gives this server the settings that new-cluster has gained since version 0.10.0. Run it on each server, in any order.
# It interrupts no writes, keeps the operator's settings, and can be run again. See pg-witness help the-catch-up-script.
#
# A release that adds a step raises the revision, here and in src/patroni/settings/catch_up.rs. Each step must leave a
# cluster that the previous release can run.
set -eu
cd "$(dirname "$(realpath "$0")")"
. ./functions.sh

revision=6
# The revision of version 0.10.0.
base_revision=5
config=/etc/patroni/config.yml

sql() { as_postgres "$PGBIN/psql" -XAtqw -v ON_ERROR_STOP=1 -d postgres "$@"; }

own() { pg-witness config get --if-exists $config "$1"; }

dynamic() { printf '%s\n' "$dynamic" | pg-witness config get --if-exists /dev/stdin "$1"; }

prepare() { reported pg-witness prepare $config "$@"; }

reported() {
    report=$("$@") || { echo "$report"; exit 1; }
    [ -z "$report" ] || echo "$report"
    case $report in *Changed:*) has_changed=true ;; esac
}

read_cluster() {
    [ -e $config ] || refuse "$config does not exist; run this script on the servers, not on the witness"
    require_editor
    variables=$(pg-witness env)
    eval "$variables"
    dynamic=$(pg-witness config get dynamic) || refuse 'cannot read the dynamic configuration; see pg-witness status'
    name=$(own name)
    own_record=servers.$(printf '%s\n' "$name" | sed 's/[\\.]/\\&/g')
    PGUSER=$(own postgresql.authentication.superuser.username)
    PGPASSWORD=$(own postgresql.authentication.superuser.password)
    export PGUSER PGPASSWORD PGCONNECT_TIMEOUT=10
    PGOPTIONS='-c search_path=pg_catalog -c statement_timeout=30s -c default_transaction_read_only=off'
    export PGOPTIONS="$PGOPTIONS -c default_transaction_isolation=read\\ committed -c client_min_messages=warning"
    is_primary=$(sql -c 'SELECT (NOT pg_is_in_recovery())::text') || refuse 'PostgreSQL must be running on this server'
}

# have_base COUNT KEY: succeeds if at least COUNT values of KEY in the record have reached the base revision.
have_base() { [ "$(dynamic "pg_witness_catch_up.$2" | awk "\$1 + 0 >= $base_revision" | wc -l)" -ge "$1" ]; }

# The rule of CatchUpRuns::needs_earlier_script.
require_earlier_steps() {
    dynamic postgresql.pg_ident | grep -q patroni_local && ! have_base 1 generated || return 0
    { have_base 1 "$own_record" || have_base 2 'servers.*'; } && { ! "$is_primary" || have_base 1 primary; } && return
    refuse 'this server first needs the script in the package of version 0.10.0; see pg-witness help the-catch-up-script'
}

update_wrappers() {
    case $(own postgresql.bin_name.postgres) in
        */etc/patroni/postgres) prepare wrappers ;;
        *) echo "Kept: bin_name in $config, which lacks the wrappers. See pg-witness help the-wrapper-of-postgres." ;;
    esac
}

secure_store() {
    [ -e /etc/pg-witness/config ] && [ -n "$(own etcd3)" ] || return 0
    # The next pg-witness maintain lets Patroni use this key pair.
    prepare etcd3-key
    # Without the cluster's key, the operator must copy the secret to the other server.
    if [ -e /etc/patroni/cluster.key ]; then
        reported pg-witness seal
    elif [ ! -e "/etc/pg-witness/$(own scope).seal" ]; then
        echo 'Note: this server has no seal. See pg-witness help adding-the-seal.'
    fi
}

update_functions() {
    "$is_primary" && [ -n "$(sql -c "SELECT 1 FROM pg_roles WHERE rolname = 'write_check'")" ] || return 0
    sed 's/{role}/write_check/g' privileges.sql | sql -1 -f -
}

update_hook() {
    "$is_primary" && [ "$(dynamic postgresql.before_stop)" = 'pg-witness watch-shutdown' ] || return 0
    hook='env PG_WITNESS_REQUEST_SHUTDOWN=1 pg-witness watch-shutdown'
    pg-witness config set dynamic "postgresql.before_stop=$hook" >/dev/null ||
        refuse 'cannot change the dynamic configuration; see pg-witness status'
    echo 'Changed: before_stop requests the shutdown, which shortens a switchover.'
    has_changed=true
}

# The status names each server that this record lacks.
record_run() {
    set -- "pg_witness_catch_up.$own_record=$revision"
    ! "$is_primary" || set -- "$@" pg_witness_catch_up.primary=$revision
    pg-witness config set dynamic "$@" >/dev/null || refuse 'cannot change the dynamic configuration; see pg-witness status'
}

[ $# = 0 ] || refuse "$*: this script has no options; see pg-witness help the-catch-up-script"
[ "$(id -u)" = 0 ] || refuse 'run this script as root'
exec 9< functions.sh
flock -w 600 9 || refuse 'this script is already running on this host'
has_changed=false
read_cluster
require_earlier_steps

update_wrappers
prepare guard
secure_store
update_functions
update_hook
! "$is_primary" || prepare rewind-slot

record_run
if $has_changed; then echo "$name has caught up."; else echo "$name has caught up, and needed no change."; fi
echo 'Run this script on the other server too, unless you already have.'
