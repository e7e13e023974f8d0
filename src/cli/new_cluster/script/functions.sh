# The functions of the install.sh that pg-witness new-cluster writes, and of the package's scripts.
# The scripts read the messages of apt and ufw, which must not be translated.
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_MODE=l LANGUAGE=C
umask 022

refuse() {
    printf '%s: %s\n' "$0" "$*" >&2
    exit 1
}

# Succeeds in a step of pg-witness cluster, which performs the following steps too.
is_task() { [ -n "${PGWITNESS_TASK:-}" ]; }

as_postgres() { runuser -u postgres -- env -C / "$@"; }

# await SECONDS COMMAND...: repeats COMMAND until it succeeds.
await() {
    deadline=$(($(date +%s) + $1))
    shift
    until "$@" >/dev/null 2>&1; do
        [ "$(date +%s)" -lt "$deadline" ] || return 1
        sleep 1
    done
}

# await_apt COMMAND...: repeats COMMAND while another process, such as unattended-upgrades, has one of apt's locks.
# DPkg::Lock::Timeout would cover only those of dpkg.
await_apt() {
    apt_deadline=
    until { apt_errors=$("$@" 2>&1 >&3 3>&-); } 3>&1; do
        case $apt_errors in
            *'Could not get lock'* | *'lock was locked by '*)
                [ -n "$apt_deadline" ] || echo 'Waiting up to 30 minutes for another package manager to finish.' >&2
                [ "$(date +%s)" -ge "${apt_deadline:=$(($(date +%s) + 1800))}" ] || { sleep 2; continue; } ;;
        esac
        printf '%s\n' "$apt_errors" >&2
        return 1
    done
    [ -z "$apt_errors" ] || printf '%s\n' "$apt_errors" >&2
}

apt_install() { await_apt apt-get install -y --no-install-recommends "$@"; }

# dnf_install [OPTION]... PACKAGE...: unlike dnf install, this upgrades no package that is installed.
dnf_install() {
    is_missing=false
    for word; do
        shift
        case $word in -*) ;; *) if rpm -q --quiet --whatprovides "$word"; then continue; else is_missing=true; fi ;; esac
        set -- "$@" "$word"
    done
    ! $is_missing || dnf install -y "$@"
}

# is_system ID VERSION
is_system() (
    . /etc/os-release
    [ "$ID" != ol ] || ID=rhel
    case " $ID ${ID_LIKE:-}  ${VERSION_ID:-}." in *" $1 "*" $2".*) ;; *) false ;; esac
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

# cloud-init, which Raspberry Pi Imager enables, can rewrite /etc/hosts from a template at each boot. It then names
# its setting in a comment, and adds only the host's own name.
require_lasting_entry() {
    grep -qs manage_etc_hosts /etc/hosts && [ -d /etc/cloud/templates ] || return 0
    grep -v '^127\.' /etc/hosts | grep -qiwF "$1" || return 0
    grep -qsiwF "$1" /etc/cloud/templates/hosts.* ||
        refuse "cloud-init removes $1 from /etc/hosts at the next boot; add that line to the template that /etc/hosts names"
}

# report_dns NAME...: a failure of DNS together with the primary delays the failover.
report_dns() {
    in_dns=
    for name; do
        sed 's/#.*//' /etc/hosts | grep -E '^\s*[0-9.]+\s' | tr -s '[:space:]' '\n' | grep -qixF "$name" || in_dns="$in_dns $name"
    done
    [ -z "$in_dns" ] || echo "Note: this host needs DNS to resolve$in_dns, so a failure of DNS can delay a failover by half a" \
        'minute. To prevent that, add a line ADDRESS NAME for each to /etc/hosts.'
}

# require_source OWN PEER: pg_hba.conf on PEER admits only the address OWN, but the kernel can prefer another.
require_source() {
    route=$(ip -o route get "$2" 2>/dev/null | grep -oE '(via \S+ )?dev \S+|src \S+' | xargs)
    case $route in
        *" src $1") ;;
        *" src "*) refuse "this host reaches $2 from ${route##* } instead of $1. Add this route, and also add it to the" \
            "network configuration: ip route replace $2 ${route% *} $1" ;;
    esac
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

