# Alert rules for the metrics at http://status.$CLUSTER_DOMAIN/metrics. Name this file under rule_files in prometheus.yml.
groups:
  - name: flynn
    rules:
      - alert: FlynnUnhealthy
        expr: flynn_healthy == 0 or absent(flynn_healthy)
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "A component does not respond: see flynn-host status"}
      - alert: FlynnHostDown
        expr: count by (host) (flynn_host_info{state=~"down|lost"})
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.host }} is down"}
      - alert: FlynnDiskFilling
        expr: flynn_host_disk_used_ratio >= 0.8
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The disk of {{ $labels.host }} is at least 80 % full"}
      - alert: FlynnDiskAlmostFull
        expr: flynn_host_disk_used_ratio >= 0.9
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The disk of {{ $labels.host }} is at least 90 % full"}
      - alert: FlynnPostgresPeerMissing
        expr: flynn_postgres_ready_peers < flynn_postgres_desired_peers
        for: 15m
        labels: {severity: critical}
        annotations: {summary: "PostgreSQL lacks a peer, so the next failure stops writes"}
      - alert: FlynnPostgresLagging
        expr: flynn_postgres_lag_bytes > 1e9
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The peer on {{ $labels.host }} is more than 1 GB behind"}
      - alert: FlynnCertificateEnding
        expr: flynn_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "The certificate of {{ $labels.domain }} ends within a week"}
      - alert: FlynnBackupOld
        expr: time() - (flynn_last_backup_timestamp_seconds > 0) > 2 * 86400
        for: 2h
        labels: {severity: warning}
        annotations: {summary: "There is no backup from the last two days"}
      - alert: FlynnBackupMissing
        expr: flynn_last_backup_timestamp_seconds == 0
        for: 2d
        labels: {severity: warning}
        annotations: {summary: "The cluster has never made a backup"}
      - alert: FlynnBackupCopyFailed
        expr: flynn_failed_backup_copies > 0
        for: 2h
        labels: {severity: warning}
        annotations: {summary: "The last backup of a database or a volume is not good"}
