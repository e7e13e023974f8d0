# shellcheck shell=bash
# Defines what each stage of tests/setup needs. This file installs nothing.

# Debian packages, and the extensions of the PostgreSQL that the clusters run.
packages=() extensions=()
# Python environments, by the names of their lists in framework/requirements.
environments=()
# Further major versions of PostgreSQL.
majors=()
# Servers that are unpacked, those from conda-forge, and packages from npm.
servers=() conda_servers=() node_modules=()
needed=" "

needs() { [[ $needed == *" $1 "* ]]; }

# Adds these stages and their parts to the arrays, each only once. Ignores other words.
need() {
    local name
    for name in "$@"; do
        ! needs "$name" || continue
        needed+="$name "
        add_stage "$name"
        add_part "$name"
    done
}

add_stage() {
    case $1 in
        demo) need :build :network :postgres :patroni :haproxy ;;
        lint)
            need :build
            packages+=(shellcheck) environments+=(lint)
            ;;
        --quick)
            need :build :network :postgres :patroni
            # The Rust tests compare with every release.
            packages+=(openssl) environments+=(patroni-3.0.2 patroni-3.3.7 patroni-4.0.6)
            ;;
        --default)
            need :clusters :status notify etcd3
            # The versions of e2e/probe/postgres.py.
            packages+=(minisign pgbouncer) majors+=(10 18)
            ;;
        --long)
            need --default eyes production tasks
            packages+=(spin) extensions+=(cron) majors+=({11..17})
            ;;
        --smoke)
            need :appliance
            packages+=(fish man-db minisign valgrind xz-utils zsh)
            ;;
        --images)
            need --smoke :clusters :machines :drivers :dnf
            packages+=(dnsmasq-base docker-compose lintian python3-zeroconf qemu-utils rpmlint systemd)
            packages+=(wireguard-go wireguard-tools)
            environments+=(ansible) majors+=(14 16 18)
            ;;
        --benchmarks) need :machines :drivers etcd3 rival ;;
        production)
            need :clusters :drivers :dnf
            packages+=(pgbackrest ufw golang-go golang-github-jackc-pgx-v4-dev golang-github-lib-pq-dev)
            ;;
        tasks)
            need :clusters
            packages+=(binutils debian-archive-keyring debootstrap slirp4netns systemd-container)
            majors+=(16 18) conda_servers+=(minio-server)
            ;;
        eyes)
            need :clusters :status :npm
            node_modules+=(axe-core)
            ;;
        notify)
            need :clusters
            packages+=(python3-aiosmtpd) servers+=(notify)
            ;;
        etcd3)
            need :clusters
            servers+=(etcd3)
            ;;
        rival)
            need :clusters
            extensions+=(auto-failover)
            ;;
        acceptance)
            need :clusters
            environments+=(acceptance)
            ;;
        pg-upgrade)
            need :clusters
            majors+=(18)
            ;;
    esac
}

# The parts that several stages share.
add_part() {
    case $1 in
        :build) packages+=(python3 python3-venv gcc libc6-dev ca-certificates) ;;
        :network) packages+=(iproute2 nftables) ;;
        # Any installed version of PostgreSQL will do; otherwise the distribution's is used.
        :postgres) compgen -G '/usr/lib/postgresql/*/bin/postgres' >/dev/null || packages+=(postgresql) ;;
        # This environment has pytest too.
        :patroni) environments+=(patroni-4.1.6) ;;
        :haproxy) servers+=(haproxy) ;;
        :clusters)
            need --quick :haproxy
            packages+=(curl e2fsprogs git libfaketime procps strace)
            ;;
        :status)
            packages+=(chromium-headless-shell fonts-dejavu-core libnss3-tools)
            environments+=(eyes) servers+=(prometheus)
            ;;
        :npm) command -v npm >/dev/null || packages+=(npm) ;;
        :drivers)
            need :npm
            packages+=(bindfs default-jdk-headless libhikaricp-java libpostgresql-jdbc-java)
            node_modules+=(node-postgres)
            ;;
        :dnf) packages+=(createrepo-c dnf rpm) ;;
        :appliance)
            need :build :network :patroni
            # For image/build and the pinned clang, for image/cards, and for booting an x86-64 image.
            packages+=(binutils git libedit2 libxml2)
            packages+=(device-tree-compiler dosfstools e2fsprogs fdisk grub-common kmod mtools zstd)
            packages+=(curl ipxe-qemu openssl ovmf qemu-system-x86)
            ;;
        # Emulated ARM machines, and Debian systems in containers.
        :machines)
            need :appliance
            packages+=(debootstrap qemu-efi-aarch64 qemu-system-arm qemu-user-static slirp4netns)
            command -v dockerd >/dev/null || packages+=(docker.io containerd)
            # Debian 12 has the client in the package of the server.
            command -v docker >/dev/null || is_debian_12 || packages+=(docker-cli)
            ;;
    esac
}

is_debian_12() { grep -qsx 'VERSION_ID="12"' /etc/os-release; }

# Prints the Debian packages that are unpacked for an element of `servers`.
packages_of() {
    case $1 in
        haproxy) echo haproxy ;;
        etcd3) echo etcd-server ;;
        notify) echo rsyslog rsyslog-openssl libestr0 libfastjson4 prometheus-alertmanager tinyproxy-bin ;;
        prometheus) if is_debian_12; then echo prometheus; else echo prometheus promtool; fi ;;
    esac
}
