#!/bin/sh
# Written by pg-witness new-cluster. Installs pg1 of the cluster orders, and can be run again.
set -eu
cd "$(dirname "$0")"
. ./functions.sh
[ "$(id -u)" = 0 ] || refuse 'run this script as root'
case $* in '' | --check) ;; *) refuse "$*: the only option is --check" ;; esac

# Check the host.
is_installed || is_system debian 12 || refuse 'these files are for Debian 12; both servers need the same system. After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host'
has_address 10.0.1.1 || refuse 'this host lacks the address 10.0.1.1; run the script on pg1. After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host'
find_package
require_own_files 'After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host'
if ! is_installed; then
    require_absent 'It belongs to another installation, which this script never replaces. After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host' \
        /etc/pg-witness/config /etc/pg-witness/conf.d/*.json /etc/pg-witness/cluster.crt /etc/pg-witness/orders.seal /var/lib/pg-witness/orders
    require_absent 'It belongs to another installation, which this script never replaces. After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host' \
        /etc/patroni/config.yml /etc/patroni/cluster.crt /etc/patroni/cluster.key
    require_source 10.0.1.1 10.0.2.1
    require_free_ports 2222 2379 8008
fi
. ./takeover.sh
trap report_failure EXIT
scope=orders
config_dir=/etc/postgresql/15/main
unit=postgresql@15-main.service
sql() { as_postgres psql -XAtq -v ON_ERROR_STOP=1 -h /var/run/postgresql -p 5433 -d postgres "$@"; }
[ -e "$config" ] && is_first_run=false || is_first_run=true
if $is_first_run; then
    [ "$(sql -c 'SELECT system_identifier FROM pg_control_system()')" = 77 ] ||
        refuse 'the database that new-cluster has read is not running here; start it, unless Patroni has ever managed it'
    for list in pg_hba pg_ident; do
        [ -z "$(find -H "$config_dir/$list.conf" -newer patroni.yml 2>/dev/null)" ] ||
            refuse "$list.conf has changed; make the same change in the list $list of $PWD/patroni.yml"
    done
    has_recorded_start_time /var/lib/postgresql/15/main/postmaster.pid ||
        refuse 'Patroni would not recognize the running PostgreSQL: the clock has been set since its start,' \
            'or a wrapper script delayed that start. Restart PostgreSQL without a delay, and run this script again'
fi
[ "$*" != --check ] || exit 0

# Install the software. Neither a package nor needrestart may start or restart PostgreSQL.
write /etc/postgresql-common/createcluster.d/patroni.conf 'create_main_cluster = false'
write /etc/needrestart/conf.d/patroni.conf '$nrconf{override_rc}{qr(^patroni)} = 0;'
await_apt apt-get update
# The host that wrote this script has this package already. In the same order, both get the same user IDs.
apt_install "$package"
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

# Start the DCS.
add pg-witness pg-witness.json /etc/pg-witness/config
add pg-witness cluster.crt /etc/pg-witness/cluster.crt
add pg-witness orders.seal /etc/pg-witness/orders.seal
admit 10.0.2.1 2222 5433 8008
admit 10.0.3.9 2222 5433 8008
pg-witness prepare patroni.yml etcd3-tls
systemctl enable --now pg-witness

# Patroni could not start PostgreSQL without a quorum.
await 60 pg-witness dcs list ||
    refuse 'the DCS has no quorum. PostgreSQL is unchanged; install the other hosts, check that no firewall blocks the Raft port, and run this script again. After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host'

# Save the configuration, create the roles, and leave the running server to Patroni.
if $is_first_run; then
    is_uninitialized || refuse 'the DCS already has a cluster, whose primary would overwrite this database; see pg-witness help starting-over'
    (umask 077; tar -cPf backup.tar "$config_dir"/*.conf)
    add root backup.tar "$backup"
    sql -1 -f - < roles.sql
fi
write /etc/systemd/system/postgresql@15-main.service.d/patroni.conf '[Unit]' 'ConditionPathExists=!/etc/patroni/config.yml' \
    Before=patroni.service '[Service]' ExecStop= ExecStopPost= Restart=no
systemctl daemon-reload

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
await_takeover pg1

echo 'pg1 is installed. When all hosts are, run on a server: pg-witness status'
