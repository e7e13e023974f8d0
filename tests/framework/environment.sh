# shellcheck shell=bash
# Probes what this account can do on this host. tests/setup, tests/demo and tests/run source this file.

PATH=$PATH:/usr/sbin:/sbin
cache=${XDG_CACHE_HOME:-~/.cache}/pg-witness
# Root runs the servers under another account, which cannot enter its home directory.
home=/opt/pg-witness-tests
[[ $EUID == 0 && (-w $home || -w /opt) ]] || home=$cache/tests
venvs=${PG_WITNESS_VENVS:-$home/venvs}
tools=$(dirname "$venvs")/tools
# An account that cannot install packages unpacks them here.
unpacked=$tools/system

has() { command -v "$1" >/dev/null; }

can_install() { has apt-get && [ -w /var/lib/dpkg ]; }

# Tries what framework/network.py does, as far as its programs are installed, in namespaces that end with the probe.
can_create_namespaces() {
    local capabilities net_admin=12
    capabilities=$(sed -n 's/^CapEff:\s*//p' /proc/self/status)
    ((0x$capabilities >> net_admin & 1)) && unshare --net --mount sh -ec '
        mount -t tmpfs tmpfs /tmp
        if command -v ip; then ip link add type veth; ip link add type bridge; fi
        if command -v nft; then nft add table inet probe; fi' >/dev/null 2>&1
}

# Prints why the tests cannot have their network namespaces, or nothing if they can.
obstacle() {
    if [[ $OSTYPE != linux* ]]; then
        echo "this system is not Linux"
    elif ! can_create_namespaces; then
        echo "this account cannot create network namespaces"
    elif ! can_install; then
        echo "this account cannot install packages with apt"
    fi
}

find_python() {
    local it
    for it in /usr/bin/python3 python3 python3.{14..11}; do
        "$it" -c 'import tomllib, venv' 2>/dev/null && command -v "$it" && return
    done
}

# Prints the directory of a PostgreSQL server that new-cluster supports.
find_postgres() {
    local it
    for it in {/usr/lib/postgresql/,/usr/pgsql-,"$unpacked/usr/lib/postgresql/"}{19..14}/bin/postgres \
        "$(command -v postgres)" "$(pg_config --bindir 2>/dev/null)/postgres" \
        "${PG_WITNESS_POSTGRES:-$home/postgres}/conda-forge/18/bin/postgres"; do
        [[ -x $it && $("$it" --version 2>/dev/null) =~ \)\ 1[4-9] ]] && dirname "$(realpath "$it")" && return
    done
}

use_unpacked() {
    local libraries
    [ -d "$unpacked" ] || return 0
    PATH=$PATH:$unpacked/usr/bin:$unpacked/usr/sbin
    [ ! -f "$unpacked/etc/ssl/openssl.cnf" ] || export OPENSSL_CONF=$unpacked/etc/ssl/openssl.cnf
    for libraries in "$unpacked"{/usr,}/lib/*-linux-*/{,faketime}; do
        [ ! -d "$libraries" ] || export LD_LIBRARY_PATH=$libraries${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}
    done
}

# Tells the framework that there are no namespaces, and where tests/setup has put the programs.
use_reduced_installation() {
    use_unpacked
    PG_WITNESS_POSTGRES_BIN=$(find_postgres)
    export PG_WITNESS_POSTGRES_BIN PG_WITNESS_POSTGRES=${PG_WITNESS_POSTGRES:-$home/postgres}
    export PG_WITNESS_VENVS=$venvs PG_WITNESS_TEST_REDUCED=1
}

# The checkout, which is the argument, may be read-only, or root may have built in it.
use_writable_target() {
    local it
    for it in "$1"{/target/{debug,test-results,},}; do
        [[ ! -e $it || -w $it ]] || export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$home/target}
    done
}
