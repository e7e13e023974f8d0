-- Each row is a kind of fact and three values. The session is read-only.
WITH config AS (SELECT lower(name) AS name, setting FROM pg_config),
libraries AS (
    SELECT btrim(regexp_split_to_table(setting, ','), ' "') AS name FROM pg_settings
    WHERE name IN ('shared_preload_libraries', 'session_preload_libraries', 'archive_library')
    UNION SELECT plugin::text FROM pg_replication_slots)
SELECT 'setting', name, setting, source FROM pg_settings
UNION ALL SELECT 'setting', name, setting, '' FROM config
UNION ALL SELECT 'setting', 'system_identifier', system_identifier::text, '' FROM pg_control_system()
UNION ALL SELECT 'setting', 'in_recovery', pg_is_in_recovery()::text, ''
UNION ALL SELECT 'file', sourcefile, name, '' FROM pg_file_settings
UNION ALL SELECT 'library', name, '', '' FROM libraries WHERE name <> ''
UNION ALL SELECT 'slot', slot_name::text, coalesce(database::text, ''), coalesce(plugin::text, '')
    FROM pg_replication_slots WHERE NOT temporary
UNION ALL SELECT 'failover_slot', slot_name::text, '', '' FROM pg_replication_slots slot WHERE to_jsonb(slot) ->> 'failover' = 'true'
UNION ALL SELECT 'database', datname::text, '', '' FROM pg_database WHERE datallowconn AND datconnlimit <> -2
UNION ALL SELECT 'locale', unnest(ARRAY[datcollate::text, datctype::text]), '', '' FROM pg_database
UNION ALL SELECT 'locale', setting, '', '' FROM pg_settings WHERE name LIKE 'lc\_%'
UNION ALL SELECT 'tablespace', pg_tablespace_location(oid), '', '' FROM pg_tablespace
UNION ALL SELECT 'role', rolname::text, '', '' FROM pg_roles
UNION ALL SELECT 'receiver', application_name, '', '' FROM pg_stat_replication
UNION ALL SELECT 'hba_error', line_number::text, error, '' FROM pg_hba_file_rules WHERE type IS NULL
UNION ALL SELECT 'tls_record', type, format('line %s of %s', line_number, coalesce(to_jsonb(rule) ->> 'file_name', 'pg_hba.conf')),
    concat_ws(' ', type, array_to_string(database, ','), array_to_string(user_name, ','), address, netmask, auth_method)
    FROM pg_hba_file_rules rule WHERE type IN ('hostssl', 'hostnossl')
UNION ALL SELECT DISTINCT 'session', usename || ' in ' || datname, coalesce(host(client_addr), ''), '' FROM pg_stat_activity
    WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()
