# The steps that configure pgBackRest. The directory backups has the files to install.
# shellcheck shell=sh disable=SC2154 # task.sh and settings.sh set the variables.

backrest() { as_postgres pgbackrest --stanza="$scope" "$@"; }

step_check_backups() {
    load_variables
    require_absent 'pgBackRest would read it instead of /etc/pgbackrest.conf; rename it' /etc/pgbackrest/pgbackrest.conf
    require_present 'Install the package of pg-witness on this server' /usr/share/pg-witness/backup.sh
    [ "$PGDATA:$PGPORT" = "$database" ] || refuse 'the servers differ in their data directories or ports'
    others=$(sql -c "SELECT name FROM pg_file_settings WHERE name ~ '^archive_' AND sourcefile ~ '[.]auto[.]conf$'
        UNION SELECT name FROM pg_file_settings WHERE applied AND name IN ('archive_command', 'archive_library')
        AND setting !~ 'pgbackrest|^(|(/usr)?(/bin/)?true|cd [.])$'")
    others=$others$(pg-witness config get --if-exists "$patroni" postgresql.parameters.archive_command \
        postgresql.parameters.archive_mode | sed "s|.*|$patroni|;q")
    [ -z "$others" ] || refuse "this server has its own settings for archiving ($(echo "$others" | xargs)), which the command does" \
        'not replace. Remove them from the configuration, or reset them with ALTER SYSTEM'
    [ -n "$storage" ] || return 0
    as_postgres sh -c 'umask 077; echo "$1" >> "$0"' "$storage/.pg-witness-$task_id" "$host_name" ||
        refuse "postgres cannot write to $storage, or to the other server's files there. Mount the same storage on both" \
            'servers, and see pg-witness help making-the-user-ids-equal'
}

step_check_storage() {
    for server in $server_names; do
        as_postgres grep -qxF "$server" "$storage/.pg-witness-$task_id" ||
            refuse "$storage is not shared with $server. Mount the same storage of a third host on both servers"
    done
}

install_file() { [ ! -e "backups/${1##*/}" ] || create "$1" install -o "$2" -g postgres -m "$3" "backups/${1##*/}"; }

step_check_repository() {
    command -v pgbackrest || install_packages pgbackrest
    trial=$(as_postgres mktemp -d)
    trap 'rm -r "$trial"' EXIT
    install -m 644 backups/pgbackrest* "$trial"
    set -- --config="$trial/pgbackrest.conf" --io-timeout=10
    [ ! -e backups/pgbackrest-ca.crt ] || set -- "$@" --repo1-storage-ca-file="$trial/pgbackrest-ca.crt"
    # This command also succeeds if it cannot read the repository.
    backrest "$@" --output=json info > info.json
    case $(pg-witness config get info.json 0.status.code) in
        1) ;;
        0 | 2) grep -qF "\"system-id\":$(own_system_id)," info.json ||
            refuse "the repository has the backups of another database named $scope; choose another path" ;;
        *) refuse "pgBackRest cannot use the repository: $(backrest "$@" info)" ;;
    esac
}

install_settings() {
    install_file /etc/pgbackrest-ca.crt root 644
    [ ! -e /etc/pgbackrest.conf ] || cmp -s backups/pgbackrest.conf /etc/pgbackrest.conf ||
        cp -p --backup=numbered /etc/pgbackrest.conf /etc/pgbackrest.conf.old
    install_file /etc/pgbackrest.conf root 640
}

step_install_settings() {
    install_settings
    [ -z "$storage" ] || as_postgres rm -f "$storage/.pg-witness-$task_id"
}

# A repository that has the backups from before a major upgrade or a restore needs the second command.
step_create_stanza() {
    is_primary || not_here
    backrest stanza-create || backrest stanza-upgrade
    patronictl -c "$patroni" edit-config --force -p archive_mode=always -p archive_timeout=5min -p "archive_command=$archive_command"
}

is_archiving() { [ "$(sql -c 'SHOW archive_command')" = "$archive_command" ]; }

step_enable_archiving() {
    await 60 sql -c 'SELECT 1' || true
    [ "$(sql -c 'SHOW archive_mode')" = always ] || pg-witness maintain
    await 60 is_archiving || refuse 'PostgreSQL has not received its archive_command; see journalctl -u patroni'
}

step_back_up() {
    is_primary || not_here
    as_postgres /usr/share/pg-witness/backup.sh
    is_primary || not_here
}

step_schedule_backups() {
    backrest info | tee -a /dev/stderr | grep -q 'status: ok' || refuse 'this server cannot read the backups'
    systemctl enable --now pg-witness-backup.timer
    ! grep -qs nightly-backup /etc/cron.d/pgbackrest || rm -f /etc/cron.d/pgbackrest /usr/local/bin/nightly-backup
}

step_check_mount() { require_present 'Mount the storage of the backups, as on the primary' "$storage/pgbackrest"; }

# A successor gets the survivor's job, which can be the one of version 0.10.0.
step_copy_backup_settings() {
    install_packages pgbackrest curl
    install_settings
    install_file /etc/backup-heartbeat postgres 600
    backrest info | tee -a /dev/stderr | grep -qE 'status: (ok|error \(no valid backups)' ||
        refuse 'this server cannot read the backups. For a shared directory, see pg-witness help making-the-user-ids-equal'
    if [ -e backups/nightly-backup ]; then
        if command -v apt-get >/dev/null; then install_packages cron; else install_packages cronie; fi
        install_file /usr/local/bin/nightly-backup root 755
        install_file /etc/cron.d/pgbackrest root 644
    else
        systemctl enable --now pg-witness-backup.timer
    fi
}

step_report_backups() {
    echo "archive_mode is $(sql -c 'SHOW archive_mode'), and the nightly job is $(systemctl is-enabled pg-witness-backup.timer)." | tell
}
