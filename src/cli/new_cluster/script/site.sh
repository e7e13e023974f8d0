# shellcheck shell=sh
# The functions with which a witness's install.sh adds its cluster to a witness that already serves others. They change
# no shared setting, install no software, and restart nothing.

# Succeeds if this host has a configuration that this script did not install as the main file.
has_other_configuration() { ! is_installed && [ -n "$(files_with .)" ]; }

# Prints the element of clusters in pg-witness.json, which the operator may have edited or formatted differently.
print_cluster() {
    LC_ALL=C awk '{
        sub(/^    /, "")
        for (at = 1; at <= length($0); at++) {
            c = substr($0, at, 1)
            if (!is_quoted && c ~ /[[{]/ && ++depth == 3 && key == "clusters") is_inside = 1
            if (is_inside) printf "%s", c
            if (is_escaped) is_escaped = 0
            else if (c == "\\") is_escaped = 1
            else if (c == "\"") { is_quoted = !is_quoted; if (is_quoted && depth == 1) key = "" }
            else if (is_quoted) { if (depth == 1) key = key c }
            else if (c ~ /[]}]/ && --depth == 2 && is_inside) { print ""; exit }
        }
        if (is_inside) print ""
    }' pg-witness.json
}

# is_installed_in FILE NAME: a successor has the old host's password, so only the whole text shows an earlier run.
is_installed_in() {
    if [ -e "$2.replaced" ]; then print_cluster | cmp -s - "$1"; else has_password_in "$1"; fi
}

print_shared_setting() { grep -so "\"$1\": *\"[^\"]*\"" /etc/pg-witness/config | head -n 1 | cut -d '"' -f 4; }

# A skipped file keeps its port, although nothing listens there.
is_port_taken() { is_listening "$1" || [ -n "$(files_with "\"(self|bind)_addr\": *\"[^\"]*:$1\"")" ]; }

# check_site NAME PORT ADVICE
check_site() {
    for file in "/etc/pg-witness/conf.d/$1.json" $(files_with "\"name\": *\"$1\""); do
        [ ! -e "$file" ] || refuse "$file exists, and has a cluster named $1. Generate this one with another name," \
            "or remove that one; see pg-witness help removing-a-site. $3"
    done
    free_port=$2
    while is_port_taken "$free_port"; do free_port=$((free_port + 1)); done
    [ "$free_port" = "$2" ] ||
        refuse "port $2 is taken on this host. Generate the files again with a free one, as in witness=ADDRESS:$free_port. $3"
    state=$(print_shared_setting data_dir)
    state=$(service_root)${state:-/var/lib/pg-witness}/$1
    [ ! -e "$state" ] || refuse "a former cluster named $1 has left its Raft state here. Archive that state, and run this" \
        "script again: mv -T --backup=t $state $state.old"
}

# report_shared_tls HAS_TLS
report_shared_tls() {
    ca_file=$(print_shared_setting sslrootcert)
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
    ! grep -qs '^raft:' /etc/pg-witness/config ||
        refuse '/etc/pg-witness/config is YAML, which describes only one cluster. Convert it to JSON; see pg-witness help configuration'
    find_service
    is_running || refuse "$(files_with . | head -n 1) exists, but the witness does not run. To add this cluster, start it first. $3"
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
