-- Ends the transactions of readers if replay waits. Returns whether the server is in recovery, and
-- the startup process if it waits. This is one short statement, because its snapshot can conflict too.
WITH activity AS (SELECT * FROM pg_stat_get_activity(NULL)),
waiting AS (
    SELECT pid FROM activity
    WHERE backend_type = 'startup' AND pg_is_in_recovery() AND (wait_event_type = 'Lock'
        OR wait_event IN ('BufferPin', 'BufferCleanup') OR wait_event LIKE 'RecoveryConflict%')),
spared AS (
    SELECT pid FROM activity
    WHERE backend_type = 'startup' OR pid = pg_backend_pid()
        OR application_name LIKE 'Patroni%' AND pg_get_userbyid(usesysid) = session_user),
-- Only a transaction can have a snapshot, a table lock or a buffer pin.
readers AS (
    SELECT pid FROM pg_lock_status()
    WHERE locktype = 'virtualxid' AND EXISTS (TABLE waiting) AND pid NOT IN (TABLE spared))
SELECT pg_is_in_recovery(), (TABLE waiting), (SELECT count(pg_terminate_backend(pid)) FROM readers);
