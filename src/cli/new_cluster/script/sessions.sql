DO $$DECLARE it record; BEGIN
FOR it IN SELECT * FROM (VALUES
(session_user::text, 'default_transaction_isolation', 'read committed'), (session_user::text, 'DateStyle', 'ISO'),
('patroni_rewind', 'default_transaction_isolation', 'read committed'), ('patroni_rewind', 'idle_session_timeout', '0'),
('write_check', 'default_transaction_isolation', 'read committed')) settings (rolname, name, value)
JOIN pg_roles r USING (rolname)
WHERE current_setting(name, true) IS NOT NULL
AND NOT EXISTS (SELECT FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) setting
WHERE setrole = r.oid AND datname = 'postgres' AND split_part(setting, '=', 1) = name)
AND NOT (rolsuper AND EXISTS (SELECT FROM pg_class c WHERE relkind IN ('r', 'p') AND relpersistence <> 't' AND c.oid >= 16384
AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = c.tableoid AND objid = c.oid AND deptype = 'e')))
LOOP EXECUTE format('ALTER ROLE %I IN DATABASE postgres SET %s = %L', it.rolname, it.name, it.value); END LOOP;
END$$;
SELECT 'Note: the database postgres has tables, so its superuser keeps the default isolation level. '
|| 'If that is serializable, no standby is promoted; see pg-witness help defaults-of-applications'
WHERE NOT EXISTS (SELECT FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) setting
WHERE pg_get_userbyid(setrole) = session_user AND datname = 'postgres' AND setting ~ '^default_transaction_isolation=');
