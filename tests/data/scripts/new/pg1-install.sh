#!/bin/sh
# Written by pg-witness new-cluster. Installs pg1 of the cluster orders, and can be run again.
set -eu
cd "$(dirname "$0")"
. ./functions.sh
[ "$(id -u)" = 0 ] || refuse 'run this script as root'
case $* in '' | --check) ;; *) refuse "$*: the only option is --check" ;; esac

# Check the host.
is_installed || is_system debian 12 || refuse 'these files are for Debian 12; generate them again with the right --os, or see pg-witness help other-systems. After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host'
has_address 10.0.1.1 || refuse 'this host lacks the address 10.0.1.1; run the script on pg1. After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host'
find_package
require_own_files 'After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host'
if ! is_installed; then
    require_absent 'It belongs to another installation, which this script never replaces. After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host' \
        /etc/pg-witness/config /etc/pg-witness/conf.d/*.json /etc/pg-witness/cluster.crt /etc/pg-witness/orders.seal /var/lib/pg-witness/orders
    require_absent 'It belongs to another installation, which this script never replaces. After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host' \
        /etc/patroni/config.yml /etc/patroni/cluster.crt /etc/patroni/cluster.key
    require_source 10.0.1.1 10.0.2.1
    require_absent 'To keep that database, see pg-witness help existing-server. Otherwise remove it' \
        /var/lib/postgresql/*/PG_VERSION /var/lib/postgresql/*/*/PG_VERSION
    require_free_ports 2222 2379 8008 5432
fi
[ "$*" != --check ] || exit 0

# Install the software. Neither a package nor needrestart may start or restart PostgreSQL.
write /etc/postgresql-common/createcluster.d/patroni.conf 'create_main_cluster = false'
write /etc/needrestart/conf.d/patroni.conf '$nrconf{override_rc}{qr(^patroni)} = 0;'
await_apt apt-get update
# The host that wrote this script has this package already. In the same order, both get the same user IDs.
apt_install "$package"
if [ -z "$(apt-cache search --names-only '^postgresql-15$')" ]; then
    apt_install postgresql-common ca-certificates gnupg
    await_apt /usr/share/postgresql-common/pgdg/apt.postgresql.org.sh -y
fi
apt_install --no-upgrade postgresql-15
apt_install --no-upgrade python3-venv python3-psycopg2 python3-psutil python3-yaml python3-etcd
install_all_locales
require_editor
if ! /opt/patroni/bin/patroni --version >/dev/null 2>&1; then
    python3 -m venv --system-site-packages /opt/patroni
    /opt/patroni/bin/pip install 'patroni[etcd3]==4.1.6'
fi
ln -sb /opt/patroni/bin/patroni /opt/patroni/bin/patronictl /usr/local/bin/
[ ! -e /etc/systemd/system/patroni.service ] || cmp -s patroni.service /etc/systemd/system/patroni.service || cp /etc/systemd/system/patroni.service /etc/systemd/system/patroni.service~
create /etc/systemd/system/patroni.service install -m 644 patroni.service
start_after_mounts /var/lib/postgresql/patroni/orders
systemctl daemon-reload

# Start the DCS.
add pg-witness pg-witness.json /etc/pg-witness/config
add pg-witness cluster.crt /etc/pg-witness/cluster.crt
add pg-witness orders.seal /etc/pg-witness/orders.seal
admit 10.0.2.1 2222 5432 8008
admit 10.0.3.9 2222 5432 8008
admit 10.0.4.0/24 5432 8008
pg-witness prepare patroni.yml etcd3-tls
systemctl enable --now pg-witness

# Start Patroni.
add postgres cluster.crt /etc/patroni/cluster.crt
add postgres cluster.key /etc/patroni/cluster.key
pg-witness prepare patroni.yml memory
exclude_from_automatic_updates
pg-witness prepare patroni.yml
configure_patronictl
systemctl enable patroni
# From the next command on, a reboot starts Patroni, and no longer PostgreSQL's own unit.
add postgres patroni.yml /etc/patroni/config.yml
systemctl enable --now patroni
await_patroni pg1
check_disk

echo 'pg1 is installed. When all hosts are, run on a server: pg-witness status'
