# Prometheus alert rules. docs/operate/monitoring.md lists them, and alerts.test.yml tests them.
# Give each cluster its own job, with a name that starts with "tidemark".
# Runbook paths are relative to the repository, or to /usr/share/doc/tidemark.
groups:
  - name: tidemark
    rules:
      - alert: TidemarkClusterDown
        expr: max by (job) (up{job=~"tidemark.*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No node of {{ $labels.job }} responds to Prometheus.
          runbook: docs/runbooks/alerts.md#a-node-is-down

      # One node that reaches a serving centre proves the others wrong.
      - alert: TidemarkServiceDown
        expr: min by (job) (tidemark_service_down) == 1
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: A session is due, and nobody serves it.
          runbook: docs/runbooks/alerts.md#nobody-serves

      - alert: TidemarkNodeDown
        expr: up{job=~"tidemark.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not respond to Prometheus."
          runbook: docs/runbooks/alerts.md#a-node-is-down

      - alert: TidemarkNoLeader
        expr: max by (job, line) (tidemark_line_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No node reaches a leader of line {{ $labels.line }}.
          runbook: docs/runbooks/alerts.md#no-leader

      - alert: TidemarkReplicationDegraded
        expr: max by (job) (tidemark_protection_degraded) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: New writes are lost if the primary fails.
          runbook: docs/runbooks/protection.md

      - alert: TidemarkWitnessUnusable
        expr: sum by (job) (tidemark_witness_unusable) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Nodes that cannot use the witness: {{ $value }}."
          runbook: docs/runbooks/witness.md#the-witness-is-unreachable

      - alert: TidemarkKeyUnwrapFailing
        expr: tidemark_key_unwrap_failing == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot unwrap its key file. Do not restart it."
          runbook: docs/runbooks/alerts.md#keys-cannot-be-unwrapped

      - alert: TidemarkWitnessOverridden
        expr: max by (job) (tidemark_witness_overridden) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The witness is overridden, and may grant a promotion that loses writes.
          runbook: docs/runbooks/witness.md#the-primary-has-lost-both-the-witness-and-the-secondary

      - alert: TidemarkAutomaticPromotionOff
        expr: min by (job) (tidemark_automatic_promotion_off) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The secondary would not promote itself if the primary failed.
          runbook: docs/runbooks/alerts.md#automatic-promotion-is-off

      - alert: TidemarkPromotedAutomatically
        expr: max by (job) (tidemark_promoted_automatically) == 1
        labels: {severity: critical}
        annotations:
          summary: The secondary promoted itself, and the old primary is not reinstated.
          runbook: docs/runbooks/witness.md#after-an-automatic-promotion

      - alert: TidemarkNodeStalled
        expr: tidemark_line_stalled == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} makes no progress on line {{ $labels.line }}."
          runbook: docs/runbooks/alerts.md#a-node-is-stalled-or-not-ready

      - alert: TidemarkNodeNotReady
        expr: tidemark_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs, but could not serve."
          runbook: docs/runbooks/alerts.md#a-node-is-stalled-or-not-ready

      - alert: TidemarkClockOffset
        expr: abs(tidemark_clock_offset_milliseconds) > 500
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The clock of {{ $labels.instance }} is {{ $value }} ms from its peers'.
          runbook: docs/runbooks/alerts.md#clock-offset

      - alert: TidemarkLineClockAhead
        expr: max by (job, line) (tidemark_line_clock_ahead_seconds) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Logins fail, because the clock of line {{ $labels.line }} is ahead.
          runbook: docs/runbooks/clock.md

      # Nodes before 0.4.0 report only the expiry.
      - alert: TidemarkCertificateExpiresSoon
        expr: (tidemark_certificate_warning_seconds or tidemark_certificate_expiry_seconds - 30 * 86400) < time()
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.certificate }} at {{ $labels.instance }} is overdue for renewal."
          runbook: docs/runbooks/certificates.md

      - alert: TidemarkCertificateExpiring
        expr: (tidemark_certificate_error_seconds or tidemark_certificate_expiry_seconds - 2 * 86400) < time()
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.certificate }} at {{ $labels.instance }} is about to expire."
          runbook: docs/runbooks/certificates.md

      - alert: TidemarkRevocationListOverdue
        expr: max by (job) (tidemark_revocation_list_due_seconds) < time()
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The next update of a revocation list is overdue.
          runbook: docs/runbooks/alerts.md#revocation-lists

      - alert: TidemarkRevocationListExpiring
        expr: max by (job) (tidemark_revocation_list_expiry_seconds) - time() < 2 * 3600
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Smartcards will be refused within two hours, or already are.
          runbook: docs/runbooks/alerts.md#revocation-lists

      - alert: TidemarkRevocationFetchFailing
        expr: tidemark_revocation_fetch_failing == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot fetch {{ $labels.url }}."
          runbook: docs/runbooks/alerts.md#revocation-lists

      - alert: TidemarkCardsWithoutRevocationList
        expr: max by (job) (tidemark_revocation_uncovered_issuers) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Smartcards are in use that no revocation list covers.
          runbook: docs/runbooks/alerts.md#cards-without-a-revocation-list

      - alert: TidemarkDiskFilling
        expr: tidemark_disk_free_bytes / tidemark_disk_growth_bytes_per_day < 30
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} will fill its disk in {{ $value | printf "%.0f" }} days.'
          runbook: docs/runbooks/alerts.md#disk-space

      - alert: TidemarkDiskLow
        expr: tidemark_disk_free_bytes < 0.1 * tidemark_disk_total_bytes or tidemark_disk_free_bytes < 2 * 2^30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has under 10 % or 2 GiB of disk space left."
          runbook: docs/runbooks/alerts.md#disk-space

      - alert: TidemarkDiskAlmostFull
        expr: tidemark_disk_free_bytes < 0.02 * tidemark_disk_total_bytes or tidemark_disk_free_bytes < 512 * 2^20
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has under 2 % or 512 MiB of disk space left."
          runbook: docs/runbooks/alerts.md#disk-space

      - alert: TidemarkBackupOld
        expr: min by (job) (tidemark_verified_backup_age_seconds) > 26 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: No backup from the last 26 hours has been verified.
          runbook: docs/runbooks/backup.md

      - alert: TidemarkMailBacklog
        expr: max by (job) (tidemark_notices_waiting) > 20
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} notices are waiting to be mailed."
          runbook: docs/runbooks/alerts.md#mail-is-not-delivered

      - alert: TidemarkMailAbandoned
        expr: sum by (job, kind) (increase(tidemark_mail_abandoned_total[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Mail of kind {{ $labels.kind }} was given up.
          runbook: docs/runbooks/alerts.md#mail-is-not-delivered

      - alert: TidemarkLogoutsUnconfirmed
        expr: max by (job) (tidemark_backchannel_logout_wait_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: An application does not confirm its back-channel logouts.
          runbook: docs/runbooks/alerts.md#logouts-are-not-confirmed

      - alert: TidemarkLoginFailures
        expr: |
          sum by (job) (increase(tidemark_answers_total{call="auth.v1.AuthService/VerifyFactor",code!="Ok"}[10m])) > 20
          and
          sum by (job) (increase(tidemark_answers_total{call="auth.v1.AuthService/VerifyFactor",code!="Ok"}[10m]))
            > 0.5 * sum by (job) (increase(tidemark_answers_total{call="auth.v1.AuthService/VerifyFactor"}[10m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: More than half of all logins fail.
          runbook: docs/runbooks/alerts.md#logins-fail

      - alert: TidemarkRolloverOverdue
        expr: max by (job) (tidemark_rollover_overdue) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A closed branch blocks the next session at the primary.
          runbook: docs/runbooks/alerts.md#the-rollover-is-overdue

      # The limit is the policy's drill_interval_ms, or eight days if it sets none.
      - alert: TidemarkDrillOverdue
        expr: |
          min by (job) (tidemark_drill_age_seconds)
            > (max by (job) (tidemark_drill_interval_seconds) > 0
              or max by (job) (tidemark_drill_interval_seconds) + 8 * 86400)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: No drill has passed recently.
          runbook: docs/runbooks/alerts.md#no-drill-has-passed
