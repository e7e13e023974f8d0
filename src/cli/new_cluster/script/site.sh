# shellcheck shell=sh
# The functions with which a witness's install.sh adds its cluster to a witness that already serves others. They change
# no shared setting, install no software, and restart nothing.

# Prints the first configuration file of pg-witness that is not empty.
first_file() { grep -sl . /etc/pg-witness/config /etc/pg-witness/conf.d/*.json | head -n 1; }

# Succeeds if this host has a configuration that this script did not install as the main file.
has_other_configuration() { ! is_installed && [ -n "$(first_file)" ]; }

# Prints the element of clusters in pg-witness.json, which the operator may have edited.
print_cluster() { document get pg-witness.json clusters.0; }

# is_installed_in FILE NAME: a successor has the old host's password, so only the whole text shows an earlier run.
is_installed_in() {
    if [ -e "$2.replaced" ]; then print_cluster | cmp -s - "$1"; else has_password_in "$1"; fi
}

print_shared_setting() { document get --if-exists /etc/pg-witness/config "$1" 2>/dev/null || true; }

# check_site NAME PORT ADVICE
check_site() {
    taken_ports=
    for other in "/etc/pg-witness/conf.d/$1.json" /etc/pg-witness/config /etc/pg-witness/conf.d/*.json; do
        [ -e "$other" ] || continue
        if [ "${other##*/}" = "$1.json" ] || cluster_values name "$other" | grep -qxF "$1"; then
            refuse "$other exists, and has a cluster named $1. Generate this one with another name," \
                "or remove that one; see pg-witness help removing-a-site. $3"
        fi
        # A skipped file keeps its port, although nothing listens there.
        taken_ports="$taken_ports $(cluster_values self_addr "$other") $(cluster_values bind_addr "$other")"
    done
    free_port=$2
    while is_listening "$free_port" || echo "$taken_ports" | grep -qE ":$free_port( |$)"; do free_port=$((free_port + 1)); done
    [ "$free_port" = "$2" ] ||
        refuse "port $2 is taken on this host. Generate the files again with a free one, as in witness=ADDRESS:$free_port. $3"
    state=$(print_shared_setting data_dir)
    state=$(service_root)${state:-/var/lib/pg-witness}/$1
    [ ! -e "$state" ] || refuse "a former cluster named $1 has left its Raft state here. Archive that state, and run this" \
        "script again: mv -T --backup=t $state $state.old"
}

# report_shared_tls HAS_TLS
report_shared_tls() {
    [ -z "$(print_shared_setting probe.rest_api_ca_file)" ] ||
        echo "Note: the witness cannot probe this cluster's REST API until you remove probe.rest_api_ca_file, and reload."
    ca_file=$(print_shared_setting probe.sslrootcert)
    if [ -z "$ca_file" ]; then
        "$1" || return 0
        difference='has --tls, but the witness verifies no certificates'
    elif ! "$1"; then
        difference="lacks --tls, but the witness verifies the servers' certificates with $ca_file"
    else
        [ ! -e ca.crt ] || grep -qsvxFf "$ca_file" ca.crt || return 0
        difference="has a CA that may be missing from the witness's $ca_file"
    fi
    echo "Note: this cluster $difference. This script changes no shared setting; see pg-witness help many-sites."
}

# add_site NAME PORT ADVICE: makes the running witness serve the cluster, or leaves its configuration as it was.
add_site() {
    require_absent "A database server cannot be the witness of a further cluster. $3" /etc/patroni/config.yml
    find_service
    is_running || refuse "$(first_file) exists, but the witness does not run. To add this cluster, start it first. $3"
    require_editor
    [ -z "$(print_shared_setting raft)" ] ||
        refuse '/etc/pg-witness/config is YAML, which describes only one cluster. Convert it to JSON; see pg-witness help configuration'
    site=/etc/pg-witness/conf.d/$1.json
    is_new=false
    if ! is_installed_in "$site" "$1"; then
        check_site "$@"
        [ -n "$(print_cluster)" ] || refuse "pg-witness.json has no element in clusters; correct it, or generate the files again"
        is_new=true
        marker=/etc/pg-witness/$1.replaced
        rm -f "$marker"
        [ ! -e "$1.replaced" ] || add "$(service_account)" "$1.replaced" "$marker"
        print_cluster | (umask 077 && cat > cluster.json)
        add "$(service_account)" cluster.json "$site"
        rm cluster.json
    fi
    reload
    ! await 10 is_listening "$2" || return 0
    # An error can concern the file of another cluster, and a reload derives the keys of the added clusters one at a time.
    errors=$(witness check-config 2>&1 >/dev/null) || printf '%s\n' "$errors" >&2
    if ! printf '%s\n' "$errors" | grep -v 'warning' | grep -qF "$site"; then
        echo "Waiting up to two minutes for the witness to start the cluster $1." >&2
        ! await 110 is_listening "$2" || return 0
    fi
    if $is_new; then
        rm -f "$site" "$marker"
        reload
    fi
    refuse "the witness has not started the cluster $1. Correct the cause that its log reports, and run this script again"
}
