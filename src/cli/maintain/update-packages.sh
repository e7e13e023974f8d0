#!/bin/sh
# Updates all packages of this host without asking a question, and keeps edited configuration files. It first completes an
# update that was interrupted; with --repair, it does only that. See pg-witness help minor-upgrades.
set -eu
. "$(dirname "$0")/functions.sh"
export APT_LISTCHANGES_FRONTEND=none UCF_FORCE_CONFFOLD=1
exec </dev/null

apt_get() { await_apt apt-get -y -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold "$@"; }

configure_unpacked() { await_apt dpkg --force-confdef --force-confold --configure -a; }

half_unpacked() {
    dpkg-query -Wf '${binary:Package} ${Status}\n' |
        awk '($2 == "install" || $2 == "hold") && ($3 == "reinstreq" || $4 == "half-installed") {print $1}'
}

# apt refuses to run before the first step, which fails if a package depends on a half-unpacked one.
repair() {
    configure_unpacked || true
    packages=$(half_unpacked)
    # shellcheck disable=SC2086 # Each word is a package.
    apt_get install --fix-broken --no-remove ${packages:+--reinstall} $packages
    configure_unpacked
}

case $* in '' | --repair) ;; *) refuse "$*: the only option is --repair" ;; esac
[ "$(id -u)" = 0 ] || refuse 'run this script as root'
if ! command -v apt-get >/dev/null; then
    [ $# = 0 ] || refuse 'there is no automatic repair for dnf; dnf check lists the damaged packages'
    exec dnf -y --refresh upgrade
fi

# apt would otherwise succeed without reaching any archive. The archives that it has reached are still used.
has_lists=true
apt_get -o APT::Update::Error-Mode=any update || has_lists=false
repair
[ $# = 0 ] || exit 0
apt_get upgrade --with-new-pkgs
$has_lists || refuse 'a package list could not be downloaded, so updates may be missing'
