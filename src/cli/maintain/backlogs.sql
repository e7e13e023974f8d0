SELECT coalesce(string_agg(bytes || ':' || slot, ' '), '') FROM (
    SELECT count(*) * pg_size_bytes(current_setting('wal_segment_size')), ''
    FROM pg_ls_dir('pg_wal/archive_status') AS file
    WHERE file LIKE '%.ready'
    UNION ALL
    SELECT (pg_current_wal_flush_lsn() - greatest(write_lsn, confirmed_flush_lsn))::bigint, slot_name::text
    FROM pg_replication_slots LEFT JOIN pg_stat_replication ON pid = active_pid
    WHERE slot_type = 'logical' AND restart_lsn IS NOT NULL AND NOT pg_is_in_recovery()
) AS backlogs (bytes, slot)
WHERE bytes > 0;