# document ACTION FILE ARGUMENT...: reads or changes a configuration file. On a container's host, the container's binary does that.
document() (
    if find_engine; then binary=/proc/$($engine inspect -f '{{.State.Pid}}' pg-witness)/exe; else binary=pg-witness; fi
    exec "$binary" config "$@"
)

require_editor() {
    echo '{}' | document get /dev/stdin >/dev/null 2>&1 ||
        refuse 'pg-witness on this host is older than this script; upgrade it first. See pg-witness help upgrading'
}

# cluster_values KEY FILE...: prints the KEY of each cluster. An unusable file has none.
cluster_values() {
    cluster_key=$1
    shift
    for file; do
        [ ! -e "$file" ] || document get --if-exists "$file" "clusters.*.$cluster_key" "$cluster_key" 2>/dev/null || true
    done
}

passwords() { document get --if-exists "$1" password probe.password 'clusters.*.password' 'clusters.*.etcd3.password' 2>/dev/null; }

# Other accounts can see a command's arguments, so the passwords pass through pipes.
has_password_in() { [ -e "$1" ] && passwords pg-witness.json | { passwords "$1" | grep -qxFf /dev/fd/3; } 3<&0; }

# Succeeds if an earlier run has installed this cluster's configuration. That run can have failed before any binary ran.
is_installed() { cmp -s pg-witness.json /etc/pg-witness/config 2>/dev/null || has_password_in /etc/pg-witness/config; }

# require_own_files ADVICE: a copy of another installed host has the same passwords.
require_own_files() {
    is_installed && installed=$(cluster_values self_addr /etc/pg-witness/config) && [ -n "$installed" ] || return 0
    printf '%s\n' "$installed" | grep -qxF "$(cluster_values self_addr pg-witness.json)" ||
        refuse "this host was installed as $installed, or is a copy of that host, and would use its name and its vote. $1"
}

find_engine() {
    for engine in docker podman; do
        [ "$($engine inspect -f '{{.State.Running}}' pg-witness 2>/dev/null)" != true ] || return 0
    done
    false
}

# Defines the functions that control pg-witness on this host, in a running container or else as the package's service.
find_service() {
    if find_engine; then
        witness() { $engine exec -e PATRONI_RAFT_PASSWORD pg-witness /pg-witness "$@"; }
        pid() { $engine inspect -f '{{.State.Pid}}' pg-witness; }
        is_running() { true; }
        service_root() { echo "/proc/$(pid)/root"; }
        service_account() { awk '/^Uid:/ {print $2}' "/proc/$(pid)/status"; }
        # After docker kill, some engines no longer start the container at a boot.
        reload() { kill -HUP "$(pid)"; }
        # The container's binary runs on the host, so that it outlasts the restart.
        maintain() { "/proc/$(pid)/exe" maintain "$@"; }
        # Podman would otherwise leave conmon in the calling systemd job, which kills it when the job ends.
        restart='env -u INVOCATION_ID '$engine' restart pg-witness'
    else
        witness() { pg-witness "$@"; }
        is_running() { systemctl -q is-active pg-witness; }
        service_root() { :; }
        service_account() { echo pg-witness; }
        reload() { systemctl reload pg-witness; }
        maintain() { pg-witness maintain "$@"; }
        restart='systemctl restart pg-witness'
    fi
}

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

# require_access TEST PATH...: for each pair, test must succeed for postgres.
require_access() {
    missing=
    while [ $# != 0 ]; do
        case $1 in -w) verb='write to' ;; -x) verb=run ;; *) verb=read ;; esac
        as_postgres test "$1" "$2" || missing="$missing, $verb $2"
        shift 2
    done
    [ -z "$missing" ] || refuse "postgres must be able to${missing#,}. Install those extensions and programs, copy those" \
        'files or create those directories as on the primary, and run this script again'
}

# require_certificate FILE CA_FILE HOST: libpq also accepts an IP address in the place of a host name.
require_certificate() {
    for name in -verify_ip -verify_hostname; do
        error=$(openssl verify -purpose sslserver -no-CApath -no-CAstore -CAfile "$2" -untrusted "$1" "$name" "$3" "$1" 2>&1) && return
    done
    refuse "$1 must be a valid certificate for $3 from the primary's CA, followed by any intermediate ones. Install such a" \
        "certificate and its key, and run this script again. OpenSSL reports: $error"
}

