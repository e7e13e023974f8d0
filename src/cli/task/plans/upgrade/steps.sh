# The steps of a major upgrade. Until the new version has first started, each attempt begins with the old one.
# shellcheck shell=sh disable=SC2154 # These files share their variables with task.sh, settings.sh and old.sh.

# Without Patroni, this server cannot be promoted, but it still receives each commit of the old version.
step_stop_standby() {
    load_old
    if systemctl -q is-enabled patroni; then
        rm -f standby
        { is_standby && await_yes && is_standby; } || not_here
        date -u '+%F %T+00' > standby
        systemctl -q disable patroni
        sync -f /etc "$run"
    fi
    [ -e standby ] || not_here
    systemctl stop patroni
    [ -e "$PGDATA/standby.signal" ] || { systemctl -q enable --now patroni; not_here; }
    as_postgres "$PGBIN/pg_ctl" status -D "$PGDATA" || as_postgres "$PGBIN/pg_ctl" start -D "$PGDATA" -t 3600 -l "$work/standby.log" \
        -o "-c 'config_file=$PGCONF/postgresql.conf' -c listen_addresses= -c primary_slot_name="
}

# Undoes an attempt, wherever it has ended. pg_upgrade leaves the old files intact until the new version runs on them.
restore_old() {
    [ -e stopped ] && ! has_new_started || return 0
    stop_patroni
    ! has_new_started || { start_patroni; return; }
    for directory in "$PGDATA" ${wal_dir:+"$wal_dir"}; do
        [ -e "$directory.old-$old_version" ] || continue
        [ ! -e "$directory" ] || mv -T "$directory" "$directory.new"
        mv -T "$directory.old-$old_version" "$directory"
    done
    stop_server "$new_bin" "$PGDATA.new"
    stop_server "$PGBIN" "$PGDATA"
    [ ! -e "$PGDATA/global/pg_control.old" ] || mv "$PGDATA/global/pg_control.old" "$PGDATA/global/pg_control"
    select_old
    has_old_system_id || forget_database
    start_patroni
    remove_attempt
    rm stopped
    await 300 is_primary || refuse "version $old_version has not started again; see journalctl -u patroni"
}

is_alone() { for server in $server_names; do [ "$server" = "$host_name" ] || [ -z "$(pg-witness dcs get --if-exists "members/$server")" ] || return; done; }

prepare_attempt() {
    await 120 is_primary || refuse 'this server is not the primary; see pg-witness status'
    await 60 is_alone || refuse 'Patroni runs on the standby; first run the step stop-standby there'
    create_new_directory
    # pg_upgrade omits the settings of ALTER ROLE ALL.
    sql -c "SELECT format('ALTER ROLE ALL SET %I = %s;', name,
        CASE WHEN name ~ 'search_path|_tablespaces|_libraries' THEN value ELSE quote_literal(value) END)
        FROM pg_db_role_setting, pg_options_to_table(setconfig) t(name, value) WHERE setrole = 0 AND setdatabase = 0" > settings.sql
}

replace_data() {
    touch stopped
    stop_patroni
    upgrade_data -o "-c 'config_file=$PGCONF/postgresql.conf'"
    # That script would delete the new data, which gets the old path.
    rm -f "$work/delete_old_cluster.sh" "$PGDATA.new"/*.conf
    for path in "$PGDATA"/*; do [ -e "$PGDATA.new/${path##*/}" ] || cp -al "$path" "$PGDATA.new"; done
    [ -z "$wal_dir" ] || { mv -T "$PGDATA.new/pg_wal" "$wal_dir.new" && as_postgres ln -s "$wal_dir" "$PGDATA.new/pg_wal"; }
    cp "$PGDATA.new/global/pg_control" pg_control
    sync -f "$run" "$PGDATA" ${wal_dir:+"$wal_dir"}
    for directory in ${wal_dir:+"$wal_dir"} "$PGDATA"; do
        mv -T "$directory" "$directory.old-$old_version"
        mv -T "$directory.new" "$directory"
        sync -f "$directory"
    done
    select_new
    # Version 19 needs twice the setting for the same number of locks.
    [ "$old_version" -ge 19 ] || [ "$new_version" -lt 19 ] ||
        patronictl -c "$patroni" edit-config --force -p max_locks_per_transaction=$((2 * old_locks))
    # That Patroni would record the old system ID again.
    is_alone || refuse 'Patroni has been started on the standby; stop it, and repeat the command'
    forget_database
}

end_failed_attempt() {
    restore_old >/dev/null
    has_new_started || echo "Version $old_version is running again, without a standby."
}

# The whole outage is this one step.
step_upgrade() {
    ! is_old_standby || not_here
    load_old
    restore_old
    if ! has_new_started; then
        prepare_attempt
        trap end_failed_attempt EXIT
        replace_data
    fi
    start_patroni
    await 90 has_new_started || refuse "version $new_version has not started; see journalctl -u patroni"
    trap - EXIT
    await 600 is_primary || refuse "version $new_version has started, but is not the primary; see journalctl -u patroni"
    sql -c 'SET synchronous_commit = local' -f - -c 'SELECT txid_current()' < settings.sql
    [ -z "$(stanza)" ] || as_postgres pgbackrest --stanza="$(stanza)" stanza-upgrade
}

has_new_primary() { id=$(system_id) && [ -n "$id" ] && [ "$id" != "$old_system_id" ] && has_running_primary; }

step_copy_database() {
    is_old_standby || not_here
    load_old
    await 120 has_new_primary || refuse "no primary runs version $new_version, so this server keeps its data"
    stop_following
    set_aside ".old-$old_version"
    select_new
    start_patroni
}

# From version 18 on, pg_upgrade keeps most statistics, which the first stage would replace by coarse ones.
step_analyze() {
    is_primary || not_here
    load_old
    [ "$new_version" -lt 18 ] || set -- --missing-stats-only
    export PGOPTIONS='-c statement_timeout=0 -c default_transaction_read_only=off'
    new vacuumdb --all --analyze-in-stages --jobs="$(nproc)" "$@"
}

# A cluster that has its own job must not get the alarm about the package's.
take_backup() {
    if systemctl -q is-enabled pg-witness-backup.timer; then
        as_postgres /usr/share/pg-witness/backup.sh
    elif [ -n "$(stanza)" ]; then
        as_postgres pgbackrest --stanza="$(stanza)" --type=full backup
    fi
}

step_back_up() {
    is_primary || not_here
    take_backup
    is_primary || not_here
}

step_clean_up() {
    load_old
    rm -rf /etc/patroni/before-patroni.tar "$PGDATA.new"
    [ ! -e "$work/update_extensions.sql" ] || echo "Note: to update your extensions, run $work/update_extensions.sql on the primary."
    rm -rf "$work"/*.log "$work/pg_upgrade_output.d"
    rmdir --ignore-fail-on-non-empty "$work"
    {
        directories | sed "s/\$/.old-$old_version/"
        tablespaces | while IFS= read -r directory; do printf '%s\n' "$directory/PG_${old_version}_"*; done
    } | while IFS= read -r directory; do [ ! -e "$directory" ] || echo "Version $old_version has left $directory"; done | tell
}
