# The steps that abandon a major upgrade, and those that return to the old standby.
# shellcheck shell=sh disable=SC2154 # These files share their variables with task.sh, settings.sh and old.sh.

step_back_up_again() { step_back_up; }

step_restore_old() {
    [ -e done/check-upgrade ] || return 0
    load_old
    restore_old
    [ -e started ] || [ -e "$PGDATA.old-$old_version" ] || remove_attempt
}

# The same command can then also continue the upgrade.
step_resume_standby() {
    [ -e standby ] && [ ! -e done/copy-database ] && [ ! -e done/return ] || return 0
    load_old
    note_last_commit
    await 20 has_old_system_id || refuse "Version $new_version may have started, so the old primary's directory must not be used" \
        "again. Repeat the upgrade's command to continue. Or return to this standby with --accept-loss; it lacks all commits" \
        "after $(cat standby)."
    systemctl -q is-active patroni || stop_following
    start_patroni
    rm -f done/stop-standby standby
}

step_hold_standby() {
    is_old_standby || not_here
    load_old
    ! has_old_system_id || refuse "version $new_version has not started, so omit --accept-loss, and lose nothing"
    stop_patroni
    stop_following
    echo "This server lacks all commits after $(cat standby)." | tell
}

step_stop_new() {
    ! is_old_standby || return 0
    load_old
    has_new_started || refuse "version $new_version has not started, so omit --accept-loss, and lose nothing"
    stop_patroni
}

has_no_primary() { leader=$(pg-witness dcs get --if-exists leader) && [ -z "$leader" ]; }

step_return() {
    is_old_standby || not_here
    load_old
    if ! systemctl -q is-enabled patroni; then
        await 60 has_no_primary || refuse 'the other server is still the primary; stop its Patroni'
        if [ -e "directories.old-$old_version" ]; then
            [ -e emptied ] || set_aside_copy
            while IFS= read -r directory; do
                [ ! -e "$directory.old-$old_version" ] || mv -T "$directory.old-$old_version" "$directory"
            done < "directories.old-$old_version"
        fi
        select_old
        forget_database
        pg-witness dcs delete --force --if-exists sync
    fi
    start_patroni
    await 600 is_primary || refuse 'this server has not become the primary; see pg-witness status'
    [ -z "$(stanza)" ] || as_postgres pgbackrest --stanza="$(stanza)" stanza-upgrade
}

# The copy can be too incomplete to name its directories.
set_aside_copy() {
    set_aside ".old-$old_version"
    cp "directories.old-$old_version" "directories.old-$new_version"
    set_aside ".old-$new_version"
    touch emptied
    sync -f .
}

step_copy_back() {
    ! is_old_standby || return 0
    load_old
    { has_old_system_id && has_running_primary; } || refuse "no primary runs version $old_version, so this server keeps its data"
    set_aside ".old-$new_version"
    select_old
    start_patroni
    echo "$PGDATA.old-$new_version has the commits of version $new_version. Never start PostgreSQL there." | tell
}
