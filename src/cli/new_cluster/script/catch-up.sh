#!/bin/sh
# Gives this server the settings that new-cluster has gained since version 0.9.0. Run it on each server, in any order.
# It interrupts no writes, keeps the operator's settings, and can be run again. See pg-witness help the-catch-up-script.
# With --proxies-ready, it also installs the cluster's key. See pg-witness help securing-a-cluster-of-090.
#
# A release that adds a step raises the revision, here and in src/patroni/settings/catch_up.rs. Each step must leave a
# cluster that the previous release can run.
set -eu
cd "$(dirname "$(realpath "$0")")"
. ./functions.sh

revision=6
# The first revision in which new-cluster creates the cluster's key.
key_revision=4
config=/etc/patroni/config.yml

changed() {
    echo "Changed: $*"
    has_changed=true
}

kept() { echo "Kept: $*"; }

ctl() { patronictl -c $config "$@"; }

sql() { as_postgres "$PGBIN/psql" -XAtqw -v ON_ERROR_STOP=1 -d postgres "$@"; }

# Prints a line such as postgresql.parameters.ssl=on for each value of the YAML on standard input.
flatten() {
    python '
import sys, yaml
def show(path, value):
    if isinstance(value, dict):
        for key in value: show(path + [str(key)], value[key])
    elif isinstance(value, list):
        for item in value: show(path, item)
    elif value is not None:
        print(".".join(path) + "=" + str(value).replace("\n", " "))
show([], yaml.safe_load(sys.stdin.buffer))'
}

# value SETTINGS KEY, has SETTINGS PATTERN: SETTINGS is $own or $dynamic.
value() { printf '%s\n' "$1" | sed -n "s/^$2=//p"; }
has() { printf '%s\n' "$1" | grep -qi "^$2"; }

