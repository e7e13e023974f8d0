# What image/monitoring/alerts.yml alerts of, and when: promtool test rules.
rule_files: [../../../image/monitoring/alerts.yml]
evaluation_interval: 30s

tests:
  # All is well: a witness that votes has no sample of pg_witness_raft_no_vote.
  - name: silence
    interval: 30s
    input_series:
      - {series: 'up{job="pg-witness", instance="w:8272"}', values: "1x60"}
      - {series: 'pg_witness_alive{instance="w:8272"}', values: "1x60"}
      - {series: 'pg_witness_failover_possible{instance="w:8272", cluster="main"}', values: "1x60"}
      - {series: 'pg_witness_raft_quorum{instance="w:8272", cluster="main"}', values: "1x60"}
      - {series: 'pg_witness_rebuilds_total{instance="w:8272", cluster="main"}', values: "0x60"}
      - {series: 'pg_witness_disk_sync_seconds_sum{instance="w:8272", cluster="main"}', values: "0+0.03x60"}
      - {series: 'pg_witness_disk_sync_seconds_count{instance="w:8272", cluster="main"}', values: "0+3x60"}
    alert_rule_test:
      - {eval_time: 20m, alertname: PgWitnessAbsent}
      - {eval_time: 20m, alertname: PgWitnessStalled}
      - {eval_time: 20m, alertname: PgWitnessNoVote}
      - {eval_time: 20m, alertname: PgWitnessNoMajority}
      - {eval_time: 20m, alertname: PgWitnessFailoverImpossible}
      - {eval_time: 20m, alertname: PgWitnessRebuilds}
      - {eval_time: 20m, alertname: PgWitnessSlowDisk}

  # Two cards, both with a cluster named main: each has alerts of its own.
  - name: a witness that lost its vote
    interval: 30s
    input_series:
      - {series: 'pg_witness_raft_no_vote{instance="a:8272", cluster="main", reason="diverged"}', values: "1x20"}
      - {series: 'pg_witness_raft_no_vote{instance="b:8272", cluster="main", reason="never-votes"}', values: "1x20"}
    alert_rule_test:
      - {eval_time: 1m, alertname: PgWitnessNoVote}
      - eval_time: 5m
        alertname: PgWitnessNoVote
        exp_alerts:
          - exp_labels: {severity: critical, instance: "a:8272", cluster: main, reason: diverged}
            exp_annotations:
              summary: "The witness of main on a:8272 has no vote (diverged); run pg-witness status for the remedy"
      - eval_time: 30m
        alertname: PgWitnessDiverged
        exp_alerts:
          - exp_labels: {severity: warning, instance: "a:8272", cluster: main, reason: diverged}
            exp_annotations:
              summary: "The Raft leader of main lacked committed entries that a:8272 held; see the witness's log"

  - name: a witness that is down
    interval: 30s
    input_series:
      - {series: 'up{job="pg-witness", instance="w:8272"}', values: "1x4 0x20"}
    alert_rule_test:
      - {eval_time: 2m, alertname: PgWitnessAbsent}
      - eval_time: 8m
        alertname: PgWitnessAbsent
        exp_alerts:
          - exp_labels: {severity: critical, job: pg-witness, instance: "w:8272"}
            exp_annotations:
              summary: "w:8272 does not respond: the cluster may be running without redundancy"

  # A failover at 00:05 takes 40 s: no alert but the one for the record, and that ends.
  - name: a failover that goes well
    interval: 10s
    input_series:
      - {series: 'pg_witness_patroni_leader_key_held{instance="w:8272", cluster="main", namespace="/service", scope="orders"}', values: "1x29 0x3 1x150"}
      - {series: 'pg_witness_failover_possible{instance="w:8272", cluster="main"}', values: "1x29 0x11 1x150"}
      - {series: 'pg_witness_patroni_last_failover_timestamp_seconds{instance="w:8272", cluster="main", namespace="/service", scope="orders"}', values: "_x33 330x150"}
    alert_rule_test:
      - {eval_time: 5m30s, alertname: PgWitnessNoPrimary}
      - {eval_time: 7m, alertname: PgWitnessFailoverImpossible}
      - {eval_time: 5m, alertname: PgWitnessPrimaryChanged}
      - eval_time: 10m
        alertname: PgWitnessPrimaryChanged
        exp_alerts:
          - exp_labels: {severity: info, instance: "w:8272", cluster: main, namespace: /service, scope: orders}
            exp_annotations:
              summary: "orders of main has a new primary; see pg-witness history"
      - {eval_time: 16m, alertname: PgWitnessPrimaryChanged}

  # Another server holds the leader key from 00:01 on, and is never promoted.
  - name: a promotion that hangs
    interval: 30s
    input_series:
      - {series: 'pg_witness_patroni_outage_seconds{instance="w:8272", cluster="main", namespace="/service", scope="orders"}', values: "0 0 10+30x10"}
      - {series: 'pg_witness_patroni_failover_deadline_seconds{instance="w:8272", cluster="main", namespace="/service", scope="orders"}', values: "50x12"}
    alert_rule_test:
      - {eval_time: 90s, alertname: PgWitnessWritesDown}
      - eval_time: 2m
        alertname: PgWitnessWritesDown
        exp_alerts:
          - exp_labels: {severity: critical, instance: "w:8272", cluster: main, namespace: /service, scope: orders}
            exp_annotations:
              summary: "orders of main accepts no writes; run pg-witness status for the cause"

  - name: a primary that failsafe_mode keeps running
    interval: 30s
    input_series:
      - {series: 'pg_witness_patroni_leader_key_held{instance="w:8272", cluster="main", namespace="/service", scope="orders"}', values: "0x20"}
      - {series: 'pg_witness_patroni_accepts_writes{instance="w:8272", cluster="main", namespace="/service", scope="orders"}', values: "1x20"}
    alert_rule_test:
      - {eval_time: 8m, alertname: PgWitnessNoPrimary}

  - name: what lasts
    interval: 30s
    input_series:
      - {series: 'pg_witness_failover_possible{instance="w:8272", cluster="main"}', values: "0x60"}
      - {series: 'pg_witness_disk_sync_seconds_sum{instance="w:8272", cluster="main"}', values: "0+3x60"}
      - {series: 'pg_witness_disk_sync_seconds_count{instance="w:8272", cluster="main"}', values: "0+3x60"}
    alert_rule_test:
      - eval_time: 25m
        alertname: PgWitnessFailoverImpossible
        exp_alerts:
          - exp_labels: {severity: warning, instance: "w:8272", cluster: main}
            exp_annotations:
              summary: "A failover of main would not work now, or w:8272 cannot verify it; run pg-witness status for the cause"
      - eval_time: 25m
        alertname: PgWitnessSlowDisk
        exp_alerts:
          - exp_labels: {severity: warning, instance: "w:8272", cluster: main}
            exp_annotations:
              summary: "The disk of w:8272 takes 1s for an fsync"

  - name: a protection lapses, and is restored
    interval: 1m
    input_series:
      - {series: 'pg_witness_patroni_protections_lapsed{cluster="main", scope="orders"}', values: "0 2 0"}
    alert_rule_test:
      - eval_time: 1m
        alertname: PgWitnessProtectionLapsed
        exp_alerts:
          - exp_labels: {severity: warning, cluster: main, scope: orders}
            exp_annotations:
              summary: "A protection of orders cannot act; pg-witness status has the remedy"
      - {eval_time: 2m, alertname: PgWitnessProtectionLapsed}

  - name: the audit raises an alarm, which ends
    interval: 1m
    input_series:
      - {series: 'pg_witness_patroni_audit_alarms{cluster="main", scope="orders"}', values: "0 1 0"}
    alert_rule_test:
      - eval_time: 1m
        alertname: PgWitnessAuditAlarm
        exp_alerts:
          - exp_labels: {severity: warning, cluster: main, scope: orders}
            exp_annotations:
              summary: "orders has a problem with archiving, a logical slot, a role, a library or pg_hba.conf; pg-witness status has the remedy"
      - {eval_time: 2m, alertname: PgWitnessAuditAlarm}

  - name: a file of conf.d is skipped, and corrected
    interval: 1m
    input_series:
      - {series: 'pg_witness_configuration_alarms{instance="w:8272"}', values: "0 1x4 0"}
    alert_rule_test:
      - {eval_time: 3m, alertname: PgWitnessConfigurationRefused}
      - eval_time: 4m
        alertname: PgWitnessConfigurationRefused
        exp_alerts:
          - exp_labels: {severity: warning, instance: "w:8272"}
            exp_annotations:
              summary: "pg-witness on w:8272 has refused a reload or skipped a file; pg-witness status has the error"
      - {eval_time: 6m, alertname: PgWitnessConfigurationRefused}

  - name: the certificate of a Patroni expires, and is renewed
    interval: 1m
    input_series:
      - {series: 'pg_witness_watched_certificate_expiry_timestamp_seconds{cluster="main", kind="patroni-client", holder="pg2"}', values: "2592600x19 31536000x20"}
    alert_rule_test:
      - {eval_time: 14m, alertname: PgWitnessWatchedCertificateExpires}
      - eval_time: 17m
        alertname: PgWitnessWatchedCertificateExpires
        exp_alerts:
          - exp_labels: {severity: warning, cluster: main, kind: patroni-client, holder: pg2}
            exp_annotations:
              summary: "The patroni-client certificate of pg2 in main expires within 30 days, or has expired"
      - {eval_time: 21m, alertname: PgWitnessWatchedCertificateExpires}

  # The clock of a test starts at 0. One certificate has 30 days left at 00:10, and is renewed at 00:20.
  - name: a certificate that expires, and one that is unusable
    interval: 1m
    input_series:
      - {series: 'pg_witness_certificate_expiry_timestamp_seconds{instance="w:8272", key="http.cert_file"}', values: "2592600x19 31536000x20"}
      - {series: 'pg_witness_certificate_expiry_timestamp_seconds{instance="w:8272", cluster="main", key="etcd3.cert_file"}', values: "_x25 0x15"}
    alert_rule_test:
      - {eval_time: 14m, alertname: PgWitnessCertificateExpires}
      - eval_time: 17m
        alertname: PgWitnessCertificateExpires
        exp_alerts:
          - exp_labels: {severity: warning, instance: "w:8272", key: http.cert_file}
            exp_annotations:
              summary: "The certificate http.cert_file on w:8272 expires within 30 days, or is unusable"
      - {eval_time: 21m, alertname: PgWitnessCertificateExpires}
      - eval_time: 32m
        alertname: PgWitnessCertificateExpires
        exp_alerts:
          - exp_labels: {severity: warning, instance: "w:8272", cluster: main, key: etcd3.cert_file}
            exp_annotations:
              summary: "The certificate etcd3.cert_file on w:8272 expires within 30 days, or is unusable"

  # pg2 is away from 00:00, and excused until 00:30. Another server is down too.
  - name: maintenance
    interval: 30s
    input_series:
      - {series: 'pg_witness_failover_possible{instance="w", cluster="main"}', values: "0x80"}
      - {series: 'pg_witness_raft_member_connected{instance="w", cluster="main", member="b:2222"}', values: "0x80"}
      - {series: 'pg_witness_postgresql_unhealthy{instance="w", cluster="main", scope="s", server="pg2"}', values: "1x80"}
      - {series: 'pg_witness_postgresql_unhealthy{instance="w", cluster="main", scope="s", server="pg3"}', values: "1x80"}
      - {series: 'pg_witness_maintenance_excused{instance="w", cluster="main", member="b:2222", server="pg2"}', values: "1x60 0x20"}
      - {series: 'pg_witness_alarm{instance="w", cluster="main", group="general", reason="maintenance-overdue"}', values: "_x61 1x20"}
    alert_rule_test:
      - {eval_time: 29m, alertname: PgWitnessFailoverImpossible}
      - {eval_time: 29m, alertname: PgWitnessLinkDown}
      - eval_time: 29m
        alertname: PgWitnessServerDown
        exp_alerts:
          - exp_labels: {severity: warning, instance: w, cluster: main, scope: s, server: pg3}
            exp_annotations:
              summary: "PostgreSQL on pg3 of s accepts no connections"
      - eval_time: 34m
        alertname: PgWitnessFailoverImpossible
        exp_alerts:
          - exp_labels: {severity: warning, instance: w, cluster: main}
            exp_annotations:
              summary: "A failover of main would not work now, or w cannot verify it; run pg-witness status for the cause"
      - eval_time: 34m
        alertname: PgWitnessAlarm
        exp_alerts:
          - exp_labels: {severity: warning, instance: w, cluster: main, group: general, reason: maintenance-overdue}
            exp_annotations:
              summary: "main has an alarm (maintenance-overdue); pg-witness status on w has the remedy"