is_listening() { grep -qs ":$(printf %04X "$1") 0*:0000 0A" /proc/net/tcp /proc/net/tcp6; }

require_free_ports() {
    for port; do ! is_listening "$port" || refuse "port $port is in use; stop the program that ss -ltnp shows for it"; done
}

# create TARGET COMMAND...: runs COMMAND with a temporary name as its last argument, and renames that to TARGET.
# A full disk or an interruption therefore leaves no partial TARGET.
create() {
    target=$1
    shift
    rm -rf "$target.partial"
    mkdir -p "$(dirname "$target")" && "$@" "$target.partial" &&
        find "$target.partial" -exec sync {} + && mv -T "$target.partial" "$target" && return
    rm -rf "$target.partial"
    refuse "cannot write $target; correct that, and run this script again"
}

# add OWNER FILE TARGET: installs a private file. An existing one may have been edited, so it is kept.
add() { [ -e "$3" ] || create "$3" install_private "$1" "$2"; }

# The Rust coreutils reject install -o with a uid that has no name.
install_private() { install -m 600 "$2" "$3" && chown "$1" "$3"; }

# write TARGET LINE...: creates or replaces a public file.
write() {
    file=$1
    shift
    printf '%s\n' "$@" | create "$file" install -m 644 /dev/stdin
}

# unpack ARCHIVE: installs each file and directory that this host lacks.
unpack() {
    rm -rf unpacked
    mkdir -m 700 unpacked
    tar -xPf "$1" --transform 's|^|unpacked|'
    tar -tPf "$1" --quoting-style=literal | while IFS= read -r path; do
        [ -e "$path" ] || create "${path%/}" cp -aT "unpacked$path"
        [ -d "$path" ] || cmp -s "unpacked$path" "$path" || printf 'Note: %s is kept, although it differs on the primary.\n' "$path"
    done
    rm -r unpacked
}

# The manual of version 0.10.0 calls these functions.
wrap_base_backup() { pg-witness prepare patroni.yml wrappers bin-name; }
wrap_postgres() { pg-witness prepare "$1" wrappers bin-name guard; }
shorten_keepalive() { pg-witness prepare patroni.yml kernel; }
solicit_neighbors_sooner() { shorten_keepalive; }

# The cluster's limits are known only once the database exists.
check_disk() {
    { await 1 pg-witness dcs get initialize && pg-witness prepare /etc/patroni/config.yml disk; } || is_task ||
        echo 'Note: if the disks of the servers differ in size, run this script again on the smaller one when the cluster runs.'
}

apt_exclusion=/etc/apt/apt.conf.d/52patroni
dnf_automatic=/etc/dnf/automatic.conf
dnf_configuration=/etc/dnf/dnf.conf

# exclude_packages FILE SECTION PATTERN: adds PATTERN to the section's excludepkgs. dnf removes only the quotes around a
# whole value.
exclude_packages() {
    section="/^\[$2]/,/^\[/"
    grep -qs "^\[$2]" "$1" || printf '\n[%s]\n' "$2" >> "$1"
    excluded=$(sed -n "$section{/^excludepkgs/p}" "$1")
    ! printf '%s\n' "$excluded" | tr -s " ,=\"'" '\n' | grep -qxF "$3" || return 0
    if [ -z "$excluded" ]; then
        sed -i --follow-symlinks "/^\[$2]/a excludepkgs = $3" "$1"
    else
        sed -Ei --follow-symlinks "${section}s/^excludepkgs *= *([\"']?)/excludepkgs = \1$3 /" "$1"
    fi
}

# A running server cannot load the libraries of a newer release, and no package restarts Patroni's server.
# These settings affect only unattended-upgrades and dnf-automatic, also if they are enabled later.
exclude_from_automatic_updates() {
    if command -v apt-get >/dev/null; then
        write $apt_exclusion 'Unattended-Upgrade::Package-Blacklist { ".*postgresql-.*[0-9]"; };'
        return
    fi
    # The package enables no timer. Over an existing file, it installs its own settings only as .rpmnew.
    dnf_install dnf-automatic || echo "Note: if you install dnf-automatic later, add its $dnf_automatic.rpmnew to that file."
    if [ -e $dnf_automatic.rpmnew ] && [ "$(tr -d ' \n' < $dnf_automatic)" = '[base]excludepkgs=postgresql*' ]; then
        exclude_packages $dnf_automatic.rpmnew base 'postgresql*'
        mv $dnf_automatic.rpmnew $dnf_automatic
    fi
    exclude_packages $dnf_automatic base 'postgresql*'
}

