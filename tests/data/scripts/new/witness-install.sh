#!/bin/sh
# Written by pg-witness new-cluster. Installs witness of the cluster orders, and can be run again.
set -eu
cd "$(dirname "$0")"
. ./functions.sh
[ "$(id -u)" = 0 ] || refuse 'run this script as root'
case $* in '' | --check) ;; *) refuse "$*: the only option is --check" ;; esac

# Check the host.
! has_address 10.0.1.1 || refuse 'this host is pg1; run the script of that name. After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host'
! has_address 10.0.2.1 || refuse 'this host is pg2; run the script of that name. After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host'
has_address 10.0.3.9 || echo 'Note: this host lacks the address 10.0.3.9, at which the servers must reach it.'

# If this host is already a witness, only add the cluster to conf.d.
. ./site.sh
if has_other_configuration; then
    [ "$*" != --check ] || { check_site orders 2222 'After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host'; exit; }
    add_site orders 2222 'After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host'
    admit 10.0.1.1 2222
    admit 10.0.2.1 2222
    report_shared_tls false
    echo 'witness is installed. When all hosts are, run on a server: pg-witness status'
    exit
fi

# Check that nothing remains of another installation.
require_own_files 'After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host'
if ! is_installed; then
    require_absent 'It belongs to another installation, which this script never replaces. After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host' \
        /etc/pg-witness/config /etc/pg-witness/conf.d/*.json /etc/pg-witness/cluster.crt /etc/pg-witness/orders.seal /var/lib/pg-witness/orders
    require_free_ports 2222
fi

# Install the package.
find_package
[ "$*" != --check ] || exit 0
if command -v apt-get >/dev/null; then
    # The package rarely needs the archive, which apt rejects while the clock is behind.
    await_apt apt-get update || true
    apt_install "$package"
else
    dnf install -y "$package"
fi

# Start the witness.
add pg-witness pg-witness.json /etc/pg-witness/config
admit 10.0.1.1 2222
admit 10.0.2.1 2222
systemctl enable --now pg-witness

echo 'witness is installed. When all hosts are, run on a server: pg-witness status'
