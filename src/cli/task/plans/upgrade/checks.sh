# The checks before a major upgrade, which leave the database running.
# shellcheck shell=sh disable=SC2154 # These files share their variables with task.sh, settings.sh and old.sh.

install_new_version() {
    if command -v apt-get >/dev/null; then
        write /etc/postgresql-common/createcluster.d/patroni.conf 'create_main_cluster = false'
        names=$(dpkg-query -Wf '${db:Status-Status} ${Package}\n' "postgresql-$old_version-*" 2>/dev/null |
            sed -n "s/^installed postgresql-$old_version/postgresql-$new_version/p")
        names="postgresql-$new_version $names"
    else
        names="postgresql$new_version-server postgresql$new_version-contrib"
    fi
    # shellcheck disable=SC2086 # The list has several words.
    install_packages $names || refuse "cannot install $(echo $names | xargs). Add the repository of the PostgreSQL project, or" \
        "install version $new_version yourself, and name its programs with --bin-dir"
}

step_check_upgrade() {
    load_variables
    {
        pg-witness env
        echo "old_system_id=$(own_system_id) old_locks=$(sql -c 'SHOW max_locks_per_transaction')"
    } > old.sh
    readlink "$PGDATA/pg_wal" > wal-directory || true
    load_old
    systemctl -q is-enabled patroni || refuse 'the unit patroni must be enabled'
    case $wal_dir in '' | /*[!/]) ;; *) refuse 'the link pg_wal must have an absolute path without a final slash' ;; esac
    directories > list
    while IFS= read -r directory; do
        { ! mountpoint -q "$directory" && [ ! -L "$directory" ]; } ||
            refuse "$directory is a mount point or a link, and cannot be renamed. Move the data into a subdirectory"
        case $directory in "$PGDATA"/*) refuse "move $directory out of the data directory" ;; esac
        require_absent 'Delete it if you no longer need it' "$directory.new" "$directory.old-$old_version" \
            "$directory.old-$new_version" "$directory/PG_${new_version}_"*
        echo "$(df -P "$directory" | awk 'END { print $4, $6 }') $(du -sk "$directory" | cut -f 1)"
    done < list > sizes
    awk '{ used[$2] += $3 } used[$2] > $1 { print $2; exit 1 }' sizes || refuse 'this disk has no room for a second copy of the database'
    [ "$new_conf" = "$PGCONF" ] || require_absent 'Remove that instance' "$new_conf"
    [ "$old_version" -ge 17 ] || [ -z "$(sql -c "SELECT 1 FROM pg_replication_slots WHERE slot_type = 'logical'")" ] ||
        refuse 'pg_upgrade would discard the logical slots. Let their consumers catch up, and drop the slots'
    [ -x "$new_bin/postgres" ] || install_new_version
    as_postgres "$new_bin/postgres" --version | grep -E "\) ${new_version}[^0-9]" || refuse "$new_bin does not have version $new_version"
    as_postgres mkdir -p -m 700 "$work"
}

# pg_upgrade --check does not load the schema, and knows nothing of pgBackRest.
step_try_upgrade() {
    is_primary || not_here
    load_old
    trap 'remove_attempt >/dev/null; rm -rf "$work/schema.sql" "$work/repository"' EXIT
    create_new_directory
    upgrade_data --check
    [ -z "$(stanza)" ] || as_postgres pgbackrest --no-config --stanza=trial --pg1-path="$PGDATA.new" --repo1-path="$work/repository" \
        --log-level-file=off --no-online stanza-create || refuse "upgrade pgBackRest, which does not support version $new_version"
    new pg_dumpall --schema-only --no-tablespaces --no-subscriptions --no-role-passwords -f schema.sql
    new pg_ctl start -D "$PGDATA.new" -l trial.log -o "-c listen_addresses= -k '$work' -p 50432" --silent
    as_postgres grep -avx 'CREATE ROLE postgres;' "$work/schema.sql" | new psql -Xq -h "$work" -p 50432 -v ON_ERROR_STOP=1 >/dev/null ||
        refuse "version $new_version rejects the schema. Correct the object that this error names, or install its newest minor release"
}
