# Written by pg-witness new-cluster. The functions with which install.sh leaves a running PostgreSQL to Patroni.
# They use its function sql, and its variables is_first_run, scope, config_dir and unit.
config=/etc/patroni/config.yml
backup=/etc/patroni/before-patroni.tar

# The conditions of both units test $config, so creating that file is the handover.
report_failure() {
    [ $? != 0 ] || return 0
    if [ -e $config ]; then
        echo 'Only Patroni can start PostgreSQL now, so a reboot leaves it down while Patroni fails. Run this script again.'
    else
        echo 'Patroni has not taken over, and a reboot starts PostgreSQL as before. You can run this script again.'
    fi >&2
}

# has_recorded_start_time PID_FILE: Patroni's test of a postmaster that it has not started itself. If the
# test fails, Patroni regards the running server as crashed. Setting the clock moves btime.
has_recorded_start_time() {
    ticks=$(sed 's/.*) //' "/proc/$(sed -n 1p "$1")/stat" | cut -d ' ' -f 20)
    awk -v ticks="$ticks" -v hz="$(getconf CLK_TCK)" -v recorded="$(sed -n 3p "$1")" \
        '$1 == "btime" { error = $2 + ticks / hz - recorded; exit (error > 3 || error < -3) }' /proc/stat
}

# Succeeds if the DCS has a quorum, and no Patroni has ever managed a database in it.
is_uninitialized() { system_id=$(pg-witness dcs get --if-exists "/service/$scope/initialize") && [ -z "$system_id" ]; }

has_patroni_exited() { [ "$(patroni_pid)" = 0 ]; }

has_taken_over() { is_patroni_member "$1" && pg-witness dcs get leader; }

# Fails unless Patroni has exited without ever managing the database, and cannot start again. systemctl stop
# could meet a Patroni that has just started, which would stop PostgreSQL.
withdraw_patroni() {
    await 20 has_patroni_exited && is_uninitialized && mv $config $config.failed || return
    await 20 has_patroni_exited && is_uninitialized && systemctl disable --now patroni && return
    mv $config.failed $config
    false
}

restore_own_unit() {
    tar -xPf $backup
    rm -f "$config_dir/postgresql.base.conf" $config.failed $backup "$apt_exclusion"
    [ ! -e "$dnf_automatic" ] || sed -Ei '/^excludepkgs/s/postgresql\*( |$)//; /^excludepkgs = *$/d' "$dnf_automatic"
    if [ -n "$unit" ]; then
        rm "/etc/systemd/system/$unit.d/patroni.conf"
        systemctl daemon-reload
        systemctl start "$unit"
    fi
    await 60 sql -c 'SELECT pg_reload_conf()' || refuse 'Patroni has failed, and the configuration is restored. Start PostgreSQL'
    sql -c 'ALTER ROLE ALL RESET wal_sender_timeout' -c 'DROP OWNED BY patroni_rewind, write_check' \
        -c 'DROP SCHEMA pgwitness CASCADE' -c 'DROP ROLE patroni_replication, patroni_rewind, write_check' \
        -c 'ALTER ROLE postgres IN DATABASE postgres RESET default_transaction_isolation' \
        -c 'ALTER ROLE postgres IN DATABASE postgres RESET DateStyle'
}

# await_takeover NAME. After any takeover, the other server can be the primary, and PostgreSQL's own unit would
# start a second one.
await_takeover() {
    await 60 has_taken_over "$1" && return
    if "$is_first_run" && withdraw_patroni; then
        restore_own_unit
        refuse 'Patroni has failed, so PostgreSQL runs as before. Correct the cause that journalctl -u patroni shows,' \
            'and run this script again'
    fi
    refuse 'Patroni does not manage PostgreSQL; see journalctl -u patroni. Do not start PostgreSQL yourself, because the' \
        'other server may be the primary. To return to a single server, see pg-witness help returning-to-a-single-server'
}
