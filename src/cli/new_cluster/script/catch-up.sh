#!/bin/sh
# Gives this server the settings that new-cluster has gained since version 0.7.0. Run it on each server, in any order.
# It interrupts no writes, keeps the operator's settings, and can be run again. See pg-witness help the-catch-up-script.
#
# A release that adds a step raises the revision, here and in src/patroni/settings/catch_up.rs. Each step must leave a
# cluster that the previous release can run.
set -eu
cd "$(dirname "$(realpath "$0")")"
. ./functions.sh

revision=2
pre_promote="/bin/sh -c 'timeout -s KILL 600 pg-witness end-readers &'"
doubled_locks_version=19 doubled_locks=128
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
    # A converted cluster has another replication role, and keeps its own addresses, records and certificates.
    is_generated=false is_new_database=false
    case $(value "$own" postgresql.pgpass) in *"/$scope.pgpass") is_generated=true ;; esac
    [ "$(value "$own" postgresql.authentication.replication.username)" != replicator ] || is_new_database=$is_generated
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

add_pre_promote() {
    for settings in "$own" "$dynamic"; do
        has "$settings" postgresql.pre_promote= || continue
        has "$settings" 'postgresql.pre_promote=.*pg-witness end-readers' ||
            kept 'your pre_promote, so readers can delay a promotion. See pg-witness help combining-the-hook-with-fencing.'
        return 0
    done
    apply "postgresql: {pre_promote: $(quoted "$pre_promote")}"
    changed 'pre_promote in the dynamic configuration ends the queries that would delay a promotion.'
}

# Patroni would otherwise pass the default of older versions.
double_locks() {
    version=$(cat "$PGDATA/PG_VERSION")
    [ "${version%.*}" -ge $doubled_locks_version ] || return 0
    locks=$(value "$dynamic" postgresql.parameters.max_locks_per_transaction)
    if [ -z "$locks" ]; then
        locks=$doubled_locks
        apply "postgresql: {parameters: {max_locks_per_transaction: $locks}}"
        changed "max_locks_per_transaction is $locks, the default of this version of PostgreSQL."
    elif [ "$locks" -lt $doubled_locks ]; then
        kept "max_locks_per_transaction is $locks, although the default of this version of PostgreSQL is $doubled_locks."
    fi
    running=$(sql -c 'SHOW max_locks_per_transaction')
    [ "$running" = "$locks" ] || needs_restart=true
}

create_functions() {
    is_needed=$(sql -c "SELECT to_regrole('write_check') IS NOT NULL
        AND (to_regprocedure('pgwitness.hba_summary()') IS NULL OR to_regprocedure('pgwitness.replay_waits_for_reader()') IS NULL)")
    [ "$is_needed" = t ] || return 0
    sql -c "$(sed 's/{role}/write_check/g' privileges.sql)"
    changed 'the functions of the schema pgwitness in the database postgres let pg-witness check pg_hba.conf and WAL replay.'
}

role_settings() { sql -c 'SELECT * FROM pg_db_role_setting ORDER BY setdatabase, setrole'; }

exempt_sessions() {
    before=$(role_settings)
    sql -c "$(cat sessions.sql)"
    [ "$(role_settings)" = "$before" ] ||
        changed "in the database postgres, the cluster's roles no longer inherit defaults that would break a failover."
}

# A role's settings apply only to new sessions, and Patroni opens its own again. This has a row once the superuser has any.
reconnect_patroni="SELECT 'reconnected', (SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
        WHERE application_name IN ('Patroni heartbeat', 'Patroni restapi') AND usename = session_user AND pg_is_in_recovery())
    FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase
    WHERE pg_get_userbyid(setrole) = session_user AND datname = 'postgres'"

reconnect_standby() { ctl query --role standby -U "$PGUSER" -d postgres -c "$reconnect_patroni" | grep ^reconnected; }

# Only a standby needs the settings. The superuser of a converted cluster cannot log in there from this host.
apply_exemption() {
    if ! "$is_primary"; then
        sql -c "$reconnect_patroni" >/dev/null
    elif [ -n "$(sql -c "$reconnect_patroni")" ] &&
        ! has "$dynamic" "pg_witness_catch_up.\(generated\|primary\)=$revision"; then
        { $is_new_database && await 10 reconnect_standby; } || repeats_on_standby=true
    fi
}

