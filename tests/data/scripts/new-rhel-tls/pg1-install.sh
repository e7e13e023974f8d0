#!/bin/sh
# Written by pg-witness new-cluster. Installs pg1 of the cluster orders, and can be run again.
set -eu
cd "$(dirname "$0")"
. ./functions.sh
[ "$(id -u)" = 0 ] || refuse 'run this script as root'
case $* in '' | --check) ;; *) refuse "$*: the only option is --check" ;; esac

# Check the host.
is_installed || is_system rhel 10 || refuse 'these files are for RHEL 10; generate them again with the right --os, or see pg-witness help other-systems. After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host'
has_address pg1.example.org || refuse 'this host lacks the address pg1.example.org; run the script on pg1. After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host'
require_reverse_lookup pg2.example.org
require_reverse_lookup witness.example.org
find_package
require_own_files 'After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host'
if ! is_installed; then
    require_present 'Create them as pg-witness has printed' ca.crt server.crt server.key
    require_absent 'It belongs to another installation, which this script never replaces. After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host' \
        /etc/pg-witness/config /etc/pg-witness/conf.d/*.json /etc/pg-witness/cluster.crt /etc/pg-witness/orders.seal /var/lib/pg-witness/orders /etc/pg-witness/*.crt /etc/pg-witness/token
    require_lasting_entry pg1.example.org
    require_lasting_entry pg2.example.org
    require_lasting_entry witness.example.org
    require_absent 'It belongs to another installation, which this script never replaces. After a mistake in new-cluster, see pg-witness help starting-over. To replace a lost host, use pg-witness replace-host' \
        /etc/patroni/config.yml /etc/patroni/cluster.crt /etc/patroni/cluster.key /etc/patroni/ca.crt /etc/patroni/server.crt /etc/patroni/server.key
    require_absent 'To keep that database, see pg-witness help existing-server. Otherwise remove it' \
        /var/lib/pgsql/*/PG_VERSION /var/lib/pgsql/*/*/PG_VERSION
    require_free_ports 2222 2379 8008 5432 8272
fi
[ "$*" != --check ] || exit 0

# Install the software. Neither a package nor needrestart may start or restart PostgreSQL.
exclude_from_red_hat
dnf install -y "https://download.postgresql.org/pub/repos/yum/reporpms/EL-10-$(uname -m)/pgdg-redhat-repo-latest.noarch.rpm"
dnf_install postgresql17-server postgresql17-contrib --setopt='*appstream*.excludepkgs=postgresql*'
dnf_install python3 tar diffutils openssl
dnf install -y "$package"
[ -e /usr/lib/locale/locale-archive ] || dnf_install glibc-all-langpacks
require_editor
if ! /opt/patroni/bin/patroni --version >/dev/null 2>&1; then
    python3 -m venv /opt/patroni
    /opt/patroni/bin/pip install 'patroni[etcd3,psycopg3]==4.1.6'
fi
ln -sb /opt/patroni/bin/patroni /opt/patroni/bin/patronictl /usr/local/bin/
ln -sb /opt/patroni/bin/patroni /opt/patroni/bin/patronictl /usr/bin/
[ ! -e /etc/systemd/system/patroni.service ] || cmp -s patroni.service /etc/systemd/system/patroni.service || cp /etc/systemd/system/patroni.service /etc/systemd/system/patroni.service~
create /etc/systemd/system/patroni.service install -m 644 patroni.service
start_after_mounts /var/lib/pgsql/patroni/orders
systemctl daemon-reload

# Start the DCS.
add pg-witness pg-witness.json /etc/pg-witness/config
for file in ca.crt server.crt server.key token; do add pg-witness $file /etc/pg-witness/$file; done
add pg-witness cluster.crt /etc/pg-witness/cluster.crt
add pg-witness orders.seal /etc/pg-witness/orders.seal
admit "$(lookup pg2.example.org)" 2222 5432 8008 8272
admit "$(lookup witness.example.org)" 2222 5432 8008 8272
pg-witness prepare patroni.yml etcd3-tls
systemctl enable --now pg-witness

# Start Patroni.
add postgres cluster.crt /etc/patroni/cluster.crt
add postgres cluster.key /etc/patroni/cluster.key
add postgres ca.crt /etc/patroni/ca.crt
add postgres server.crt /etc/patroni/server.crt
add postgres server.key /etc/patroni/server.key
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

report_dns pg2.example.org witness.example.org

echo 'pg1 is installed. When all hosts are, run on a server: pg-witness status'
