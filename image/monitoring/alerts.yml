# Prometheus alert rules for pg-witness. An alert is something that an operator can act
# on now; `for` is longer than a failover takes. scrape.yml has the job that they expect.
groups:
  - name: pg-witness
    rules:
      - alert: PgWitnessAbsent
        expr: up{job="pg-witness"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not respond: the cluster may be running without redundancy"

      - alert: PgWitnessStalled
        expr: pg_witness_alive == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "pg-witness on {{ $labels.instance }} makes no progress"

      - alert: PgWitnessNoVote
        # One that is configured never to vote is no fault.
        expr: pg_witness_raft_no_vote{reason!~"never-votes|not-wanted"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The witness of {{ $labels.cluster }} on {{ $labels.instance }} has no vote ({{ $labels.reason }}); run pg-witness status for the remedy"

      - alert: PgWitnessDiverged
        # For the record: it may be over after a minute, and is one alert for an hour.
        expr: max_over_time(pg_witness_raft_no_vote{reason="diverged"}[1h]) == 1
        labels: {severity: warning}
        annotations:
          summary: "The Raft leader of {{ $labels.cluster }} lacked committed entries that {{ $labels.instance }} held; see the witness's log"

      - alert: PgWitnessNoMajority
        expr: pg_witness_raft_quorum == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The witness of {{ $labels.cluster }} on {{ $labels.instance }} has no Raft quorum"

      - alert: PgWitnessFailoverImpossible
        expr: pg_witness_failover_possible == 0 unless on (instance, cluster) pg_witness_maintenance_excused == 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "A failover of {{ $labels.cluster }} would not work now, or {{ $labels.instance }} cannot verify it; run pg-witness status for the cause"

      - alert: PgWitnessWritesDown
        # The deadline is the time that a failover may take, so this needs no `for`.
        expr: pg_witness_patroni_outage_seconds > pg_witness_patroni_failover_deadline_seconds
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.scope }} of {{ $labels.cluster }} accepts no writes; run pg-witness status for the cause"

      - alert: PgWitnessFailoverPartlyChecked
        expr: pg_witness_failover_unchecked > 0
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} cannot run every failover check for {{ $labels.cluster }}; see pg-witness status"

      - alert: PgWitnessNoPrimary
        # With failsafe_mode a primary runs without the leader key.
        expr: pg_witness_patroni_leader_key_held == 0 unless pg_witness_patroni_accepts_writes == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.scope }} of {{ $labels.cluster }} has no primary"

      - alert: PgWitnessPrimaryChanged
        # For the record: each change is one alert, for ten minutes.
        expr: time() - pg_witness_patroni_last_failover_timestamp_seconds < 600
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.scope }} of {{ $labels.cluster }} has a new primary; see pg-witness history"

      - alert: PgWitnessPrimaryRefuses
        expr: pg_witness_postgresql_primary == 1 and pg_witness_postgresql_unhealthy == 1 unless pg_witness_postgresql_connections_exhausted == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.server }} holds the leader key of {{ $labels.scope }} and accepts no connections"

      - alert: PgWitnessConnectionsExhausted
        expr: pg_witness_postgresql_connections_exhausted == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "PostgreSQL on {{ $labels.server }} of {{ $labels.scope }} has no free connection slot"

      - alert: PgWitnessServerDown
        expr: pg_witness_postgresql_unhealthy == 1 unless on (instance, cluster, server) pg_witness_maintenance_excused == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "PostgreSQL on {{ $labels.server }} of {{ $labels.scope }} accepts no connections"

      - alert: PgWitnessPaused
        expr: pg_witness_patroni_paused == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }} has been paused for an hour"

      - alert: PgWitnessProtectionLapsed
        expr: pg_witness_patroni_protections_lapsed > 0
        labels: {severity: warning}
        annotations:
          summary: "A protection of {{ $labels.scope }} cannot act; pg-witness status has the remedy"

      - alert: PgWitnessAuditAlarm
        expr: pg_witness_patroni_audit_alarms > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }} has a problem with archiving, a logical slot, a role, a library or pg_hba.conf; pg-witness status has the remedy"

      - alert: PgWitnessAlarm
        # The other groups have their own rules.
        expr: pg_witness_alarm{group="general"} == 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }} has an alarm ({{ $labels.reason }}); pg-witness status on {{ $labels.instance }} has the remedy"

      - alert: PgWitnessConfigurationRefused
        expr: pg_witness_configuration_alarms > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "pg-witness on {{ $labels.instance }} has refused a reload or skipped a file; pg-witness status has the error"

      - alert: PgWitnessLinkDown
        expr: pg_witness_raft_member_connected == 0 unless on (instance, cluster, member) pg_witness_maintenance_excused == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The witness of {{ $labels.cluster }} on {{ $labels.instance }} has no Raft connection to {{ $labels.member }}"

      - alert: PgWitnessClocksApart
        expr: abs(pg_witness_postgresql_clock_ahead_seconds) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.server }} of {{ $labels.scope }} differs from the witness's by {{ $value | humanizeDuration }}"

      - alert: PgWitnessCertificateExpires
        expr: pg_witness_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The certificate {{ $labels.key }} on {{ $labels.instance }} expires within 30 days, or is unusable"

      - alert: PgWitnessWatchedCertificateExpires
        expr: pg_witness_watched_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.kind }} certificate of {{ $labels.holder }} in {{ $labels.cluster }} expires within 30 days, or has expired"

      - alert: PgWitnessPoison
        expr: increase(pg_witness_poison_entries_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }} committed an entry that Patroni's built-in Raft cannot apply"

      - alert: PgWitnessSlowDisk
        expr: rate(pg_witness_disk_sync_seconds_sum[10m]) / rate(pg_witness_disk_sync_seconds_count[10m]) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} for an fsync"

      - alert: PgWitnessRebuilds
        expr: increase(pg_witness_rebuilds_total[1h]) > 3
        labels: {severity: warning}
        annotations:
          summary: "The witness of {{ $labels.cluster }} on {{ $labels.instance }} repeatedly rebuilds its Raft engine from disk; see its log"
