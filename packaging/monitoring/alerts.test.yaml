# For `promtool test rules`. In each test the job "quoral" has the fault, and "quoral-well" has a harmless case. The series have one
# value a minute. At the first time no alert may fire, and at the second one exactly the expected one.
rule_files: [alerts.yaml]
tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="quoral"}', values: 0x10 }
      - { series: 'up{job="quoral-well"}', values: 0 0 1x8 }
      - { series: 'up{job="another-program"}', values: 0x10 }
    promql_expr_test:
      - { eval_time: 4m, expr: &firing 'count by (alertname, job) (ALERTS{alertstate="firing"})', exp_samples: [] }
      - { eval_time: 6m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralNodeDown", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_ready{job="quoral"}', values: 0x20 }
      - { series: 'quoral_ready{job="quoral-well"}', values: 0x5 1x15 }
    promql_expr_test:
      - { eval_time: 14m, expr: *firing, exp_samples: [] }
      - { eval_time: 16m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralNodeNotReady", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_cluster_members{job="quoral"}', values: 3x15 }
      - { series: 'quoral_peer_links{job="quoral"}', values: 1x15 }
      - { series: 'quoral_ready{job="quoral"}', values: 1x15 }
      - { series: 'quoral_cluster_members{job="quoral-well"}', values: 3x15 }
      - { series: 'quoral_peer_links{job="quoral-well"}', values: 2x15 }
      - { series: 'quoral_ready{job="quoral-well"}', values: 1x15 }
    promql_expr_test:
      - { eval_time: 9m, expr: *firing, exp_samples: [] }
      - { eval_time: 11m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralLinksDown", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_cluster_members{job="quoral"}', values: 4x10 }
      - { series: 'quoral_peer_links{job="quoral"}', values: 1x10 }
      - { series: 'quoral_cluster_members{job="quoral-well"}', values: 3x10 }
      - { series: 'quoral_peer_links{job="quoral-well"}', values: 1x10 }
      - { series: 'quoral_peer_links{instance="alone", job="quoral-well"}', values: 0x10 }
    promql_expr_test:
      - { eval_time: 4m, expr: *firing, exp_samples: [] }
      - { eval_time: 6m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralMajorityGone", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_cluster_members{job="quoral"}', values: 3 stale }
      - { series: 'quoral_cluster_members{instance="old", job="quoral-well"}', values: 3 stale }
      - { series: 'quoral_cluster_members{instance="new", job="quoral-well"}', values: _ _ _ 3x120 }
    promql_expr_test:
      - { eval_time: 5m, expr: *firing, exp_samples: [] }
      - { eval_time: 2h, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralClusterGone", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_panics_total{job="quoral"}', values: _ 1x90 }
      - { series: 'quoral_scrub_files_damaged_total{job="quoral"}', values: _ 1x90 }
      - { series: 'quoral_audit_lines_lost_total{job="quoral"}', values: _ 1x90 }
    promql_expr_test:
      - { eval_time: 90m, expr: *firing, exp_samples: [] }
      - eval_time: 5m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="QuoralPanic", job="quoral"}', value: 1 }
          - { labels: '{alertname="QuoralFilesDamaged", job="quoral"}', value: 1 }
          - { labels: '{alertname="QuoralAuditLinesLost", job="quoral"}', value: 1 }

  - interval: 1m
    input_series:
      - { series: 'quoral_requests_total{outcome="Ok", job="quoral"}', values: 0+1000x10 }
      - { series: 'quoral_requests_total{outcome="Unavailable", job="quoral"}', values: 0+20x10 }
      - { series: 'quoral_requests_total{outcome="Invalid", job="quoral"}', values: 0x10 }
      - { series: 'quoral_requests_total{outcome="Ok", job="quoral-well"}', values: 0+1000x10 }
      - { series: 'quoral_requests_total{outcome="Unavailable", job="quoral-well"}', values: 0+5x10 }
      - { series: 'quoral_requests_total{outcome="Invalid", job="quoral-well"}', values: 0+500x10 }
    promql_expr_test:
      - { eval_time: 4m, expr: *firing, exp_samples: [] }
      - { eval_time: 7m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralRequestsFail", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_requests_shed_total{job="quoral"}', values: 0+9x15 }
      - { series: 'quoral_requests_shed_total{job="quoral-well"}', values: 0 900x14 }
    promql_expr_test:
      - { eval_time: 9m, expr: *firing, exp_samples: [] }
      - { eval_time: 12m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralOverloaded", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_connections_refused_total{port="Client", job="quoral"}', values: 0+9x15 }
      - { series: 'quoral_connections_refused_total{port="Client", job="quoral-well"}', values: 9x15 }
    promql_expr_test:
      - { eval_time: 9m, expr: *firing, exp_samples: [] }
      - { eval_time: 12m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralConnectionsRefused", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'process_start_time_seconds{job="quoral"}', values: 0+60x5 }
      - { series: 'process_start_time_seconds{job="quoral-well"}', values: 0 60x4 }
    promql_expr_test:
      - { eval_time: 3m, expr: *firing, exp_samples: [] }
      - { eval_time: 4m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralNodeRestarts", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_panics_total{job="quoral"}', values: 0 0 1 1 }
      - { series: 'quoral_panics_total{job="quoral-well"}', values: 0x3 }
    promql_expr_test:
      - { eval_time: 1m, expr: *firing, exp_samples: [] }
      - { eval_time: 3m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralPanic", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_disk_free_bytes{job="quoral"}', values: 14x20 }
      - { series: 'quoral_disk_size_bytes{job="quoral"}', values: 100x20 }
      - { series: 'quoral_disk_free_bytes{job="quoral-well"}', values: 16x20 }
      - { series: 'quoral_disk_size_bytes{job="quoral-well"}', values: 100x20 }
    promql_expr_test:
      - { eval_time: 14m, expr: *firing, exp_samples: [] }
      - { eval_time: 16m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralDiskAlmostFull", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_disk_full{job="quoral"}', values: 1x3 }
      - { series: 'quoral_disk_full{job="quoral-well"}', values: 0x3 }
    promql_expr_test:
      - { eval_time: 0m, expr: *firing, exp_samples: [] }
      - { eval_time: 2m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralDiskFull", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_keyspace_quota_bytes{job="quoral", keyspace="logs"}', values: 100x4 }
      - { series: 'quoral_keyspace_quota_used_bytes{job="quoral", keyspace="logs"}', values: 79 80 101 101 101 }
    promql_expr_test:
      - { eval_time: 0m, expr: *firing, exp_samples: [] }
      - { eval_time: 1m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralQuotaAlmostReached", job="quoral"}', value: 1 }] }
      - { eval_time: 4m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralQuotaReached", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_keyspace_quota_bytes{job="quoral", keyspace="logs"}', values: 100 100 }
      - { series: 'quoral_keyspace_quota_dead_bytes{job="quoral", keyspace="logs"}', values: 159 160 }
    promql_expr_test:
      - { eval_time: 0m, expr: *firing, exp_samples: [] }
      - { eval_time: 1m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralQuotaDeadRows", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_scrub_records_damaged{job="quoral"}', values: 2x20 }
      - { series: 'quoral_scrub_records_damaged{job="quoral-well"}', values: 2 0x19 }
    promql_expr_test:
      - { eval_time: 14m, expr: *firing, exp_samples: [] }
      - { eval_time: 16m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralRecordsDamaged", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_scrub_ranges_lost{job="quoral"}', values: 2x20 }
      - { series: 'quoral_scrub_ranges_lost{job="quoral-well"}', values: 2 0x19 }
    promql_expr_test:
      - { eval_time: 14m, expr: *firing, exp_samples: [] }
      - { eval_time: 16m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralRangesLost", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_scrub_files_damaged_total{job="quoral"}', values: 0 1x90 }
      - { series: 'quoral_scrub_files_damaged_total{job="quoral-well"}', values: 0x91 }
    promql_expr_test:
      - { eval_time: 90m, expr: *firing, exp_samples: [] }
      - { eval_time: 5m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralFilesDamaged", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_scrub_unreadable_total{job="quoral"}', values: 0 1x90 }
      - { series: 'quoral_scrub_unreadable_total{job="quoral-well"}', values: 0x91 }
    promql_expr_test:
      - { eval_time: 0m, expr: *firing, exp_samples: [] }
      - { eval_time: 90m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralFilesUnreadable", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_clock_error_seconds{job="quoral"}', values: -2x15 }
      - { series: 'quoral_clock_error_seconds{job="quoral-well"}', values: 0x15 }
    promql_expr_test:
      - { eval_time: 9m, expr: *firing, exp_samples: [] }
      - { eval_time: 11m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralClockWrong", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_hints_refused_total{reason="Window", job="quoral"}', values: 1+9x10 }
      - { series: 'quoral_hints_refused_total{reason="Window", job="quoral-well"}', values: 9x10 }
    promql_expr_test:
      - { eval_time: 4m, expr: *firing, exp_samples: [] }
      - { eval_time: 7m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralHintsRefused", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_hints_only_copies{job="quoral"}', values: 18x20 }
      - { series: 'quoral_hints_only_copies{job="quoral-well"}', values: 18x9 0x10 }
    promql_expr_test:
      - { eval_time: 14m, expr: *firing, exp_samples: [] }
      - { eval_time: 16m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralHintsAreOnlyCopies", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_repair_age_seconds{job="quoral"}', values: 3601+60x35 }
      - { series: 'quoral_repair_age_seconds{job="quoral-well"}', values: 1800000000x2 60x33 }
    promql_expr_test:
      - { eval_time: 29m, expr: *firing, exp_samples: [] }
      - { eval_time: 31m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralRepairBehind", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_backlog_seconds{work="tombstones", job="quoral"}', values: 86401+30x20 }
      - { series: 'quoral_repair_tombstones_purged_total{job="quoral"}', values: 5+1000x20 }
      - { series: 'quoral_backlog_seconds{work="tombstones", job="quoral-well"}', values: 30000+60x20 }
      - { series: 'quoral_backlog_workable_seconds{work="tombstones", job="quoral-well"}', values: 30000+60x20 }
    promql_expr_test:
      - { eval_time: 14m, expr: *firing, exp_samples: [] }
      - { eval_time: 16m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralTombstonesWait", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_backlog_seconds{work="tombstones", job="quoral"}', values: 21601+60x20 }
      - { series: 'quoral_backlog_workable_seconds{work="tombstones", job="quoral"}', values: 0x20 }
    promql_expr_test:
      - { eval_time: 14m, expr: *firing, exp_samples: [] }
      - { eval_time: 16m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralTombstonesWait", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_write_pause_ratio{job="quoral"}', values: 0.2x20 }
      - { series: 'quoral_write_pause_ratio{job="quoral-well"}', values: 0.2x5 0x14 }
    promql_expr_test:
      - { eval_time: 14m, expr: *firing, exp_samples: [] }
      - { eval_time: 16m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralWritesSlowed", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_disk_full_in_seconds{job="quoral"}', values: 172000-60x65 }
      - { series: 'quoral_disk_full_in_seconds{job="quoral-well"}', values: 900000-60x65 }
    promql_expr_test:
      - { eval_time: 59m, expr: *firing, exp_samples: [] }
      - { eval_time: 61m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralDiskFillsSoon", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_backup_age_seconds{keyspace="carts", job="quoral"}', values: 93601+60x20 }
      - { series: 'quoral_backup_age_seconds{keyspace="carts", instance="away", job="quoral"}', values: 900000x20 }
      - { series: 'quoral_backup_age_seconds{keyspace="carts", job="quoral-well"}', values: 86400+60x20 }
      - { series: 'quoral_backup_age_seconds{keyspace="carts", instance="away", job="quoral-well"}', values: 900000x20 }
    promql_expr_test:
      - { eval_time: 14m, expr: *firing, exp_samples: [] }
      - { eval_time: 16m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralBackupOld", job="quoral"}', value: 1 }] }
    alert_rule_test:
      - eval_time: 16m
        alertname: QuoralBackupOld
        exp_alerts:
          - exp_labels: { job: quoral, keyspace: carts, severity: warning }
            exp_annotations:
              summary: The last backup of carts is 1d 2h 16m 1s old.
              runbook: docs/trouble.md#backups-are-old

  - interval: 1m
    input_series:
      - { series: 'quoral_site_lag_seconds{keyspace="carts", site="us", job="quoral"}', values: 1+60x5 }
      - { series: 'quoral_site_lag_seconds{keyspace="carts", site="asia", job="quoral"}', values: 1x5 }
      - { series: 'quoral_site_lag_seconds{keyspace="carts", site="us", job="quoral-well"}', values: 1x5 }
      - { series: 'quoral_site_lag_seconds{keyspace="carts", site="us", instance="restarted", job="quoral-well"}', values: 900000x5 }
    promql_expr_test:
      - { eval_time: 2m, expr: *firing, exp_samples: [] }
      - { eval_time: 4m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralSiteBehind", job="quoral"}', value: 1 }] }
    alert_rule_test:
      - eval_time: 4m
        alertname: QuoralSiteBehind
        exp_alerts:
          - exp_labels: { job: quoral, keyspace: carts, site: us, severity: warning }
            exp_annotations:
              summary: The site us may lack the last 4m 1s of writes to carts.
              runbook: docs/trouble.md#a-site-is-behind

  # One node has the old change.
  - interval: 1m
    input_series:
      - { series: 'quoral_history_lag_seconds{job="quoral", instance="a"}', values: 1+60x5 }
      - { series: 'quoral_history_lag_seconds{job="quoral", instance="b"}', values: 0x5 }
      - { series: 'quoral_history_lag_seconds{job="quoral-well"}', values: 5x5 }
    promql_expr_test:
      - { eval_time: 2m, expr: *firing, exp_samples: [] }
      - { eval_time: 4m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralHistoryLags", job="quoral"}', value: 1 }] }

  # A single burst does not count.
  - interval: 1m
    input_series:
      - { series: 'quoral_history_throttled_writes_total{job="quoral"}', values: 0+5x15 }
      - { series: 'quoral_history_throttled_writes_total{job="quoral-well"}', values: 0 50x14 }
    promql_expr_test:
      - { eval_time: 8m, expr: *firing, exp_samples: [] }
      - { eval_time: 13m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralHistoryThrottles", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_certificate_expiry_timestamp_seconds{job="quoral"}', values: 1209720x5 }
      - { series: 'quoral_certificate_expiry_timestamp_seconds{job="quoral-well"}', values: 0x5 }
    promql_expr_test:
      - { eval_time: 1m, expr: *firing, exp_samples: [] }
      - { eval_time: 3m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralCertificateExpires", job="quoral"}', value: 1 }] }

  # A certificate of six days, of which a day and a half are left after two minutes.
  - interval: 1m
    input_series:
      - { series: 'quoral_certificate_expiry_timestamp_seconds{job="quoral"}', values: 129720x5 }
      - { series: 'quoral_certificate_lifetime_seconds{job="quoral"}', values: 518400x5 }
    promql_expr_test:
      - { eval_time: 1m, expr: *firing, exp_samples: [] }
      - { eval_time: 3m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralCertificateExpires", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_audit_lines_lost_total{job="quoral"}', values: 0 0 4 4 }
      - { series: 'quoral_audit_lines_lost_total{job="quoral-well"}', values: 0x3 }
    promql_expr_test:
      - { eval_time: 1m, expr: *firing, exp_samples: [] }
      - { eval_time: 3m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralAuditLinesLost", job="quoral"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'quoral_transactions_oldest_seconds{job="quoral"}', values: 0+60x10 }
      - { series: 'quoral_transactions_oldest_seconds{job="quoral-well"}', values: 70x10 }
    promql_expr_test:
      - { eval_time: 6m, expr: *firing, exp_samples: [] }
      - { eval_time: 9m, expr: *firing, exp_samples: [{ labels: '{alertname="QuoralTransactionUnfinished", job="quoral"}', value: 1 }] }
