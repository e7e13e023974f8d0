#!/bin/sh
# Updates all packages of this host without asking a question, and keeps edited configuration files. See pg-witness help
# minor-upgrades. Without an option, the script downloads and then installs. Each option selects one part:
#
#   --download  changes no package, and succeeds only if this host needs neither an installation nor a reboot;
#   --install   completes an interrupted update, and installs the new packages;
#   --repair    only completes an interrupted update.
set -eu
. "$(dirname "$0")/functions.sh"
export APT_LISTCHANGES_FRONTEND=none UCF_FORCE_CONFFOLD=1
exec </dev/null

# The problem that the last download has found, if any.
problem_file=/run/pg-witness-maintain/download-problem

# With this exit status, pg-witness maintain continues, and raises an alarm with the last line of the output.
end_with_problem() {
    echo "$*" >&2
    exit 113
}

end() { [ ! -s $problem_file ] || end_with_problem "$(cat $problem_file)"; }

# Prints the time at which PID 1 was started, which in a container differs from that of the kernel.
boot_time() { echo $(($(sed -n 's/^btime //p' /proc/stat) + $(sed 's/.*) //' /proc/1/stat | cut -d ' ' -f 20) / 100)); }

# An autoremove could delete PostgreSQL, whose package is marked as automatic on many servers.
apt_get() {
    await_apt apt-get -y -o APT::Get::AutomaticRemove=false -o Dpkg::Options::=--force-confdef \
        -o Dpkg::Options::=--force-confold "$@"
}

configure_unpacked() { await_apt dpkg --force-confdef --force-confold --configure -a; }

half_unpacked() {
    dpkg-query -Wf '${binary:Package} ${Status}\n' |
        awk '($2 == "install" || $2 == "hold") && ($3 == "reinstreq" || $4 == "half-installed") {print $1}'
}

is_intact() { audit=$(dpkg --audit) && [ -z "$audit" ]; }

# Prints the host and the suite of each source for which apt's output has an error. The rest of a URL can contain a token.
failed_sources() {
    sed -En "s/^(Err:[0-9]+ |E: (The r|R)epository ')([^ ]+ [^ ]+).*/\\3/p" |
        sed -E 's|^[^ /]+://([^ /]*@)?([^ /]+)[^ ]*|\2|' | sort -u | paste -sd , | sed 's/,/, /g'
}

# apt would otherwise succeed without reaching any source. The lists that it has downloaded are still used.
apt_refresh() {
    if ! output=$(apt_get -o APT::Update::Error-Mode=any update 2>&1); then
        sources=$(printf '%s\n' "$output" | failed_sources)
        echo "apt cannot update the package lists${sources:+ of $sources}, so updates may be missing" > $problem_file
    fi
    printf '%s\n' "$output"
}

apt_download() {
    apt_refresh
    apt_get autoclean && apt_get upgrade --with-new-pkgs --download-only --fix-missing
}

apt_is_current() {
    plan=$(apt_get upgrade --with-new-pkgs --simulate) && ! printf '%s\n' "$plan" | grep -q '^Inst ' &&
        is_intact && [ "$(stat -c %Y /var/lib/dpkg/status)" -lt "$(boot_time)" ]
}

# apt refuses to run before the first step, which fails if a package depends on a half-unpacked one, or if /boot is full.
# apt keeps the running kernel and the newest one.
apt_repair() {
    configure_unpacked || true
    apt_get install -o APT::Get::AutomaticRemove::Kernels=true || true
    packages=$(half_unpacked)
    # shellcheck disable=SC2086 # Each word is a package.
    apt_get install --fix-broken --no-remove ${packages:+--reinstall} $packages && configure_unpacked
}

apt_install_all() {
    if apt_repair && apt_get upgrade --with-new-pkgs --fix-missing; then
        apt_get clean
    else
        is_intact || exit 1
        [ -s $problem_file ] || end_with_problem 'apt has not installed every update'
    fi
}

dnf_upgrade() { dnf -y --setopt='*.skip_if_unavailable=True' "$@"; }

dnf_download() {
    if ! output=$(dnf -y --refresh --setopt='*.skip_if_unavailable=False' makecache 2>&1); then
        source=$(printf '%s\n' "$output" | sed -n "s/^Error: .* for repo '\([^']*\)'.*/\1/p")
        echo "dnf cannot update the package list${source:+ of $source}, so updates may be missing" > $problem_file
    fi
    printf '%s\n' "$output"
    dnf_upgrade --refresh upgrade --downloadonly
}

dnf_is_current() {
    dnf_upgrade --quiet check-update && [ "$(rpm -qa --qf '%{INSTALLTIME}\n' | sort -n | tail -n 1)" -lt "$(boot_time)" ]
}

# dnf itself removes old kernels and its downloads.
dnf_install_all() { dnf_upgrade upgrade; }

download() {
    rm -f $problem_file
    "${manager}_download" || true
}

case $* in
    '' | --download | --install | --repair) ;;
    *) refuse "$*: the options are --download, --install and --repair" ;;
esac
[ "$(id -u)" = 0 ] || refuse 'run this script as root'
install -d -m 700 "$(dirname $problem_file)"
if command -v apt-get >/dev/null; then manager=apt; else manager=dnf; fi

case $manager$* in
    dnf--repair) refuse 'there is no automatic repair for dnf; dnf check lists the damaged packages' ;;
    apt--repair) apt_refresh && apt_repair ;;
    *--download)
        download
        "${manager}_is_current" || exit 1
        end ;;
    *)
        [ $# != 0 ] || download
        "${manager}_install_all"
        end ;;
esac
