# The functions for a host that is a member of the cluster $scope.
config=/etc/pg-witness/config

find_engine() {
    for engine in docker podman; do
        [ "$($engine inspect -f '{{.State.Running}}' pg-witness 2>/dev/null)" != true ] || return 0
    done
    false
}

if find_engine; then
    witness() { $engine exec -e PATRONI_RAFT_PASSWORD pg-witness /pg-witness "$@"; }
    pid() { $engine inspect -f '{{.State.Pid}}' pg-witness; }
    # After docker kill, some engines no longer start the container at a boot.
    reload() { kill -HUP "$(pid)"; }
    # The container's binary runs on the host, so that it outlasts the restart.
    maintain() { "/proc/$(pid)/exe" maintain "$@"; }
    restarter=$engine
else
    witness() { pg-witness "$@"; }
    reload() { systemctl reload pg-witness; }
    maintain() { pg-witness maintain "$@"; }
    restarter=systemctl
fi

# find_own ADDRESS...: sets $own to the Raft address of this host, if it is one of these.
find_own() {
    [ "$(id -u)" = 0 ] || refuse 'run this script as root'
    for own; do ! grep -qs "\"self_addr\": *\"$own\"" $config || return 0; done
    false
}

is_complete() {
    witness status --json --cluster "$scope" | grep '"reachable":3,' | grep -q '"survives-one-more-loss":true'
}

# Version 0.7.0 lacks that command.
can_lock() { maintain --help >/dev/null 2>&1; }

# With three votes, the quorum survives the restart of this member.
restart_and_rejoin() {
    if can_lock; then maintain --keep-patroni -- $restarter restart pg-witness; else $restarter restart pg-witness; fi
    await 60 is_complete || refuse 'this member has not rejoined; see its log before you continue on another host'
}
