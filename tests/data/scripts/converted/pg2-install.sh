#!/bin/sh
# Written by pg-witness new-cluster. Installs pg2 of the cluster orders, and can be run again.
set -eu
cd "$(dirname "$0")"
. ./functions.sh
[ "$(id -u)" = 0 ] || refuse 'run this script as root'
case $* in '' | --check | --prepare) ;; *) refuse "$*: the options are --check and --prepare" ;; esac

# Check the host.
is_installed || is_system debian 12 || refuse 'these files are for Debian 12; both servers need the same system. After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host'
has_address 10.0.2.1 || refuse 'this host lacks the address 10.0.2.1; run the script on pg2. After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host'
find_package
require_own_files 'After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host'
if ! is_installed; then
    require_absent 'It belongs to another installation, which this script never replaces. After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host' \
        /etc/pg-witness/config /etc/pg-witness/conf.d/*.json /etc/pg-witness/cluster.crt /etc/pg-witness/orders.seal /var/lib/pg-witness/orders
    require_absent 'It belongs to another installation, which this script never replaces. After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host' \
        /etc/patroni/config.yml /etc/patroni/cluster.crt /etc/patroni/cluster.key
    require_source 10.0.2.1 10.0.1.1
    require_absent 'This server must have no database; remove that one if nobody needs it' \
        /var/lib/postgresql/*/PG_VERSION /var/lib/postgresql/*/*/PG_VERSION /var/lib/postgresql/15/main/*
    require_free_ports 2222 2379 8008 5433
fi
[ "$*" != --check ] || exit 0

# Install the software. Neither a package nor needrestart may start or restart PostgreSQL.
write /etc/postgresql-common/createcluster.d/patroni.conf 'create_main_cluster = false'
write /etc/needrestart/conf.d/patroni.conf '$nrconf{override_rc}{qr(^patroni)} = 0;'
await_apt apt-get update
# The host that wrote this script has this package already. In the same order, both get the same user IDs.
apt_install "$package"
if [ ! -x /usr/bin/postgres ]; then
    if [ -z "$(apt-cache search --names-only '^postgresql-15$')" ]; then
        apt_install postgresql-common ca-certificates gnupg
        await_apt /usr/share/postgresql-common/pgdg/apt.postgresql.org.sh -y
    fi
    apt_install --no-upgrade postgresql-15
fi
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
start_after_mounts /var/lib/postgresql/15/main /etc/postgresql/15/main /var/lib/postgresql/15/main/pg_wal /srv/fast
systemctl daemon-reload

# Check that this server can run the database.
require_access \
    -r /srv/fast \
    -r /usr/bin/postgres \
    -r /usr/lib/pgaudit.so \
    -r /usr/share/extension/postgis.control \
    -r /var/run/postgresql
[ "$(stat -Lc %U /srv/fast)" = postgres ] || refuse the tablespace /srv/fast must belong to postgres
is_installed || require_absent 'A tablespace must be empty here' /srv/fast/*

# Start the DCS.
add pg-witness pg-witness.json /etc/pg-witness/config
add pg-witness cluster.crt /etc/pg-witness/cluster.crt
add pg-witness orders.seal /etc/pg-witness/orders.seal
admit 10.0.1.1 2222 5433 8008
admit 10.0.3.9 2222 5433 8008
pg-witness prepare patroni.yml etcd3-tls
systemctl enable --now pg-witness

# Create the first server's directories and configuration.
as_postgres mkdir -p -m 700 /var/lib/postgresql/15/main 2>/dev/null || true
install -d -o postgres -g postgres -m 700 /var/lib/postgresql/15/main
[ -e /etc/patroni/config.yml ] || unpack configuration.tar
as_postgres /usr/bin/postgres -C port -D /var/lib/postgresql/15/main --config-file=/etc/postgresql/15/main/postgresql.conf >/dev/null ||
    refuse 'PostgreSQL rejects its configuration on this host; correct that, and run this script again'
write /etc/systemd/system/postgresql@15-main.service.d/patroni.conf '[Unit]' 'ConditionPathExists=!/etc/patroni/config.yml' \
    Before=patroni.service '[Service]' ExecStop= ExecStopPost= Restart=no
systemctl daemon-reload

# Once Patroni runs here, this server can become the primary.
[ "$*" != --prepare ] || { echo 'pg2 is prepared. To start the standby, run this script again without --prepare.'; exit; }

# Start Patroni.
add postgres cluster.crt /etc/patroni/cluster.crt
add postgres cluster.key /etc/patroni/cluster.key
exclude_from_automatic_updates
pg-witness prepare patroni.yml
configure_patronictl
systemctl enable patroni
# From the next command on, a reboot starts Patroni, and no longer PostgreSQL's own unit.
add postgres patroni.yml /etc/patroni/config.yml
systemctl enable --now patroni
await_patroni pg2

echo 'pg2 is installed. When all hosts are, run on a server: pg-witness status'
