# The steps that change the cluster's passwords and its key. patroni.json and pg-witness.json have the new passwords.
# shellcheck shell=sh disable=SC2154 # task.sh and settings.sh set the variables.

own_file=/etc/pg-witness/config
login=postgresql.authentication.replication

step_check_passwords() {
    [ "$host_role" = replica ] || sh password.sh --check
    [ "$host_role" != witness ] || return 0
    pg-witness config copy --help >/dev/null || refuse 'upgrade pg-witness on this host; see pg-witness help upgrading'
    pg-witness config get "$patroni" "$login.password" >/dev/null
    [ "$host_role" = replica ] || ! pg-witness config get --if-exists $own_file probe.password_file \
        clusters.0.etcd3.password_file | grep . ||
        refuse 'this file has a password that the command cannot change; see pg-witness help changing-a-password'
}

# store SOURCE FILE KEY...: copies those keys that FILE has.
store() {
    source=$1 target=$2
    shift 2
    for key; do
        shift
        ! pg-witness config get "$target" "$key" >/dev/null 2>&1 || set -- "$@" "$key"
    done
    [ $# = 0 ] || pg-witness config copy "$source" "$target" "$@"
}

store_role_passwords() {
    store patroni.json "$patroni" "$login.password" postgresql.authentication.rewind.password \
        postgresql.authentication.superuser.password
    [ "$host_role" = replica ] || store pg-witness.json $own_file probe.password
}

# Each reload rewrites this file.
written() { stat -c %y "$PGCONF/postgresql.conf"; }

has_reloaded() { [ "$(written)" != "$before" ]; }

# A Patroni that still has the old password of the etcd3 port would demote the primary, so Patroni is first.
adopt_passwords() {
    load_variables
    store patroni.json "$patroni" restapi.authentication.password ctl.authentication.password etcd3.password
    [ "$host_role" = replica ] || store pg-witness.json $own_file clusters.0.etcd3.password
    before=$(written)
    must_restart=false
    if ! { systemctl reload patroni && await 30 has_reloaded; }; then
        [ "$(sql -c 'SELECT pg_is_in_recovery()')" != f ] || refuse 'Patroni has not read its file; see journalctl -u patroni'
        must_restart=true
    fi
    [ "$host_role" = replica ] || systemctl reload-or-restart pg-witness
    # A former primary whose rewind has failed over the old password tries again only after a restart.
    ! $must_restart || systemctl restart patroni
}

step_change_roles() {
    is_primary || not_here
    store_role_passwords
    pg-witness prepare "$patroni" passwords
    adopt_passwords
}

step_change_files() {
    store_role_passwords
    ! is_primary || pg-witness prepare "$patroni" passwords
    adopt_passwords
}

# Succeeds if a server accepts the new password of replication. Other accounts cannot see a command's environment.
are_roles_changed() (
    load_variables
    PGUSER=$(pg-witness config get "$patroni" "$login.username")
    PGPASSWORD=$(pg-witness config get patroni.json "$login.password")
    PGSSLMODE=$(pg-witness config get --if-exists "$patroni" "$login.sslmode")
    PGSSLROOTCERT=$(pg-witness config get --if-exists "$patroni" "$login.sslrootcert")
    export PGUSER PGPASSWORD PGSSLMODE="${PGSSLMODE:-prefer}" PGSSLROOTCERT PGCONNECT_TIMEOUT=10
    for server in $server_addresses; do
        ! as_postgres "$PGBIN/psql" -Xw -h "$server" -d replication=true -c IDENTIFY_SYSTEM || return 0
    done
    false
)

step_check_login() { await 120 are_roles_changed || are_roles_changed; }

# If the change is interrupted for over an hour, the first host is cut off, so that must not be the primary's.
step_begin_raft_password() {
    is_standby || not_here
    sh password.sh --without-restart
}

step_change_raft_password() { sh password.sh --without-restart; }

step_restart_member() { sh password.sh --restart; }

has_new_file() { [ "$(pg-witness config get "$patroni" "$login.password")" = "$(pg-witness config get patroni.json "$login.password")" ]; }

step_settle_roles() { ! { has_new_file && is_primary; } || step_change_files; }

step_settle_files() {
    if [ -e "$patroni" ] && are_roles_changed; then
        step_change_files
        echo 'This member has the new passwords.' | tell
    else
        echo 'This member keeps its passwords.' | tell
    fi
}

step_settle_raft_password() { sh password.sh --if-begun; }

# The command refuses while an earlier change is unfinished.
step_copy_key() {
    pg-witness cluster-key create
    for file in next.key next.crt; do create /etc/patroni/$file install_private postgres $file; done
}

step_accept_key() { pg-witness cluster-key install; }

step_present_key() { pg-witness cluster-key install; }

step_require_key() { pg-witness cluster-key install; }

step_report_key() {
    [ ! -e /etc/patroni/both.crt ] || echo 'The change of the key is unfinished. Run pg-witness cluster-key install on each' \
        'member in turn, until all have finished.' | tell
}