quoted() { printf "'%s'" "$(printf '%s' "$1" | sed "s/'/''/g")"; }

apply_once() { printf '%s\n' "$1" | ctl edit-config --force --quiet --apply -; }

# apply YAML: patronictl fails if the other server's script has just changed the dynamic configuration too.
apply() { await 30 apply_once "$1" || refuse 'cannot change the dynamic configuration; see pg-witness status'; }

# edited_copy KEY FUNCTION COPY: fails unless FUNCTION changes the keys that begin with KEY, and no others.
edited_copy() {
    cp -a "$(realpath $config)" "$3" && "$2" "$3" && after=$(flatten < "$3") || return
    [ "$after" != "$own" ] &&
        [ "$(printf '%s\n' "$after" | grep -v "^$1")" = "$(printf '%s\n' "$own" | grep -v "^$1")" ] && return
    echo "The layout of $config is unusual, so set $1 there yourself; see pg-witness help the-catch-up-script." >&2
    false
}

# edit_own_file KEY FUNCTION
edit_own_file() {
    create "$(realpath $config)" edited_copy "$@"
    own=$after
}

read_cluster() {
    [ -e $config ] || refuse "$config does not exist; run this script on the servers, not on the witness"
    variables=$(pg-witness env)
    eval "$variables"
    own=$(flatten < $config)
    dynamic=$(ctl show-config) || refuse 'cannot read the dynamic configuration; see pg-witness status'
    dynamic=$(printf '%s\n' "$dynamic" | flatten)
    scope=$(value "$own" scope) name=$(value "$own" name)
    PGUSER=$(value "$own" postgresql.authentication.superuser.username)
    PGPASSWORD=$(value "$own" postgresql.authentication.superuser.password)
    export PGUSER PGPASSWORD PGCONNECT_TIMEOUT=10
    PGOPTIONS='-c search_path=pg_catalog -c statement_timeout=30s -c default_transaction_read_only=off'
    export PGOPTIONS="$PGOPTIONS -c default_transaction_isolation=read\\ committed -c client_min_messages=warning"
    is_primary=$(sql -c 'SELECT (NOT pg_is_in_recovery())::text') || refuse 'PostgreSQL must be running on this server'
}

# has_reached KEY REVISION: succeeds if the record has at least REVISION for KEY.
has_reached() {
    reached=$(value "$dynamic" "pg_witness_catch_up.$1")
    [ "${reached:-0}" -ge "$2" ] 2>/dev/null
}

# The rule of CatchUpRuns::needs_earlier_script.
require_earlier_steps() {
    has "$dynamic" 'postgresql.pg_ident=.*patroni_local' && ! has_reached generated 2 || return 0
    finished=$(value "$dynamic" 'pg_witness_catch_up.servers.[^=]*' | grep -cvx '[01]' || true)
    { has_reached "servers.$name" 2 || [ "$finished" -ge 2 ]; } && { ! "$is_primary" || has_reached primary 2; } && return
    refuse 'this server first needs the script in the package of version 0.9.0; see pg-witness help the-catch-up-script'
}

# A reload of Patroni would remove a record that was added to the file by hand, and lock out its client.
require_listed_records() {
    for list in pg_hba pg_ident; do
        listed=$(value "$own" postgresql.$list)
        [ -n "$listed" ] || listed=$(value "$dynamic" postgresql.$list)
        [ -z "$listed" ] || ! grep -avE '^\s*(#|$)' "$PGCONF/$list.conf" | grep -avxF -e "$listed" >&2 ||
            refuse "Patroni would remove these lines from $list.conf. Add them to its list $list, or delete them;" \
                'see pg-witness help admitting-a-client'
    done
}

is_wrapped() { [ "$(value "$own" postgresql.bin_name.postgres)" = $wrappers/postgres ]; }

name_tool() { name_wrapper "$tool" "$1"; }

wrapper_checksum() { cksum /etc/patroni/postgres 2>/dev/null || true; }

update_wrapper() {
    if ! is_wrapped && { has "$own" postgresql.bin_name.postgres= || has "$dynamic" postgresql.bin_name; }; then
        kept 'your bin_name, so PostgreSQL can start without its address or a tablespace. See pg-witness help the-wrapper-of-postgres.'
        return
    fi
    is_wrapped || require_listed_records
    before=$(wrapper_checksum)
    install_postgres_wrapper $config
    [ "$(wrapper_checksum)" = "$before" ] ||
        changed '/etc/patroni/postgres keeps PostgreSQL from starting without its address or a tablespace.'
    ! is_wrapped || return 0
    tool=postgres
    edit_own_file postgresql.bin_name name_tool
    changed "bin_name in $config names that wrapper."
}

# The wrapper of pg_basebackup that version 0.9.0 has written, without its comments.
# shellcheck disable=SC2016
former_wrapper='eval "$(pg-witness env)"
PGOPTIONS="-c wal_sender_timeout=5min" exec "$PGBIN/pg_basebackup" "$@"'

# is_released_wrapper FILE: the checksums are those of the two wrappers of version 0.10.0.
is_released_wrapper() {
    [ "$(grep -v '^#' "$1")" = "$former_wrapper" ] || cksum < "$1" | grep -qE '^(1492515248|3235212882) '
}

# A session of PostgreSQL 11 cannot set these timeouts.
update_copy_wrappers() {
    is_wrapped && [ "$(sql -c 'SHOW server_version_num')" -ge 120000 ] || return 0
    for tool in pg_basebackup pg_rewind; do
        path=/etc/patroni/$tool named=$(value "$own" postgresql.bin_name.$tool)
        is_current=$(copy_wrapper $tool | cmp -s - $path && echo true || echo false)
        if { [ -n "$named" ] && [ "$named" != $path ] && [ "$named" != $wrappers/$tool ]; } ||
            { [ -e $path ] && ! $is_current && ! is_released_wrapper $path; }; then
            kept "your own $tool in bin_name or in /etc/patroni, so a network outage can end it. See pg-witness help dead-connections."
        elif ! $is_current || [ -z "$named" ]; then
            install_copy_wrapper $tool
            [ -n "$named" ] || { require_listed_records; edit_own_file postgresql.bin_name name_tool; }
            changed "bin_name names the current wrapper $path."
        fi
    done
}

# add_to_rest_api FILE: inserts $key with $number before the first key of that section.
add_to_rest_api() { sed -Ei "/^restapi:/,/^ +[^ #]/s/^( +)[^ #]/\\1$key: $number\\n&/" "$1"; }

# Patroni reads both keys at its next start. It then starts all threads, which count against the unit's limit.
enlarge_rest_api() {
    for setting in request_queue_size=1024 thread_pool_size=500; do
        key=${setting%=*} number=${setting#*=}
        ! has "$own" "restapi.$key=" || continue
        if [ "$key" = thread_pool_size ]; then
            write /etc/systemd/system/patroni.service.d/10-tasks.conf '[Service]' TasksMax=infinity
            [ ! -d /run/systemd/system ] || systemctl daemon-reload
        fi
        edit_own_file "restapi.$key" add_to_rest_api
        changed "restapi.$key is $number from Patroni's next start, so that silent connections stop no health check."
    done
}

# A reload leaves no trace of bin_name, but it rewrites postgresql.conf.
has_patroni_reloaded() { ! is_wrapped || [ -n "$(find "$PGCONF/postgresql.conf" -newer "$(realpath $config)")" ]; }

has_caught_up() { has_reached generated $revision || has_reached "servers.$name" $revision; }

# This also completes a run that was interrupted after it had edited the file.
reload_patroni() {
    # Any change of the dynamic configuration can have rewritten that file too.
    if ! has_patroni_reloaded || { is_wrapped && ! has_caught_up; }; then
        require_listed_records
        reply=$(ctl reload --force "$scope" "$name" 2>&1) || true
        await 60 has_patroni_reloaded ||
            refuse "Patroni has not read $config; run systemctl reload patroni, and then this script again. patronictl printed: $reply"
        changed 'Patroni has reloaded its file.'
    fi
}

add_commit_guard() {
    report=$(pg-witness install-commit-guard)
    [ -z "$report" ] || echo "$report"
    ! has "$report" Changed: || has_changed=true
    ! has "$dynamic" postgresql.parameters.pg_witness.commit_guard= || return 0
    apply "postgresql: {parameters: {pg_witness.commit_guard: 'on'}}"
    changed 'with pg_witness.commit_guard in the dynamic configuration, the status reports a server that lacks the guard.'
}

update_functions() {
    "$is_primary" && [ -n "$(sql -c "SELECT 1 FROM pg_roles WHERE rolname = 'write_check'")" ] || return 0
    sed 's/{role}/write_check/g' privileges.sql | sql -1 -f -
}

# The status names each server that this record lacks.
record_run() {
    if "$is_primary"; then as_primary=", primary: $revision"; else as_primary=''; fi
    apply "pg_witness_catch_up: {servers: {$(quoted "$name"): $revision}$as_primary}"
}

update_kernel() {
    solicit_neighbors_sooner
    [ -z "$settings" ] || changed "with $sysctl_file, this host responds at once when its link returns."
}

print_remaining_steps() {
    if $has_changed; then echo "$name has caught up."; else echo "$name has caught up, and needed no change."; fi
    echo 'Run this script on the other server too, unless you already have.'
    has_reached generated $key_revision || has "$dynamic" pg_witness_catch_up.key= ||
        echo 'The cluster does not have its key yet; see pg-witness help securing-a-cluster-of-090.'
    has_reached generated $key_revision ||
        echo 'Once the cluster has its key, give each HAProxy the lines in pg-witness help updating-haproxy, unless you already have.'
}

[ "${*:---proxies-ready}" = --proxies-ready ] || refuse "$*: the only option is --proxies-ready; see pg-witness help the-catch-up-script"
[ "$(id -u)" = 0 ] || refuse 'run this script as root'
exec 9< functions.sh
flock -w 600 9 || refuse 'this script is already running on this host'
has_changed=false
read_cluster
require_earlier_steps

update_wrapper
update_copy_wrappers
enlarge_rest_api
reload_patroni
add_commit_guard
update_functions
update_kernel

record_run
if [ $# = 0 ]; then print_remaining_steps; else pg-witness cluster-key install --proxies-ready; fi