# Red Hat's packages can have the same names as PGDG's, but other paths, so an upgrade to them would remove Patroni's
# bin_dir. Their releases have the form 1.el10, and PGDG's the form 1PGDG.rhel10.
exclude_from_red_hat() { exclude_packages $dnf_configuration main 'postgresql[0-9]*-*-*.el*'; }

# Prints a pattern for each name of Debian's own locales. Hyphens are optional, because glibc writes UTF-8 as utf8.
standard_locales() {
    {
        printf '%s\n' C C.UTF-8 POSIX
        sed -E 's/^([^.@ ]+)([^@ ]*)([^ ]*) (.+)/\1\2\3\n\1.\4\3/' /usr/share/i18n/SUPPORTED
        awk '{ print $1 }' /etc/locale.alias
    } 2>/dev/null | sed 's/-/-*/g'
}

# install_all_locales REQUIRED_LOCALE...: Debian's package deletes every other locale at its installation and at each
# update, so a server that has or requires a custom locale does not get it.
# shellcheck disable=SC2120 # A new cluster requires none.
install_all_locales() {
    ! dpkg-query -s locales-all 2>/dev/null | grep -q '^Status: .* installed' || return 0
    custom=$(
        { localedef --list-archive; printf '%s\n' C "$@"; } | LC_ALL=C grep -vix "$(standard_locales)" || true
        ls /usr/local/share/i18n/locales 2>/dev/null || true
    )
    if [ -z "$custom" ]; then
        apt_install locales-all
    else
        printf '%s\n' 'Note: Keep the locales of both servers equal. This script omits locales-all, which would delete:' "$custom"
    fi
}

# start_after_mounts DIRECTORY...: without its volume, a directory can show an old copy of the database. systemd
# does not resolve symbolic links.
start_after_mounts() {
    targets=$(realpath -m "$@")
    settings=$(printf '%s\n' "$@" "$targets" | sed 's/[\\"]/\\&/g; s/%/%%/g; s/.*/RequiresMountsFor="&"/')
    write /etc/systemd/system/patroni.service.d/mounts.conf '[Unit]' "$settings"
}

# Unlike an environment variable, patronictl's default file also works under sudo and cron. postgres may have no shell.
configure_patronictl() {
    for user in root postgres; do
        runuser -u $user -- sh -c 'cd && mkdir -p .config/patroni && ln -sb /etc/patroni/config.yml .config/patroni/patronictl.yaml' ||
            refuse "$user cannot write to its home directory; correct its owner, and run this script again"
    done
}

patroni_pid() { systemctl show -p MainPID --value patroni; }

# A stopped Patroni's key remains until it expires, so the process must also have opened its port and outlasted a cycle.
is_patroni_member() {
    pid=$(patroni_pid)
    [ "$pid" != 0 ] && is_listening 8008 && pg-witness dcs get "members/$1" && sleep 3 && [ "$(patroni_pid)" = "$pid" ]
}

# await_patroni NAME: waits until Patroni has registered in the DCS, which needs a quorum.
await_patroni() {
    if await 10 pg-witness dcs list; then
        await 90 is_patroni_member "$1" || refuse 'Patroni does not run; see journalctl -u patroni, and run this script again'
    elif ! is_task; then
        echo 'Note: Patroni cannot start yet, because the DCS has no quorum. A new cluster forms when all three hosts are' \
            'installed, unless a firewall blocks the Raft port between them.'
    fi
}

# admit SOURCE PORT...: opens ports in ufw or firewalld, if that is active.
admit() {
    origin=$1
    shift
    if LC_ALL=C ufw status 2>/dev/null | grep -qx 'Status: active'; then
        for port; do ufw allow proto tcp from "$origin" to any port "$port"; done
    fi
    systemctl -q is-active firewalld 2>/dev/null || return 0
    case $origin in *:*) rule="rule family=ipv6 source address=$origin" ;; *) rule="rule family=ipv4 source address=$origin" ;; esac
    for port; do firewall-cmd --permanent --add-rich-rule="$rule port port=$port protocol=tcp accept"; done
    firewall-cmd --reload
}
