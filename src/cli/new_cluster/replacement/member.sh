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
