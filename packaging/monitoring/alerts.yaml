# Alert rules for Prometheus. Each cluster needs a job with "quoral" in its name. `runbook` names the section that says what to do.
groups:
  - name: quoral
    rules:
      - alert: QuoralNodeDown
        expr: up{job=~".*quoral.*"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is down, or refuses the scrape."
          runbook: docs/trouble.md#nodes-are-down

      - alert: QuoralNodeNotReady
        expr: quoral_ready == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not ready. Stop no other node."
          runbook: docs/trouble.md#a-node-does-not-become-ready

      # This also finds a cut network, and a member that Prometheus does not know.
      - alert: QuoralLinksDown
        expr: max by (namespace, job) (quoral_cluster_members - 1 - quoral_peer_links and quoral_ready == 1) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A node of {{ $labels.job }} has no connection to {{ $value }} of the others."
          runbook: docs/trouble.md#nodes-are-down

      # No request may arrive that could fail, because a service of Kubernetes leads only to pods that are ready.
      - alert: QuoralMajorityGone
        expr: max by (namespace, job) (quoral_peer_links + 1) <= max by (namespace, job) (quoral_cluster_members) / 2
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "No node of {{ $labels.job }} reaches a majority of the cluster."
          runbook: docs/trouble.md#nodes-are-down

      # A pod that is gone has no series `up`. This ends after a day, so silence it for a cluster that you remove.
      - alert: QuoralClusterGone
        expr: max by (namespace, job) (last_over_time(quoral_cluster_members[1d])) unless on (namespace, job) quoral_cluster_members
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "All nodes of {{ $labels.job }} are gone, or refuse the scrape."
          runbook: docs/trouble.md#nodes-are-down

      - alert: QuoralRequestsFail
        expr: |
          sum by (namespace, job) (rate(quoral_requests_total{verb!="Batch", outcome=~"Unavailable|TooFewAcks"}[5m]))
            / sum by (namespace, job) (rate(quoral_requests_total{verb!="Batch"}[5m])) > 0.01
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.job }} find too few replicas."
          runbook: docs/trouble.md#nodes-are-down

      - alert: QuoralOverloaded
        expr: rate(quoral_requests_shed_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps refusing requests because of its load."
          runbook: docs/trouble.md#too-much-load

      - alert: QuoralConnectionsRefused
        expr: rate(quoral_connections_refused_total{port!="Http"}[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has reached its limit of connections."
          runbook: docs/trouble.md#too-many-connections

      - alert: QuoralNodeRestarts
        expr: changes(process_start_time_seconds{job=~".*quoral.*"}[30m]) > 3
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has started {{ $value }} times in half an hour."
          runbook: docs/trouble.md#a-node-stops-by-itself

      # `increase` alone misses what a new pod has counted before its first scrape.
      - alert: QuoralPanic
        expr: |
          increase(quoral_panics_total[1h]) > 0
            or quoral_panics_total > 0 unless last_over_time(quoral_panics_total[1d] offset 1h)
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has met a bug. Its log has the details."
          runbook: docs/trouble.md#a-node-stops-by-itself

      - alert: QuoralDiskAlmostFull
        expr: quoral_disk_free_bytes / quoral_disk_size_bytes < 0.15
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Only {{ $value | humanizePercentage }} of the disk of {{ $labels.instance }} is free."
          runbook: docs/trouble.md#a-disk-is-full

      - alert: QuoralDiskFillsSoon
        expr: quoral_disk_full_in_seconds < 2 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "At its present growth, the disk of {{ $labels.instance }} is full in {{ $value | humanizeDuration }}."
          runbook: docs/trouble.md#disk-usage-grows-or-is-uneven

      - alert: QuoralDiskFull
        expr: quoral_disk_full == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} is full, so it takes no puts."
          runbook: docs/trouble.md#a-disk-is-full

      - alert: QuoralQuotaAlmostReached
        expr: max by (namespace, job, keyspace) (quoral_keyspace_quota_used_bytes / quoral_keyspace_quota_bytes) >= 0.8 < 1
        labels: { severity: warning }
        annotations:
          summary: "The keyspace {{ $labels.keyspace }} uses {{ $value | humanizePercentage }} of its quota."
          runbook: docs/trouble.md#a-quota-is-reached

      - alert: QuoralQuotaReached
        expr: max by (namespace, job, keyspace) (quoral_keyspace_quota_used_bytes / quoral_keyspace_quota_bytes) >= 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The keyspace {{ $labels.keyspace }} has reached its quota, so it refuses writes that add data."
          runbook: docs/trouble.md#a-quota-is-reached

      - alert: QuoralQuotaDeadRows
        expr: max by (namespace, job, keyspace) (quoral_keyspace_quota_dead_bytes / (2 * quoral_keyspace_quota_bytes)) >= 0.8
        labels: { severity: warning }
        annotations:
          summary: "The dead rows of the keyspace {{ $labels.keyspace }} use {{ $value | humanizePercentage }} of their ceiling, at which new keys are refused."
          runbook: docs/trouble.md#a-quota-is-reached

      - alert: QuoralRecordsDamaged
        expr: quoral_scrub_records_damaged > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} damaged records that are not healed."
          runbook: docs/trouble.md#a-disk-is-damaged

      - alert: QuoralRangesLost
        expr: quoral_scrub_ranges_lost > 0
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has lost {{ $value }} ranges of keys with damaged files, and they are not healed."
          runbook: docs/trouble.md#a-disk-is-damaged

      - alert: QuoralFilesDamaged
        expr: |
          increase(quoral_scrub_files_damaged_total[1h]) > 0
            or quoral_scrub_files_damaged_total > 0 unless last_over_time(quoral_scrub_files_damaged_total[1d] offset 1h)
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has found damaged files. It heals them, but check its disk."
          runbook: docs/trouble.md#a-disk-is-damaged

      - alert: QuoralFilesUnreadable
        expr: quoral_scrub_unreadable_total > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} can't read some of its files. Replace its disk."
          runbook: docs/trouble.md#a-disk-is-damaged

      - alert: QuoralClockWrong
        expr: abs(quoral_clock_error_seconds) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}."
          runbook: docs/trouble.md#a-clock-is-wrong

      - alert: QuoralHintsRefused
        expr: sum without (reason) (rate(quoral_hints_refused_total[15m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps no hints for some writes that a replica misses."
          runbook: docs/trouble.md#writes-have-no-hint

      - alert: QuoralHintsAreOnlyCopies
        expr: quoral_hints_only_copies > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps hints that may be the only copies of acknowledged writes. Keep its disk."
          runbook: docs/trouble.md#hints-are-the-only-copies

      # A new keyspace counts as very old until its first comparison.
      - alert: QuoralRepairBehind
        expr: quoral_repair_age_seconds > 3600
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Some replicas of {{ $labels.instance }} were not proved equal in the last hour."
          runbook: docs/trouble.md#repair-is-behind

      # Dead rows with a long TTL become due in steps of up to 19 hours, so a job that works may be behind by that much.
      - alert: QuoralTombstonesWait
        expr: |
          quoral_backlog_seconds{work=~"tombstones|expired items"} > 24 * 3600
            or quoral_backlog_seconds{work=~"tombstones|expired items"} > quoral_backlog_workable_seconds + 6 * 3600
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has {{ $labels.work }} that were due {{ $value | humanizeDuration }} ago."
          runbook: docs/trouble.md#tombstones-are-not-purged

      - alert: QuoralWritesSlowed
        expr: quoral_write_pause_ratio > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} holds writes for {{ $value | humanizePercentage }} of the time, because removal can't keep up."
          runbook: docs/trouble.md#writes-are-slowed-down

      # A transaction may run for a minute, and a background job finishes it soon afterwards.
      - alert: QuoralTransactionUnfinished
        expr: max by (namespace, job) (quoral_transactions_oldest_seconds) > 120
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A transaction has been unfinished for {{ $value | humanizeDuration }}, and may still hold keys."
          runbook: docs/trouble.md#a-transaction-is-unfinished

      # This suits a backup each night. A node that was away learns of a backup late, so the lowest age counts.
      - alert: QuoralBackupOld
        expr: min by (namespace, job, keyspace) (quoral_backup_age_seconds) > 26 * 3600
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The last backup of {{ $labels.keyspace }} is {{ $value | humanizeDuration }} old."
          runbook: docs/trouble.md#backups-are-old

      # A node that has just started knows no mark yet, so the lowest lag counts.
      - alert: QuoralSiteBehind
        expr: min by (namespace, job, keyspace, site) (quoral_site_lag_seconds) > 60
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The site {{ $labels.site }} may lack the last {{ $value | humanizeDuration }} of writes to {{ $labels.keyspace }}."
          runbook: docs/trouble.md#a-site-is-behind

      - alert: QuoralHistoryLags
        expr: max by (namespace, job) (quoral_history_lag_seconds) > 60
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "A history of {{ $labels.job }} lacks changes that are {{ $value | humanizeDuration }} old."
          runbook: docs/trouble.md#a-history-lags

      - alert: QuoralHistoryThrottles
        expr: sum by (namespace, job) (increase(quoral_history_throttled_writes_total[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} refuses writes, because too many of their changes wait for the history."
          runbook: docs/trouble.md#a-history-lags

      - alert: QuoralCertificateExpires
        # A short-lived certificate counts only in the last quarter of its life.
        expr: >-
          (quoral_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
          unless quoral_certificate_expiry_timestamp_seconds - time() > quoral_certificate_lifetime_seconds / 4
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires soon, or has expired."
          runbook: docs/trouble.md#a-certificate-expires

      - alert: QuoralAuditLinesLost
        expr: |
          increase(quoral_audit_lines_lost_total[15m]) > 0
            or quoral_audit_lines_lost_total > 0 unless last_over_time(quoral_audit_lines_lost_total[1d] offset 15m)
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} can't write its audit log."
          runbook: docs/trouble.md#log-lines-are-lost
