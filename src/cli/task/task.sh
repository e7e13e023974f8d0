#!/bin/sh
# Written by pg-witness cluster. Performs one step of a task on this host: sh task.sh STEP
# Each step can be run again from its beginning, and leaves a file in done when it has succeeded.
# shellcheck disable=SC2154,SC1090,SC1091 # The command writes settings.sh and steps-*.sh.
set -eu
cd "$(dirname "$0")"
. ./settings.sh
. ./functions.sh
for file in steps-*.sh; do . "./$file"; done

run=/var/lib/pg-witness-task/$scope
patroni=/etc/patroni/config.yml

refuse() {
    printf '%s\n' "$*" >&2
    exit 1
}

# Shows each line of its input to the operator, who otherwise sees only notes, warnings and errors.
tell() { sed 's/^/> /'; }

# Ends a step that is meant for the other server.
not_here() { exit 75; }

load_variables() {
    variables=$(pg-witness env)
    eval "$variables"
}

# The options override the defaults of applications.
sql() (
    load_variables
    export PGOPTIONS='-c search_path=pg_catalog -c statement_timeout=0 -c default_transaction_isolation=read\ committed'
    as_postgres "$PGBIN/psql" -XAtqw -v ON_ERROR_STOP=1 -d postgres -c 'SET default_transaction_read_only = off' "$@"
)

# The key initialize has no seal, so the witness could put any text there.
own_system_id() { sql -c 'SELECT system_identifier FROM pg_control_system()'; }

is_standby() { [ "$(sql -c 'SELECT pg_is_in_recovery()')" = t ]; }

is_primary() { [ "$(sql -c 'SELECT pg_is_in_recovery()')" = f ] && [ "$(pg-witness dcs get leader)" = "$host_name" ]; }

# After a power cut, apt refuses to run until dpkg has completed its work.
complete_dpkg() { [ -z "$(ls /var/lib/dpkg/updates 2>/dev/null)" ] || await_apt dpkg --configure -a || true; }

install_packages() {
    complete_dpkg
    if command -v apt-get >/dev/null; then
        await_apt apt-get update
        apt_install --no-upgrade "$@"
    else
        dnf_install "$@"
    fi
}

# pg-witness maintain looks for a task after it has taken this lock, so one of the two sees the other.
is_maintenance_over() {
    holder=$(pg-witness dcs get --if-exists /pg-witness/updating) || return
    [ -z "$holder" ] || [ "${holder%% *}" = "${lost_member:-}" ]
}

require_no_maintenance() {
    await 30 is_maintenance_over || refuse 'a host is being updated, or the DCS has no quorum; see pg-witness status'
}

# The copy of a large database can take hours.
await_yes() {
    until status=$(pg-witness status --wait 180); do
        patronictl -c $patroni list | grep -qE 'creating replica|starting' || refuse "$status"
    done
}

step_check_cluster() {
    require_no_maintenance
    status=$(pg-witness status --wait 60) || refuse "$(printf '%s\n' "$status" | sed '/^$/q')"
}

step_await_yes() { await_yes; }

step_await_standby() { await_yes; }

step_report() { { pg-witness status --wait 90 2>&1 || true; } | sed '/^$/Q' | tell; }

require_owner() { [ -z "$1" ] || [ "$1" = "$(cat owner)" ] || refuse 'another command has taken over this task'; }

# begin OWNER: moves this directory to its place, where it excludes other tasks and pg-witness maintain.
begin() {
    if [ "$PWD" != "$run" ]; then
        [ "${PWD##*/}" = "$scope-$host_name" ] || refuse "copy the directory $scope-$host_name as a whole, and keep its name"
        if [ "$host_role" = witness ]; then
            [ ! -e $patroni ] || refuse "this host is a server, but these files are for $host_name"
        else
            has_address "$host_address" || refuse "this host lacks the address $host_address of $host_name"
        fi
        install -d -m 700 "${run%/*}"
        staged=$(mktemp -d "${run%/*}/.$scope.XXXXXX")
        cp -RT --preserve=timestamps . "$staged"
        mkdir "$staged/done"
        sync -f "$staged"
        mv -T "$staged" "$run" 2>/dev/null || cmp -s id "$run/id" ||
            { rm -r "$staged"; refuse "another task is unfinished: $(cat "$run/command")"; }
        rm -rf "$staged" "$PWD"
    fi
    echo "$1" > "$run/owner"
    sync -f "$run"
}

# end OWNER: waits for a running step, and deletes the task's files.
end() {
    exec 9< .
    flock 9
    require_owner "$1"
    mv -T "$run" "$(mktemp -d "${run%/*}/.$scope.XXXXXX")"
    rm -rf "${run%/*}/.$scope".*
    sync -f "${run%/*}"
}

# perform STEP OWNER
perform() {
    [ -e "$run/id" ] || refuse 'this task has ended'
    require_owner "$2"
    [ ! -e "done/$1" ] || return 0
    case " $ordered_steps " in *" $1 "*)
        for earlier in $ordered_steps; do
            [ "$earlier" != "$1" ] || break
            [ -e "done/$earlier" ] || refuse "first run the step $earlier on this host"
        done
    esac
    case $1 in stop-for-*) ;; *) "step_$(echo "$1" | tr - _)" ;; esac
    case " $repeated_steps " in *" $1 "*) return ;; esac
    sync -f /etc "$run"
    touch "$run/done/$1"
    sync -f "$run"
}

# start STEP OWNER: the step runs in its own unit, so that it outlasts the connection.
start() {
    case " $ordered_steps $other_steps $repeated_steps " in *" $1 "*) ;; *) refuse "$1 is no step of $host_name" ;; esac
    log=$(mktemp "$run/$1.XXXX.log")
    systemd-run --quiet --wait --collect --description="pg-witness cluster: $1" --setenv=PGWITNESS_TASK="$scope" \
        -p User=root -p KillMode=process -p EnvironmentFile=-/etc/environment -p StandardOutput="append:$log" \
        flock --close "$run" sh "$run/task.sh" --in-unit "$1" "$2" && result=0 || result=$?
    case $result in
        0) sed -En 's/^> //p; /^(Note|Warning): /p' "$log" ;;
        75) echo 'This step is for the other server, or no server has its role now.' >&2 ;;
        *) tail -n 25 "$log" >&2 ;;
    esac
    exit "$result"
}

[ "$(id -u)" = 0 ] || refuse 'run this script as root'
[ $# != 0 ] || refuse 'name a step; see pg-witness help tasks'
[ "$1" = begin ] || [ "$PWD" = "$run" ] || refuse "first run: sh $PWD/task.sh begin"
case $1 in
    begin | end) "$1" "${2:-}" ;;
    --in-unit) perform "$2" "${3:-}" ;;
    *) start "$1" "${2:-}" ;;
esac
