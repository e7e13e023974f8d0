#!/bin/sh
# Written by pg-witness. Changes the Raft password, which shuts out a replaced host, and can be run again.
set -eu

. ./functions.sh # The real script contains this file.

scope=orders

# The functions for a host that is a member of the cluster $scope.
find_service

# has_member FILE ADDRESS: sets $config to FILE, and $cluster to the start of that member's keys, if FILE has the member.
has_member() {
    index=$(cluster_values self_addr "$1" | grep -nxF "$2") || return
    config=$1 cluster=
    ! document get "$1" clusters >/dev/null 2>&1 || cluster=clusters.$((${index%%:*} - 1)).
}

# find_own ADDRESS...: sets $own to the Raft address of this host, if it is one of these, and $config to the cluster's file.
find_own() {
    [ "$(id -u)" = 0 ] || refuse 'run this script as root'
    for candidate in "/etc/pg-witness/conf.d/$scope.json" /etc/pg-witness/config /etc/pg-witness/conf.d/*.json; do
        [ -e "$candidate" ] || continue
        require_editor
        for own; do ! has_member "$candidate" "$own" || return 0; done
    done
    false
}

# Succeeds on a witness of several clusters. A restart of its process would need all of them to be healthy.
is_shared() {
    [ ! -e /etc/patroni/config.yml ] &&
        [ "$(cluster_values self_addr /etc/pg-witness/config /etc/pg-witness/conf.d/*.json | wc -l)" -gt 1 ]
}

is_complete() {
    [ "$(witness status --json --cluster "$scope" |
        document get /dev/stdin status.clusters.0.raft.reachable status.clusters.0.raft.survives-one-more-loss | xargs)" = '3 true' ]
}

# With three votes, the quorum survives the restart of this member. On a shared witness, the caller has changed
# partner_addrs, so a reload restarts only this member.
restart_and_rejoin() {
    if is_shared; then
        reload
    else
        # shellcheck disable=SC2086 # The command has several words.
        maintain --keep-patroni -- $restart
    fi
    await 60 is_complete || refuse 'this member has not rejoined; see its log before you continue on another host'
}

# The two servers, the witness, and the passwords.
first=10.0.1.1:2222 second=10.0.4.1:2222 third=10.0.3.9:2222
old='' new=NEW_PASSWORD

# After a reload, a member accepts both passwords for an hour. If the change is interrupted for longer, the order
# of the hosts keeps the primary in the majority: the standby, the primary, and then the witness.

job=pg-witness-password-$scope
copy=/etc/pg-witness/$job.sh

# accepts ADDRESS PASSWORD. Other accounts can see a command's arguments, but not its environment.
accepts() (
    export PATRONI_RAFT_PASSWORD="$2"
    witness raft members "$1" >/dev/null 2>&1
)

# require_changed ADDRESS...: a firewall can hide a member from this host, so only a response is an obstacle.
require_changed() {
    for member; do
        [ "$member" = "$own" ] || accepts "$member" "$new" || ! accepts "$member" "$old" ||
            refuse "$member still has the old password. Run this script without an option on the standby," \
                'then on the primary, and then for the witness'
    done
}

has_begun() { accepts "$first" "$new" || accepts "$second" "$new"; }

is_standby() {
    leader=$(witness dcs get --cluster "$scope" leader) || return
    [ "$own" != "$third" ] && [ "$(document get /etc/patroni/config.yml name)" != "$leader" ]
}

has_password() { [ "$(document get --if-exists "$config" "${cluster}password")" = "$1" ]; }

replace_password() {
    ! has_password "$new" || return 0
    has_password "$old" || refuse "$config does not contain the old Raft password; see pg-witness help raft-password"
    printf '%s\n' "$new" | document set "$config" "${cluster}password" >/dev/null
}

servers_have_changed() { accepts "$first" "$new" && accepts "$second" "$new"; }

all_have_changed() { servers_have_changed && accepts "$third" "$new"; }

# A reload restarts a member whose partner_addrs have changed, even if only in their order.
swap_partners() { document replace "$config" --in "${cluster}partner_addrs" "$first=$second" "$second=$first" >/dev/null; }

# The job runs a private copy of this script, so that the operator can delete the original.
start_job() {
    ! is_shared || return
    ! systemctl -q is-active "$job" || return 0
    install -m 600 "$0" "$copy" && systemd-run --quiet --collect --unit="$job" sh "$copy" --finish && return
    rm -f "$copy"
    false
}

# An earlier restart would cut off a member that has only the old password.
finish() {
    rm -f "$copy"
    end=$(($(date +%s) + 86400))
    until all_have_changed; do
        [ "$(date +%s)" -lt "$end" ] || refuse 'a member does not accept the new password; see pg-witness status'
        sleep 5
    done
    restart_and_rejoin
}

await_new_password() { await 60 accepts "$own" "$new" || refuse 'pg-witness has not read the new password; see its log'; }

# change_member RESTARTS: unless that is true, the caller restarts the members.
change_member() {
    if ! has_password "$new"; then
        await 10 is_complete || has_begun || refuse 'the Raft group must have three of three votes; see pg-witness status'
        is_standby || require_changed "$first" "$second"
        replace_password
    fi
    # This restart needs no lock, because the servers begin theirs only when the witness accepts the new password.
    if is_shared && servers_have_changed; then
        swap_partners
        reload
        await_new_password
        echo 'This host has the new Raft password, and was the last one. Only the member of this cluster has restarted.'
        return
    fi
    accepts "$own" "$new" || reload
    await_new_password
    $1 || return 0
    if all_have_changed || [ "$own" = "$third" ]; then
        echo 'This host has the new Raft password, and was the last one.'
    else
        echo 'This host has the new Raft password. Continue on the next one within an hour.'
    fi
    if start_job; then
        echo "When all hosts have it, pg-witness restarts here by itself; see journalctl -u $job."
    else
        echo "When all hosts have it, run this here: sh $0 --restart"
    fi
}

# Only a restart also closes the connections that were opened with the old password.
restart_member() {
    has_password "$new" || refuse 'first run this script without an option, on all three hosts'
    require_changed "$first" "$second" "$third"
    await 30 is_complete || refuse 'the Raft group must have three of three votes; see pg-witness status'
    ! is_shared || swap_partners
    restart_and_rejoin
    echo 'This host no longer accepts the old Raft password.'
}

# change_appliance DIRECTORY: an appliance reboots, and then accepts only the new password.
change_appliance() {
    own=$third
    require_editor
    has_member "$1/pg-witness.json" "$own" || refuse "$1 is not the directory of the appliance $own"
    require_changed "$first" "$second"
    has_begun || refuse 'no server responds with the new password; run this on a host that reaches their Raft ports'
    replace_password
    # After an interruption, the appliance can have the new password on trial, and would roll it back.
    if accepts "$own" "$old"; then current=$old; else current=$new; fi
    printf '%s\n' "$current" | pg-witness appliance configure --cluster "$scope" --password-file /dev/stdin "$1"
}

if [ $# = 2 ] && [ "$1" = --appliance ]; then
    change_appliance "$2"
    exit
fi
find_own "$first" "$second" "$third" || [ "$*" != --if-begun ] || exit 0
[ -n "${config:-}" ] || refuse "run this script on the hosts of the cluster: $first $second $third"
case $* in
    '') change_member true ;;
    # These three are for pg-witness cluster.
    --check) has_password "$old" || refuse "$config does not contain the Raft password; see pg-witness help raft-password" ;;
    --without-restart) change_member false ;;
    --if-begun) ! has_begun || change_member true ;;
    --restart) restart_member ;;
    --finish) finish ;;
    *) refuse "$*: the options are --restart, and --appliance DIRECTORY" ;;
esac
