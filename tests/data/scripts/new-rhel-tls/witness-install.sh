#!/bin/sh
# Written by pg-witness new-cluster. Installs witness of the cluster orders, and can be run again.
set -eu
cd "$(dirname "$0")"
. ./functions.sh
[ "$(id -u)" = 0 ] || refuse 'run this script as root'
case $* in '' | --check) ;; *) refuse "$*: the only option is --check" ;; esac

# Check the host.
! has_address pg1.example.org || refuse 'this host is pg1; run the script of that name. After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host'
! has_address pg2.example.org || refuse 'this host is pg2; run the script of that name. After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host'
has_address witness.example.org || echo 'Note: this host lacks the address witness.example.org, at which the servers must reach it.'

# If this host is already a witness, only add the cluster to conf.d.
. ./site.sh
if has_other_configuration; then
    require_lasting_entry pg1.example.org
    require_lasting_entry pg2.example.org
    require_lasting_entry witness.example.org
    [ "$*" != --check ] || { check_site orders 2222 'After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host'; exit; }
    add_site orders 2222 'After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host'
    admit "$(lookup pg1.example.org)" 2222
    admit "$(lookup pg2.example.org)" 2222
    report_shared_tls true
    report_dns pg1.example.org pg2.example.org
    echo 'witness is installed. When all hosts are, run on a server: pg-witness status'
    exit
fi

# Check that nothing remains of another installation.
require_own_files 'After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host'
if ! is_installed; then
    require_present 'Create them as pg-witness has printed' ca.crt server.crt server.key
    require_absent 'It belongs to another installation, which this script never replaces. After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host' \
        /etc/pg-witness/config /etc/pg-witness/conf.d/*.json /etc/pg-witness/cluster.crt /etc/pg-witness/orders.seal /var/lib/pg-witness/orders /etc/pg-witness/*.crt /etc/pg-witness/token
    require_lasting_entry pg1.example.org
    require_lasting_entry pg2.example.org
    require_lasting_entry witness.example.org
    require_free_ports 2222 8272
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
for file in ca.crt server.crt server.key token; do add pg-witness $file /etc/pg-witness/$file; done
admit "$(lookup pg1.example.org)" 2222 8272
admit "$(lookup pg2.example.org)" 2222 8272
systemctl enable --now pg-witness

report_dns pg1.example.org pg2.example.org

echo 'witness is installed. When all hosts are, run on a server: pg-witness status'