# The records come last, so that the operator's take precedence. Like the one for replication, they may require TLS.
admit_localhost() {
    has "$dynamic" postgresql.pg_hba= || return 0
    current=$(ctl show-config)
    change=$(printf '%s\n' "$current" | python '
import sys, yaml
records = yaml.safe_load(sys.stdin.buffer)["postgresql"]["pg_hba"]
fields = [it.split() for it in records]
kind = "hostssl" if ["hostssl", "replication", "replicator"] in [it[:3] for it in fields] else "host"
missing = [it for it in ("127.0.0.1/32", "::1/128") if ["all", "all", it] not in [it[1:4] for it in fields]]
if missing:
    print(yaml.safe_dump({"postgresql": {"pg_hba": records + [f"{kind} all all {it} scram-sha-256" for it in missing]}}))')
    [ -n "$change" ] || return 0
    apply "$change"
    changed 'pg_hba in the dynamic configuration admits localhost with a password.'
}

prepend_localhost() { sed -Ei "/^postgresql:/,/^[a-z]/s/^( +listen:) *[^ \r]+/\1 \"localhost,$(echo "$listen" | tr -d '[]')\"/" "$1"; }

# Without its Unix socket, Patroni would move its own logins to localhost. A pooler may already have that port.
listen_on_localhost() {
    listen=$(value "$own" postgresql.listen)
    [ "$listen" = "$(value "$own" postgresql.connect_address)" ] || return 0
    listeners=$(cat /proc/net/tcp* | grep -c ":$(printf %04X "$PGPORT") 0*:0000 0A" || true)
    if [ "$listeners" = 1 ] && has "$own" postgresql.use_unix_socket=True && has "$own" postgresql.use_unix_socket_repl=True; then
        edit_own_file postgresql.listen prepend_localhost
        changed "listen in $config includes localhost."
    else
        kept "listen lacks localhost, because another process has port $PGPORT, or Patroni does not use the Unix socket."
    fi
}

require_address() {
    has "$own" 'postgresql.listen=.*,' && ! is_wrapped || return 0
    if has "$own" postgresql.bin_name.postgres= || has "$dynamic" postgresql.bin_name; then
        kept 'your bin_name, so PostgreSQL can start without its address. See pg-witness help a-server-without-its-address.'
        return
    fi
    require_listed_records
    install_postgres_wrapper
    edit_own_file postgresql.bin_name name_postgres_wrapper
    changed "bin_name in $config keeps PostgreSQL from starting without its address."
}

is_wrapped() { [ "$(value "$own" postgresql.bin_name.postgres)" = $postgres_wrapper ]; }

catch_up_keepalive() {
    [ ! -e $keepalive_file ] || return 0
    shorten_keepalive
    [ ! -e $keepalive_file ] || changed "with $keepalive_file, a connection to a lost host ends after a minute."
}

# Any setting for TLS is the operator's choice. With ssl on, hostssl and hostnossl would also match other clients.
encrypt_sessions() {
    ! has "$own" ".*=$self_signed.crt" || return 0
    is_chosen=$(sql -c "SELECT EXISTS (SELECT FROM pg_file_settings WHERE name ~* '^ssl')
        OR EXISTS (SELECT FROM pg_hba_file_rules WHERE type ~ 'ssl') OR current_setting('ssl_library') = ''")
    if [ "$is_chosen" = t ] || has "$own" postgresql.parameters.ssl || has "$dynamic" postgresql.parameters.ssl; then
        ssl=$(sql -c 'SHOW ssl')
        kept "ssl is $ssl, because PostgreSQL already has settings or pg_hba records for TLS."
        return
    fi
    command -v openssl >/dev/null || refuse 'install the package openssl, and run this script again'
    create_certificate
    edit_own_file postgresql.parameters.ssl turn_ssl_on
    changed "ssl is on in $config, with $self_signed.crt. Open sessions, including replication, stay unencrypted."
}

has_loaded_tls_and_listen() {
    ! $is_new_database || {
        { ! has "$own" ".*=$self_signed.crt" || grep -qF $self_signed.crt "$PGCONF/postgresql.conf"; } &&
            { ! has "$own" postgresql.listen=localhost, || grep -q "^listen_addresses = 'localhost," "$PGCONF/postgresql.conf"; }
    }
}

# A reload leaves no trace of bin_name, but it rewrites postgresql.conf.
has_patroni_reloaded() {
    has_loaded_tls_and_listen && { ! is_wrapped || [ -n "$(find "$PGCONF/postgresql.conf" -newer "$(realpath $config)")" ]; }
}

has_caught_up() { has "$dynamic" "pg_witness_catch_up.\(generated\|servers.$name\)=$revision"; }

# This also completes a run that was interrupted after it had edited the file.
reload_patroni() {
    has_loaded_tls_and_listen || needs_restart=true
    # Any change of the dynamic configuration can have rewritten that file too.
    if ! has_patroni_reloaded || { is_wrapped && ! has_caught_up; }; then
        require_listed_records
        reply=$(ctl reload --force "$scope" "$name" 2>&1) || true
        await 60 has_patroni_reloaded ||
            refuse "Patroni has not read $config; run systemctl reload patroni, and then this script again. patronictl printed: $reply"
        changed 'Patroni has reloaded its file.'
    fi
    running=$(sql -c 'SHOW listen_addresses')
    ! $is_new_database || ! has "$own" postgresql.listen=localhost, || has "$running" localhost, || needs_restart=true
}

dnf_settings() { cat $dnf_configuration $dnf_automatic 2>/dev/null || true; }

# If the operator has removed the exclusion from automatic updates, it stays removed.
repair_dnf_exclusions() {
    ! command -v apt-get >/dev/null && [ -e $dnf_configuration ] || return 0
    before=$(dnf_settings)
    if grep -qs '^excludepkgs = postgresql\*\( \|$\)' $dnf_automatic; then
        # Version 0.7.0 wrote its pattern before the quotes of an existing value.
        sed -Ei --follow-symlinks "s/^(excludepkgs = )postgresql\* ([\"'])/\1\2postgresql* /" $dnf_automatic
        exclude_from_automatic_updates
    fi
    case $PGBIN in /usr/pgsql-*) exclude_from_red_hat ;; esac
    [ "$(dnf_settings)" = "$before" ] || changed 'the files in /etc/dnf have the current exclusions for PostgreSQL.'
}

# The status names each server that this record lacks. Version 0.7.0 would reject it in the section pg_witness.
record_run() {
    if "$is_primary"; then shared="primary: $revision,"; else shared=; fi
    apply "pg_witness_catch_up: {$shared servers: {$(quoted "$name"): $revision}}"
}

print_remaining_steps() {
    if $has_changed; then echo "$name has caught up."; else echo "$name has caught up, and needed no change."; fi
    if $repeats_on_standby; then
        echo 'Run this script on the standby now, also if you already have, so that its Patroni gets the new role settings.'
    else
        echo 'Run this script on the other server too, unless you already have.'
    fi
    ! $needs_restart || printf '%s\n' '' \
        'The rest takes effect when PostgreSQL restarts. When both servers have caught up, run this on each at a time of' \
        'your choice, the standby first:' \
        '' '    pg-witness maintain'
    ! $is_generated || printf '%s\n' '' \
        'On each host with HAProxy, these commands let port 5001 fall back on the primary, which makes that port writable' \
        'while there is no standby. The reload ends the sessions:' '' \
        "    grep -q 'nbsrv($scope-standby)' /etc/haproxy/haproxy.cfg || sed -i '/^listen $scope-standby/a\\    use_backend $scope-primary if { nbsrv($scope-standby) eq 0 }' /etc/haproxy/haproxy.cfg" \
        '    systemctl reload haproxy'
}

[ $# = 0 ] || refuse "$*: this script has no options; see pg-witness help the-catch-up-script"
[ "$(id -u)" = 0 ] || refuse 'run this script as root'
exec 9< functions.sh
flock -w 600 9 || refuse 'this script is already running on this host'
has_changed=false needs_restart=false repeats_on_standby=false
read_cluster
! $is_new_database || require_listed_records

add_pre_promote
double_locks
if "$is_primary"; then
    create_functions
    exempt_sessions
fi
apply_exemption
if $is_new_database; then
    # Both servers rewrite pg_hba.conf for a new record, and the primary's file is the one that matters.
    ! "$is_primary" || admit_localhost
    listen_on_localhost
    encrypt_sessions
fi
require_address
reload_patroni
catch_up_keepalive
repair_dnf_exclusions

record_run
print_remaining_steps
