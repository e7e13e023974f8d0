# Written by pg-witness new-cluster. The functions of install.sh.
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_MODE=l
umask 022

refuse() {
    printf '%s: %s\n' "$0" "$*" >&2
    exit 1
}

# is_system ID VERSION
is_system() (
    . /etc/os-release
    case " $ID ${ID_LIKE:-} ${VERSION_ID:-}." in *" $1 "*"$2".*) ;; *) false ;; esac
)

# Prints the IPv4 address of a host name.
lookup() { getent ahostsv4 "$1" | awk 'NR == 1 {print $1}'; }

has_address() {
    for address in "$1" $(lookup "$1"); do
        # Debian resolves a host's own name to 127.0.1.1.
        case $address in 127.*) return ;; esac
        case " $(hostname -I) " in *" $address "*) return ;; esac
    done
    false
}

# pg_hba.conf matches a host name only if its address resolves back to it.
require_reverse_lookup() {
    getent hosts "$(lookup "$1")" | awk '{print $2}' | grep -qixF "$1" ||
        refuse "$1 has no forward and reverse lookup; add it to /etc/hosts"
}

# Sets $package to the file of the pg-witness package, or to its name if it is installed.
find_package() {
    if command -v apt-get >/dev/null; then
        set -- ../pg-witness_*_"$(dpkg --print-architecture)".deb
    else
        set -- ../pg-witness-*."$(uname -m)".rpm
    fi
    [ $# = 1 ] || refuse "there are several packages; keep one of $*"
    package=$1
    [ ! -f "$package" ] || return 0
    package=pg-witness
    [ -x /usr/bin/pg-witness ] || refuse "the package is missing; copy it to $(dirname "$PWD")/${1#../}"
}

# Succeeds if an earlier run has installed this cluster's configuration.
is_installed() { grep -o '"password": "[^"]*"' pg-witness.json | grep -qsFf - /etc/pg-witness/config; }

# require_absent REMEDY PATH...
require_absent() {
    remedy=$1
    shift
    for path; do [ ! -e "$path" ] || refuse "$path exists. $remedy"; done
}

# require_present REMEDY PATH...
require_present() {
    remedy=$1 missing=
    shift
    for path; do [ -e "$path" ] || missing="$missing $path"; done
    [ -z "$missing" ] || refuse "this host lacks$missing. $remedy"
}

require_free_ports() {
    for port; do
        ! grep -qs ":$(printf %04X "$port") 0*:0000 0A" /proc/net/tcp /proc/net/tcp6 ||
            refuse "port $port is in use; stop the program that ss -ltnp shows for it"
    done
}

# has_recorded_start_time PID_FILE: Patroni's test of a postmaster that it has not started itself. If the
# test fails, Patroni regards the running server as crashed. Setting the clock moves btime.
has_recorded_start_time() {
    ticks=$(sed 's/.*) //' "/proc/$(sed -n 1p "$1")/stat" | cut -d ' ' -f 20)
    awk -v ticks="$ticks" -v hz="$(getconf CLK_TCK)" -v recorded="$(sed -n 3p "$1")" \
        '$1 == "btime" { error = $2 + ticks / hz - recorded; exit (error > 3 || error < -3) }' /proc/stat
}

# add OWNER FILE TARGET: installs a private file. An existing one may have been edited, so it is kept.
# The copy is renamed into place, so an interrupted run leaves no partial TARGET.
add() { [ -e "$3" ] || { install -D -o "$1" -m 600 "$2" "$3.new" && mv "$3.new" "$3"; }; }

# admit SOURCE PORT...: opens ports if firewalld runs.
admit() {
    systemctl -q is-active firewalld 2>/dev/null || return 0
    case $1 in *:*) rule="rule family=ipv6 source address=$1" ;; *) rule="rule family=ipv4 source address=$1" ;; esac
    shift
    for port; do firewall-cmd --permanent --add-rich-rule="$rule port port=$port protocol=tcp accept"; done
    firewall-cmd --reload
}
