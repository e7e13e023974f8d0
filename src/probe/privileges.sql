CREATE SCHEMA IF NOT EXISTS pgwitness;
CREATE OR REPLACE FUNCTION pgwitness.hba_summary(OUT digest integer, OUT invalid_lines integer[])
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET client_min_messages = error
AS $$SELECT hashtext(string_agg(ROW(type, database, user_name, address, netmask, auth_method,
ARRAY(SELECT o FROM unnest(options) o WHERE split_part(o, '=', 1) !~ 'passw|secret'))::text,
'' ORDER BY ordinality)) & 65535,
array_agg(line_number ORDER BY ordinality) FILTER (WHERE type IS NULL)
FROM pg_hba_file_rules() WITH ORDINALITY$$;
CREATE OR REPLACE FUNCTION pgwitness.replay_waits_for_reader() RETURNS boolean
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$SELECT EXISTS (SELECT FROM pg_stat_get_activity(NULL) WHERE backend_type = 'startup' AND (wait_event_type = 'Lock'
OR wait_event IN ('BufferPin', 'BufferCleanup') OR wait_event LIKE 'RecoveryConflict%'))$$;
REVOKE ALL ON FUNCTION pgwitness.hba_summary(), pgwitness.replay_waits_for_reader() FROM PUBLIC;
GRANT USAGE ON SCHEMA pgwitness TO {role};
GRANT EXECUTE ON FUNCTION pgwitness.hba_summary(), pgwitness.replay_waits_for_reader() TO {role};
