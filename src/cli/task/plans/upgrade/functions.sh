# The functions that the checks, the steps and the abandonment of a major upgrade share.
# shellcheck shell=sh disable=SC2154,SC2034,SC1091 # These files share their variables with task.sh, settings.sh and old.sh.

# Sets the variables of the old version, which Patroni's file may no longer name.
load_old() {
    . ./old.sh
    wal_dir=$(cat wal-directory)
    work=$(getent passwd postgres | cut -d : -f 6)/pg-witness-upgrade
    case $PGCONF in "/etc/postgresql/$old_version"/*) new_conf=/etc/postgresql/$new_version/${PGCONF##*/} ;; *) new_conf=$PGCONF ;; esac
}

new() {
    program=$new_bin/$1
    shift
    runuser -u postgres -- env -C "$work" "$program" "$@"
}

tablespaces() { find "$PGDATA/pg_tblspc" -maxdepth 1 -type l -exec realpath {} +; }

directories() { tablespaces && printf '%s\n' ${wal_dir:+"$wal_dir"} "$PGDATA"; }

stanza() { sql -c 'SHOW archive_command' | sed -n '/pgbackrest/s/.*stanza=\([^ ]*\).*/\1/p'; }

is_old_standby() { [ -e done/stop-standby ]; }

system_id() { pg-witness dcs get --if-exists initialize; }

has_old_system_id() { [ "$(system_id)" = "$old_system_id" ]; }

has_running_primary() { patronictl -c "$patroni" list | grep -q 'Leader.*running'; }

# The key sync remains, so that a standby that lacks commits is not promoted if someone starts its Patroni.
forget_database() { for key in history status failsafe initialize; do pg-witness dcs delete --force --if-exists $key; done; }

# Each start changes pg_control before it accepts a connection.
has_new_started() {
    [ -e started ] || {
        [ -e "$PGDATA.old-$old_version" ] && [ -e "$PGDATA/global/pg_control" ] && [ -e stopped ] &&
            ! cmp -s pg_control "$PGDATA/global/pg_control" && touch started
    }
}

stop_server() { [ ! -e "$2/postmaster.pid" ] || as_postgres "$1/pg_ctl" stop -D "$2" -t 3600 || ! as_postgres "$1/pg_ctl" status -D "$2"; }

# Deletes what an attempt has created. Call it only while the old directory has its name.
remove_attempt() {
    stop_server "$new_bin" "$PGDATA.new"
    [ ! -e "$PGDATA.new/pg_upgrade_output.d" ] || cp -a "$PGDATA.new/pg_upgrade_output.d" "$work"
    rm -rf "$PGDATA.new" ${wal_dir:+"$wal_dir.new"}
    tablespaces | while IFS= read -r directory; do rm -rf "$directory/PG_${new_version}_"*; done
}

# Creates a data directory that matches the old one, and that the new version starts with the old configuration.
create_new_directory() {
    remove_attempt
    rm -rf "$work/pg_upgrade_output.d" "$work"/*.txt
    sql -F ' ' -c "SELECT pg_encoding_to_char(encoding), bytes_per_wal_segment >> 20, datcollate, datctype
        FROM pg_database, pg_control_init() WHERE datname = 'template0'" > facts
    read -r encoding segment collation classification < facts
    install -d -o postgres -g postgres -m 700 "$PGDATA.new"
    new initdb --data-checksums -D "$PGDATA.new" -E "$encoding" --wal-segsize="$segment" --lc-collate="$collation" \
        --lc-ctype="$classification" >/dev/null 2>initdb.log || refuse "$(cat initdb.log)"
    [ "$(sql -c 'SHOW data_checksums')" = on ] || new pg_checksums --disable "$PGDATA.new"
    printf '%s\n' "include '$PGCONF/postgresql.conf'" "include '$PGDATA/postgresql.auto.conf'" "data_directory = '$PGDATA.new'" \
        "external_pid_file = '$work/pid'" "synchronous_standby_names = ''" archive_mode=off ssl=off logging_collector=off \
        shared_buffers=128MB huge_pages=off | as_postgres tee "$PGDATA.new/postgresql.conf" >/dev/null
}

upgrade_data() {
    new pg_upgrade --link --jobs="$(nproc)" -b "$PGBIN" -d "$PGDATA" -D "$PGDATA.new" "$@" > pg_upgrade.log && return
    grep -v ' ok$' pg_upgrade.log | grep . | tail -n 8
    as_postgres find "$PGDATA.new/pg_upgrade_output.d" "$work" -name '*.txt' -exec head -n 4 {} + \
        -o -name 'pg_upgrade_*.log' -exec grep -hE 'ERROR|FATAL|unrecognized' {} + 2>/dev/null | tail -n 10
    refuse "pg_upgrade has failed. Its logs are in $work."
}

# Writes the time of the last commit that the old standby is known to have into the file standby.
note_last_commit() {
    [ ! -e "$PGDATA.old-$old_version" ] && time=$(sql -c 'SELECT pg_last_xact_replay_timestamp()' 2>/dev/null) || return 0
    [ -z "$time" ] || echo "$time" > standby
}

stop_following() {
    note_last_commit
    [ -e "$PGDATA.old-$old_version" ] || stop_server "$PGBIN" "$PGDATA"
}

# select_version BIN FROM TO: a purge of Debian's old package would delete a database whose configuration is in its directory.
select_version() {
    pg-witness config set "$patroni" "postgresql.bin_dir=$1"
    [ "$2" != "$3" ] || return 0
    [ ! -e "$2" ] || { echo disabled | as_postgres tee "$2/start.conf" && mkdir -p "${3%/*}" && mv -T "$2" "$3"; }
    as_postgres grep -rlZF "$2" "$3" | as_postgres xargs -0r sed -i "s|$2|$3|g"
    pg-witness config replace "$patroni" "$2=$3"
}

select_new() { select_version "$new_bin" "$PGCONF" "$new_conf"; }

select_old() { select_version "$PGBIN" "$new_conf" "$PGCONF"; }

start_patroni() {
    sync -f /etc "$PGDATA"
    systemctl -q enable --now patroni
}

stop_patroni() {
    systemctl -q disable patroni
    sync -f /etc "$run"
    systemctl stop patroni
}

# set_aside SUFFIX: renames the directories of the database, and creates empty ones.
set_aside() {
    [ -e "directories$1" ] || { directories > list && sync -f . && mv list "directories$1" && sync -f .; }
    while IFS= read -r directory; do
        [ -e "$directory$1" ] || mv -T "$directory" "$directory$1"
        install -d -o postgres -g postgres -m 700 "$directory"
        sync -f "$directory"
    done < "directories$1"
}
