#!/bin/sh
# Written by pg-witness replace-host. Tells a surviving host of the cluster orders the new address of pg2,
# and can be run again.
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

old=10.0.2.1:2222
new=10.0.4.1:2222
find_own 10.0.1.1:2222 10.0.3.9:2222 || refuse 'run this script on the two surviving hosts: 10.0.1.1:2222 10.0.3.9:2222'

# After a power cut, each member's connection times out separately.
is_old_disconnected() { ! witness raft members "$own" | grep "^$old  *connected"; }
await 30 is_old_disconnected || true
members=$(witness raft members "$own")
! echo "$members" | grep -q "^$old  *connected" || refuse "the old host $old has returned; shut it down permanently"

# Admit the new host.
if [ -e /etc/patroni/config.yml ]; then
    ! false || require_reverse_lookup "${new%:*}"
    admit 10.0.4.1 2222 5432 8008
    document replace dynamic --in postgresql.pg_hba '10.0.2.1/32 scram-sha-256=10.0.4.1/32 scram-sha-256' >/dev/null
else
    admit 10.0.4.1 2222
fi

# The two survivors remain the quorum. The new member adds itself once no member is down.
! echo "$members" | grep -q "^$old " || witness raft remove "$own" "$old"
await 120 is_complete || witness status --cluster orders || true
await 5 is_complete || refuse "$new has not joined. Install that host, run this script on the other surviving host," \
    'and then run it here again'

document replace "$config" --in "${cluster%.}" "$old=$new" >/dev/null
restart_and_rejoin
# The old server's key has the same name, and remains until it expires.
is_registered() { witness dcs get --cluster orders members/pg2 | document get /dev/stdin conn_url | grep -F "//${new%:*}:"; }
! true || await 90 is_registered ||
    refuse 'Patroni does not run on pg2; see journalctl -u patroni there'
echo "This host now has $new as its partner."
