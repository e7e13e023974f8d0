# The steps that install a host, and those that let it replace a lost one.
# shellcheck shell=sh disable=SC2154 # task.sh and settings.sh set the variables.

step_check_host() { sh host/install.sh --check; }

step_prepare() { complete_dpkg; sh host/install.sh --prepare; }

step_install() { complete_dpkg; sh host/install.sh; }

# patronictl also succeeds if Patroni has refused.
step_restart() { patronictl -c "$patroni" restart "$scope" "$host_name" --force | tee -a /dev/stderr | grep -q '^Success'; }

step_check_disk() {
    await_yes
    pg-witness prepare "$patroni" disk
}

step_report_installation() {
    if [ -e done/install ]; then echo 'This host is installed.'; else echo 'The installation of this host is not complete.'; fi | tell
}

step_check_survivor() { require_no_maintenance; }

step_update_address() { sh update.sh; }

step_name_slot() {
    pg-witness config set "$patroni" "postgresql.parameters.synchronized_standby_slots=$slot"
    systemctl reload patroni
}
