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
CREATE OR REPLACE FUNCTION pgwitness.advance_rewind_slot() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$DECLARE slot record; latest record; received pg_lsn; BEGIN
SELECT * INTO slot FROM pg_replication_slots WHERE slot_name = 'pgwitness_rewind' AND slot_type = 'physical' AND NOT active;
IF NOT FOUND THEN RETURN; END IF;
IF slot.restart_lsn IS NULL OR slot.wal_status = 'lost' THEN
PERFORM pg_drop_replication_slot(slot.slot_name);
PERFORM pg_create_physical_replication_slot(slot.slot_name, true);
ELSIF NOT pg_is_in_recovery() THEN
SELECT * INTO latest FROM pg_control_checkpoint();
received := coalesce((SELECT min(flush_lsn) FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum')
AND current_setting('synchronous_standby_names') !~ '[*]'),
(SELECT min(restart_lsn) FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary AND slot_name <> slot.slot_name));
IF slot.restart_lsn < latest.redo_lsn
AND received - latest.checkpoint_lsn >= least(256, pg_current_wal_flush_lsn() - latest.checkpoint_lsn) THEN
PERFORM pg_replication_slot_advance(slot.slot_name, latest.redo_lsn);
END IF; END IF; END$$;
CREATE OR REPLACE FUNCTION pgwitness.disk_use(OUT directory text, OUT percent integer) RETURNS SETOF record
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$DECLARE detail text; BEGIN
FOREACH directory IN ARRAY ARRAY['.', 'pg_wal/.', 'pg_tblspc/*'] LOOP BEGIN
EXECUTE format('COPY (SELECT WHERE false) TO PROGRAM %L',
'exit $(timeout 1 df -P ' || directory || ' 2>/dev/null | grep -Eo ''[0-9]+% /'' | sort -n | tail -n 1 | tr -dc 0-9)');
EXCEPTION WHEN external_routine_exception THEN GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL;
percent := substring(detail FROM '[0-9]+'); RETURN NEXT;
END; END LOOP; END$$;
REVOKE ALL ON FUNCTION pgwitness.hba_summary(), pgwitness.replay_waits_for_reader(), pgwitness.advance_rewind_slot(),
pgwitness.disk_use() FROM PUBLIC;
GRANT USAGE ON SCHEMA pgwitness TO {role};
GRANT EXECUTE ON FUNCTION pgwitness.hba_summary(), pgwitness.replay_waits_for_reader(), pgwitness.advance_rewind_slot(),
pgwitness.disk_use() TO {role};
