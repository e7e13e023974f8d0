#!/bin/sh
# Written by pg-witness wrap-postgres. Starts PostgreSQL, unless this host lacks the address in connect_address or the
# files of a tablespace, or is held. Patroni then tries again. See pg-witness help the-wrapper-of-postgres.
#
# This script must not need pg-witness, whose package can be downgraded or removed.
memory_file=/etc/patroni/memory.conf
not_required=/etc/patroni/not-required
commit_guard=/etc/patroni/commit-guard

# In a trial, Patroni's file is on standard input, the script prints each item that is missing, and starts nothing.
if [ "$1" = --trial ]; then is_trial=true config=-; else is_trial=false config=/etc/patroni/config.yml; fi

# lacks ITEM DESCRIPTION: refuses the start, unless ITEM is a line of $not_required.
lacks() {
    ! grep -qsxF -e "$1" $not_required || return 0
    ! $is_trial || { echo "$1"; return; }
    printf 'FATAL:  this host lacks %s\n' "$2" >&2
    exit 1
}

# The files of a new or restored database lack this line. See pg-witness help sizing.
# A power cut must not leave a part of it. Some versions of sync flush every file system, so the start does not wait.
include_memory_file() {
    include="include_if_exists = '$memory_file'" base=${1%.conf}.base.conf
    [ ! -e $memory_file ] || [ ! -f "$base" ] || grep -qF "$include" "$base" ||
        { printf '\n%s\n' "$include" >> "$base" && (sync "$base" &); }
}

# With several addresses, PostgreSQL would bind only the others, and run where no client can reach it.
require_address() {
    advertised=$(grep -s '^[^#]*connect_address' $config)
    set -f
    IFS=', '
    for address in $1; do
        printf '%s\n' "$advertised" | grep -qwF -e "$address" || continue
        assigned=$(PATH=$PATH:/usr/sbin ip -o address show to "$address" -tentative 2>/dev/null) || continue
        [ -n "$assigned" ] || lacks "address $address" "the address $address"
    done
    unset IFS
    set +f
}

# PostgreSQL would start and stream without those files. After its promotion, pg_rewind would delete the other server's.
# A new volume has lost+found, and an upgraded tablespace can keep the subdirectory of the former version.
require_tablespaces() {
    version=$(cat "$1/PG_VERSION" 2>/dev/null) || return 0
    for link in "$1"/pg_tblspc/[0-9]*; do
        [ -L "$link" ] || continue
        for files in "$link/PG_${version}_"*; do [ ! -d "$files" ] || continue 2; done
        tablespace="tablespace ${link##*/}"
        lacks "$tablespace" "the files of $tablespace in $(readlink "$link"); see pg-witness help a-missing-tablespace"
    done
}

# As a standby, a held server would overwrite the WAL of its commits. A new copy has backup_label, and nothing to keep.
# The file pg_witness.held decides while the DCS does not respond, so that only a held server needs the DCS to start.
refuse_if_held() {
    [ ! -e "$1/backup_label" ] || return 0
    reason=$(pg-witness check-hold 2>&1)
    case $? in
        3) true > "$1/pg_witness.held" ;;
        0 | 2 | 127) rm -f "$1/pg_witness.held"; return 0 ;;
        *) [ -e "$1/pg_witness.held" ] || return 0 ;;
    esac
    printf 'FATAL:  %s\n' "$reason" >&2
    exit 1
}

# Loads the commit guard only in a tested version that runs with it. See pg-witness help how-the-commit-guard-is-loaded.
preload_commit_guard() {
    [ ! -s $commit_guard.conf ] || true > $commit_guard.conf
    [ -e $commit_guard.so ] || return 0
    libraries="$commit_guard.so${LD_PRELOAD:+ $LD_PRELOAD}"
    case $(LD_PRELOAD=$libraries "$postgres" --version) in
        *') 1'[4-9][!0-9]*) export LD_PRELOAD="$libraries" ;;
    esac
}

# A restarted Patroni disowns a postmaster that began over 3 s after its process, which is this one. If the steps above
# or the loading of PostgreSQL have taken that long, this function writes the time of the process into the lock file $1.
# It ends with the start, until which PostgreSQL rewrites that file.
correct_start_time() {
    ticks=$(sed 's/.*) //' /proc/$$/stat | cut -d ' ' -f 20) boot=$(sed -n 's/^btime //p' /proc/stat)
    created=$((${boot:?} + ${ticks:?} / 100))
    while grep -q ') [^Z] ' /proc/$$/stat; do
        status=$(sed -n '8s/ //gp' "$1") started=$(sed -n "1{/^$$\$/!q;};3p" "$1")
        if [ "${started:-0}" -gt $((created + 2)) ]; then
            printf %s $created | dd of="$1" bs="$(head -n 2 "$1" | wc -c)" seek=1 conv=notrunc,nocreat
        elif [ "${started:-0}" -ge $created ] && [ "${status:-starting}" != starting ]; then
            return
        fi
        sleep 0.5
    done
}

data_dir='' previous='' is_start=false
for option; do
    case $option in
        --config-file=*/postgresql.conf) include_memory_file "${option#*=}" ;;
        --listen_addresses=*) require_address "${option#*=}"; is_start=true ;;
        # This option only prints a setting.
        -C) data_dir='' ;;
    esac
    [ "$previous" != -D ] || data_dir=$option
    previous=$option
done
# Crash recovery in single-user mode needs the files too.
[ -z "$data_dir" ] || require_tablespaces "$data_dir"
! $is_trial || exit 0
! $is_start || refuse_if_held "$data_dir"

# Patroni has appended this script's path in bin_name to bin_dir.
postgres=${0%../../../../../../../../../../etc/patroni/postgres}postgres
! $is_start || preload_commit_guard
! $is_start || [ -z "$data_dir" ] || (correct_start_time "$data_dir/postmaster.pid" </dev/null >/dev/null 2>&1 &)
exec "$postgres" "$@"
