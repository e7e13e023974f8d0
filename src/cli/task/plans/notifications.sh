# The steps that give the witness its notifications. The directory notify has notify.json, and the files that it names.
# shellcheck shell=sh disable=SC2154 # task.sh and settings.sh set the variables.

witness_file=/etc/pg-witness/config

is_shared_witness() { [ "$(cluster_values self_addr $witness_file /etc/pg-witness/conf.d/*.json | wc -l)" -gt 1 ]; }

install_named_files() {
    install -d -m 755 /etc/pg-witness/notify
    for file in notify/*; do add "$(service_account)" "$file" "/etc/pg-witness/$file"; done
}

remove_unnamed_files() {
    for file in /etc/pg-witness/notify/*; do grep -qF "\"$file\"" $witness_file || rm -f "$file"; done
}

step_test_notifications() {
    find_service
    ! is_shared_witness || refuse 'this witness serves several clusters, which share its notifications; edit its configuration'
    trap 'rm -f $witness_file.trial; remove_unnamed_files' EXIT
    install_named_files
    cp -p $witness_file $witness_file.trial
    document copy notify/notify.json $witness_file.trial notify
    witness notify --test --config $witness_file.trial
}

step_store_notifications() {
    rm -rf "$stored_notifications"
    create "$stored_notifications" cp -rT notify
    chmod -R go= "$stored_notifications"
}

# A reload could not permit the commands of on_change.
step_enable_notifications() {
    find_service
    if is_shared_witness; then
        echo 'Note: this witness serves several clusters, so it keeps its own notifications.'
        return
    fi
    install_named_files
    document copy notify/notify.json $witness_file notify
    remove_unnamed_files
    # shellcheck disable=SC2086 # The command has several words.
    maintain --keep-patroni -- $restart
}

step_confirm_notifications() {
    find_service
    witness notify --test || echo 'Warning: a test notification has failed. On the witness, run pg-witness notify --test.'
}
