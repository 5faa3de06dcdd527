# Run with: promtool test rules alerts.test.yml
# A series has one sample a minute. Every alert is checked when it must be silent and when it must fire.
rule_files: [alerts.yml]
tests:
  - name: one node is down, then both
    interval: 1m
    input_series:
      - {series: 'up{job="tidemark",instance="a"}', values: '1x4 0x20'}
      - {series: 'up{job="tidemark",instance="b"}', values: '1x9 0x15'}
      - {series: 'up{job="other",instance="c"}', values: '0x25'}
    alert_rule_test:
      - {alertname: TidemarkNodeDown, eval_time: 6m}
      - alertname: TidemarkNodeDown
        eval_time: 8m
        exp_alerts:
          - exp_labels: {job: tidemark, instance: a, severity: warning, code: NODE_UNREACHABLE}
            exp_annotations:
              summary: a does not respond to Prometheus.
              runbook: docs/runbooks/alerts.md#a-node-is-down
      - {alertname: TidemarkClusterDown, eval_time: 9m}
      - alertname: TidemarkClusterDown
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: tidemark, severity: critical}
            exp_annotations:
              summary: No node of tidemark responds to Prometheus.
              runbook: docs/runbooks/alerts.md#a-node-is-down

  - name: one node is cut off, then an election, then no quorum
    interval: 1m
    input_series:
      - {series: 'tidemark_line_has_leader{job="tidemark",instance="a",line="main"}', values: '0x20'}
      - {series: 'tidemark_line_has_leader{job="tidemark",instance="b",line="main"}', values: '1x4 0 1x3 0x10'}
    alert_rule_test:
      - {alertname: TidemarkNoLeader, eval_time: 5m}
      - alertname: TidemarkNoLeader
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: tidemark, line: main, severity: critical, code: NO_LEADER}
            exp_annotations:
              summary: No node reaches a leader of line main.
              runbook: docs/runbooks/alerts.md#no-leader

  - name: replication degrades for a moment, then for good
    interval: 1m
    input_series:
      - {series: 'tidemark_protection_degraded{job="tidemark",instance="a"}', values: '0 1 0 0 1x10'}
      - {series: 'tidemark_protection_degraded{job="tidemark",instance="b"}', values: '0x14'}
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '1x100'}
      - {series: 'tidemark_ready{job="tidemark",instance="b"}', values: '1x100'}
    alert_rule_test:
      - {alertname: TidemarkReplicationDegraded, eval_time: 1m}
      - alertname: TidemarkReplicationDegraded
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: tidemark, severity: critical, code: REPLICATION_DEGRADED}
            exp_annotations:
              summary: New writes are lost if the primary fails.
              runbook: docs/runbooks/protection.md

  - name: a node stalls, and is not ready
    interval: 1m
    input_series:
      - {series: 'tidemark_line_stalled{job="tidemark",instance="a",line="main"}', values: '0x4 1x10'}
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '1x4 0x10'}
    alert_rule_test:
      - {alertname: TidemarkNodeStalled, eval_time: 4m}
      - alertname: TidemarkNodeStalled
        eval_time: 7m
        exp_alerts:
          - exp_labels: {job: tidemark, instance: a, line: main, severity: warning, code: NODE_STALLED}
            exp_annotations:
              summary: a makes no progress on line main.
              runbook: docs/runbooks/alerts.md#a-node-is-stalled-or-not-ready
      - {alertname: TidemarkNodeNotReady, eval_time: 9m}
      - alertname: TidemarkNodeNotReady
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: tidemark, instance: a, severity: warning, code: NODE_NOT_READY}
            exp_annotations:
              summary: a runs, but could not serve.
              runbook: docs/runbooks/alerts.md#a-node-is-stalled-or-not-ready

  - name: a clock falls behind, and a line is left ahead
    interval: 1m
    input_series:
      - {series: 'tidemark_clock_offset_milliseconds{job="tidemark",instance="a"}', values: '500x4 -501x10'}
      - {series: 'tidemark_line_clock_ahead_seconds{job="tidemark",instance="a",line="main"}', values: '0x4 90x10'}
    alert_rule_test:
      - {alertname: TidemarkClockOffset, eval_time: 4m}
      - alertname: TidemarkClockOffset
        eval_time: 8m
        exp_alerts:
          - exp_labels: {job: tidemark, instance: a, severity: warning, code: CLOCK_OFFSET}
            exp_annotations:
              summary: The clock of a is 501 ms from its peers'.
              runbook: docs/runbooks/alerts.md#clock-offset
      - {alertname: TidemarkLineClockAhead, eval_time: 4m}
      - alertname: TidemarkLineClockAhead
        eval_time: 8m
        exp_alerts:
          - exp_labels: {job: tidemark, line: main, severity: critical, code: CLOCK_AHEAD}
            exp_annotations:
              summary: Logins fail, because the clock of line main is ahead.
              runbook: docs/runbooks/clock.md

  - name: a certificate's renewal becomes overdue at minute 10
    interval: 1m
    input_series:
      - {series: 'tidemark_certificate_warning_seconds{job="tidemark",instance="a",certificate="node"}', values: '600x30'}
    alert_rule_test:
      - {alertname: TidemarkCertificateExpiresSoon, eval_time: 10m}
      - alertname: TidemarkCertificateExpiresSoon
        eval_time: 17m
        exp_alerts:
          - exp_labels: {job: tidemark, instance: a, certificate: node, severity: warning, code: CERTIFICATE_EXPIRING}
            exp_annotations:
              summary: node at a is overdue for renewal.
              runbook: docs/runbooks/certificates.md

  - name: a certificate's renewal becomes urgent at minute 10
    interval: 1m
    input_series:
      - {series: 'tidemark_certificate_error_seconds{job="tidemark",instance="a",certificate="node"}', values: '600x30'}
    alert_rule_test:
      - {alertname: TidemarkCertificateExpiring, eval_time: 10m}
      - alertname: TidemarkCertificateExpiring
        eval_time: 17m
        exp_alerts:
          - exp_labels: {job: tidemark, instance: a, certificate: node, severity: critical, code: CERTIFICATE_EXPIRING}
            exp_annotations:
              summary: node at a is about to expire.
              runbook: docs/runbooks/certificates.md

  - name: a certificate with a lifetime of 100 minutes is not renewed
    interval: 1m
    input_series:
      - {series: 'tidemark_certificate_expiry_seconds{job="tidemark",instance="a",certificate="node"}', values: '6000x100'}
      - {series: 'tidemark_certificate_warning_seconds{job="tidemark",instance="a",certificate="node"}', values: '4500x100'}
      - {series: 'tidemark_certificate_error_seconds{job="tidemark",instance="a",certificate="node"}', values: '5400x100'}
    alert_rule_test:
      - {alertname: TidemarkCertificateExpiresSoon, eval_time: 75m}
      - alertname: TidemarkCertificateExpiresSoon
        eval_time: 82m
        exp_alerts:
          - exp_labels: {job: tidemark, instance: a, certificate: node, severity: warning, code: CERTIFICATE_EXPIRING}
            exp_annotations:
              summary: node at a is overdue for renewal.
              runbook: docs/runbooks/certificates.md
      - {alertname: TidemarkCertificateExpiring, eval_time: 90m}
      - alertname: TidemarkCertificateExpiring
        eval_time: 97m
        exp_alerts:
          - exp_labels: {job: tidemark, instance: a, certificate: node, severity: critical, code: CERTIFICATE_EXPIRING}
            exp_annotations:
              summary: node at a is about to expire.
              runbook: docs/runbooks/certificates.md

  - name: a revocation list is due at minute 10, and expires at minute 150
    interval: 1m
    input_series:
      - {series: 'tidemark_revocation_list_due_seconds{job="tidemark",instance="a"}', values: '600x70'}
      - {series: 'tidemark_revocation_list_expiry_seconds{job="tidemark",instance="a"}', values: '9000x70'}
      - {series: 'tidemark_revocation_fetch_failing{job="tidemark",instance="a",url="http://crl.example/a"}', values: '0 1x70'}
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '1x100'}
    alert_rule_test:
      - {alertname: TidemarkRevocationListOverdue, eval_time: 24m}
      - alertname: TidemarkRevocationListOverdue
        eval_time: 27m
        exp_alerts:
          - exp_labels: {job: tidemark, severity: warning, code: REVOCATION_LIST_OVERDUE}
            exp_annotations:
              summary: The next update of a revocation list is overdue.
              runbook: docs/runbooks/alerts.md#revocation-lists
      - {alertname: TidemarkRevocationListExpiring, eval_time: 30m}
      - alertname: TidemarkRevocationListExpiring
        eval_time: 37m
        exp_alerts:
          - exp_labels: {job: tidemark, severity: critical, code: REVOCATION_LIST_OVERDUE}
            exp_annotations:
              summary: Smartcards will be refused within two hours, or already are.
              runbook: docs/runbooks/alerts.md#revocation-lists
      - {alertname: TidemarkRevocationFetchFailing, eval_time: 59m}
      - alertname: TidemarkRevocationFetchFailing
        eval_time: 62m
        exp_alerts:
          - exp_labels: {job: tidemark, instance: a, url: 'http://crl.example/a', severity: warning}
            exp_annotations:
              summary: a cannot fetch http://crl.example/a.
              runbook: docs/runbooks/alerts.md#revocation-lists

  - name: one node sees a card without a revocation list at minute 5, and the list is loaded at minute 26
    interval: 1m
    input_series:
      - {series: 'tidemark_revocation_uncovered_issuers{job="tidemark",instance="a"}', values: '0x4 1x20 0x10'}
      - {series: 'tidemark_revocation_uncovered_issuers{job="tidemark",instance="b"}', values: '0x36'}
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '1x100'}
      - {series: 'tidemark_ready{job="tidemark",instance="b"}', values: '1x100'}
    alert_rule_test:
      - {alertname: TidemarkCardsWithoutRevocationList, eval_time: 19m}
      - alertname: TidemarkCardsWithoutRevocationList
        eval_time: 22m
        exp_alerts:
          - exp_labels: {job: tidemark, severity: warning}
            exp_annotations:
              summary: Smartcards are in use that no revocation list covers.
              runbook: docs/runbooks/alerts.md#cards-without-a-revocation-list
      - {alertname: TidemarkCardsWithoutRevocationList, eval_time: 28m}

  - name: a disk starts to grow, slowly and then fast
    interval: 1m
    input_series:
      - {series: 'tidemark_disk_free_bytes{job="tidemark",instance="a"}', values: '40000000000x210'}
      - {series: 'tidemark_disk_growth_bytes_per_day{job="tidemark",instance="a"}', values: '0x69 1000000000x69 2000000000x69'}
    alert_rule_test:
      - {alertname: TidemarkDiskFilling, eval_time: 69m}
      - {alertname: TidemarkDiskFilling, eval_time: 139m}
      - alertname: TidemarkDiskFilling
        eval_time: 205m
        exp_alerts:
          - exp_labels: {job: tidemark, instance: a, severity: warning, code: DISK_LOW}
            exp_annotations:
              summary: a will fill its disk in 20 days.
              runbook: docs/runbooks/alerts.md#disk-space

  - name: a large disk fills by share, and a small one by size
    interval: 1m
    input_series:
      - {series: 'tidemark_disk_total_bytes{job="tidemark",instance="a"}', values: '1000000000000x40'}
      - {series: 'tidemark_disk_free_bytes{job="tidemark",instance="a"}', values: '110000000000x9 90000000000x9 10000000000x9'}
      - {series: 'tidemark_disk_total_bytes{job="tidemark",instance="b"}', values: '10000000000x40'}
      - {series: 'tidemark_disk_free_bytes{job="tidemark",instance="b"}', values: '3000000000x9 2000000000x9 500000000x9'}
    alert_rule_test:
      - {alertname: TidemarkDiskLow, eval_time: 9m}
      - alertname: TidemarkDiskLow
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: tidemark, instance: a, severity: warning, code: DISK_LOW}
            exp_annotations:
              summary: a has under 10 % or 2 GiB of disk space left.
              runbook: docs/runbooks/alerts.md#disk-space
          - exp_labels: {job: tidemark, instance: b, severity: warning, code: DISK_LOW}
            exp_annotations:
              summary: b has under 10 % or 2 GiB of disk space left.
              runbook: docs/runbooks/alerts.md#disk-space
      - {alertname: TidemarkDiskAlmostFull, eval_time: 19m}
      - alertname: TidemarkDiskAlmostFull
        eval_time: 22m
        exp_alerts:
          - exp_labels: {job: tidemark, instance: a, severity: critical, code: DISK_FULL}
            exp_annotations:
              summary: a has under 2 % or 512 MiB of disk space left.
              runbook: docs/runbooks/alerts.md#disk-space
          - exp_labels: {job: tidemark, instance: b, severity: critical, code: DISK_FULL}
            exp_annotations:
              summary: b has under 2 % or 512 MiB of disk space left.
              runbook: docs/runbooks/alerts.md#disk-space

  - name: backups stop, and resume
    interval: 1m
    input_series:
      - {series: 'tidemark_verified_backup_age_seconds{job="tidemark",instance="a"}', values: '90000x9 94000x9 60x9'}
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '1x100'}
    alert_rule_test:
      - {alertname: TidemarkBackupOld, eval_time: 9m}
      - alertname: TidemarkBackupOld
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: tidemark, severity: warning, code: BACKUP_OVERDUE}
            exp_annotations:
              summary: The backups have stopped, or none from the last 26 hours has been verified.
              runbook: docs/runbooks/backup.md
      - {alertname: TidemarkBackupOld, eval_time: 22m}

  - name: notices pile up, and a code is given up
    interval: 1m
    input_series:
      - {series: 'tidemark_notices_waiting{job="tidemark",instance="a"}', values: '20x19 21x30'}
      - {series: 'tidemark_mail_abandoned_total{job="tidemark",instance="a",kind="login-code"}', values: '0x19 1x30'}
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '1x100'}
    alert_rule_test:
      - {alertname: TidemarkMailBacklog, eval_time: 30m}
      - alertname: TidemarkMailBacklog
        eval_time: 36m
        exp_alerts:
          - exp_labels: {job: tidemark, severity: warning, code: MAIL_LATE}
            exp_annotations:
              summary: 21 notices are waiting to be mailed.
              runbook: docs/runbooks/alerts.md#mail-is-not-delivered
      - {alertname: TidemarkMailAbandoned, eval_time: 19m}
      - alertname: TidemarkMailAbandoned
        eval_time: 21m
        exp_alerts:
          - exp_labels: {job: tidemark, kind: login-code, severity: warning}
            exp_annotations:
              summary: Mail of kind login-code was given up.
              runbook: docs/runbooks/alerts.md#mail-is-not-delivered

  - name: a third of many logins fail, then all
    interval: 1m
    input_series:
      - {series: 'tidemark_answers_total{job="tidemark",instance="a",call="auth.v1.AuthService/VerifyFactor",code="Ok"}', values: '0+20x20 400x20'}
      - {series: 'tidemark_answers_total{job="tidemark",instance="a",call="auth.v1.AuthService/VerifyFactor",code="Unauthenticated"}', values: '0+10x40'}
    alert_rule_test:
      - {alertname: TidemarkLoginFailures, eval_time: 20m}
      - alertname: TidemarkLoginFailures
        eval_time: 35m
        exp_alerts:
          - exp_labels: {job: tidemark, severity: warning}
            exp_annotations:
              summary: More than half of all logins fail.
              runbook: docs/runbooks/alerts.md#logins-fail

  - name: a few logins all fail, then many
    interval: 1m
    input_series:
      - {series: 'tidemark_answers_total{job="tidemark",instance="a",call="auth.v1.AuthService/VerifyFactor",code="Unauthenticated"}', values: '0+1x20 30+10x20'}
    alert_rule_test:
      - {alertname: TidemarkLoginFailures, eval_time: 20m}
      - alertname: TidemarkLoginFailures
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: tidemark, severity: warning}
            exp_annotations:
              summary: More than half of all logins fail.
              runbook: docs/runbooks/alerts.md#logins-fail

  - name: an application restarts, and later stays down
    interval: 1m
    input_series:
      - {series: 'tidemark_backchannel_logout_wait_seconds{job="tidemark",instance="a"}', values: '0+60x3 0x4 60+60x10'}
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '1x100'}
    alert_rule_test:
      - {alertname: TidemarkLogoutsUnconfirmed, eval_time: 8m}
      - alertname: TidemarkLogoutsUnconfirmed
        eval_time: 17m
        exp_alerts:
          - exp_labels: {job: tidemark, severity: warning, code: LOGOUTS_UNCONFIRMED}
            exp_annotations:
              summary: An application does not confirm its back-channel logouts.
              runbook: docs/runbooks/alerts.md#logouts-are-not-confirmed

  - name: a rollover runs on time, and the next one does not
    interval: 1m
    input_series:
      - {series: 'tidemark_rollover_overdue{job="tidemark",instance="a"}', values: '0 1 1 0x6 1x10'}
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '1x100'}
    alert_rule_test:
      - {alertname: TidemarkRolloverOverdue, eval_time: 7m}
      - alertname: TidemarkRolloverOverdue
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: tidemark, severity: critical, code: ROLLOVER_PENDING}
            exp_annotations:
              summary: A closed branch blocks the next session at the primary.
              runbook: docs/runbooks/alerts.md#the-rollover-is-overdue

  - name: a cut-off node sees an outage, then all do for a moment, then for good
    interval: 1m
    input_series:
      - {series: 'tidemark_service_down{job="tidemark",instance="a"}', values: '1x15'}
      - {series: 'tidemark_service_down{job="tidemark",instance="b"}', values: '0x4 1 0x2 1x6'}
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '1x100'}
      - {series: 'tidemark_ready{job="tidemark",instance="b"}', values: '1x100'}
    alert_rule_test:
      - {alertname: TidemarkServiceDown, eval_time: 4m}
      - {alertname: TidemarkServiceDown, eval_time: 5m}
      - alertname: TidemarkServiceDown
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: tidemark, severity: critical, code: SERVICE_DOWN}
            exp_annotations:
              summary: A session is due, and nobody serves it.
              runbook: docs/runbooks/alerts.md#nobody-serves

  - name: a daily drill is overdue from minute 10, and one without a policy from minute 30
    interval: 1m
    input_series:
      - {series: 'tidemark_drill_age_seconds{job="tidemark-a",instance="a"}', values: '85800+60x100'}
      - {series: 'tidemark_drill_interval_seconds{job="tidemark-a",instance="a"}', values: '86400x100'}
      - {series: 'tidemark_drill_age_seconds{job="tidemark-b",instance="b"}', values: '689400+60x100'}
      - {series: 'tidemark_drill_interval_seconds{job="tidemark-b",instance="b"}', values: '0x100'}
      - {series: 'tidemark_ready{job="tidemark-a",instance="a"}', values: '1x100'}
      - {series: 'tidemark_ready{job="tidemark-b",instance="b"}', values: '1x100'}
    alert_rule_test:
      - {alertname: TidemarkDrillOverdue, eval_time: 69m}
      - alertname: TidemarkDrillOverdue
        eval_time: 75m
        exp_alerts:
          - exp_labels: {job: tidemark-a, severity: warning, code: DRILL_OVERDUE}
            exp_annotations:
              summary: No drill has passed recently.
              runbook: docs/runbooks/alerts.md#no-drill-has-passed
      - alertname: TidemarkDrillOverdue
        eval_time: 95m
        exp_alerts:
          - exp_labels: {job: tidemark-a, severity: warning, code: DRILL_OVERDUE}
            exp_annotations:
              summary: No drill has passed recently.
              runbook: docs/runbooks/alerts.md#no-drill-has-passed
          - exp_labels: {job: tidemark-b, severity: warning, code: DRILL_OVERDUE}
            exp_annotations:
              summary: No drill has passed recently.
              runbook: docs/runbooks/alerts.md#no-drill-has-passed

  - name: a restore drill is overdue until one passes at minute 70
    interval: 1m
    input_series:
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '1x80'}
      - {series: 'tidemark_restore_drill_age_seconds{job="tidemark",instance="a"}', values: '700000x69 60x10'}
      - {series: 'tidemark_restore_drill_interval_seconds{job="tidemark",instance="a"}', values: '691200x80'}
    alert_rule_test:
      - alertname: TidemarkRestoreDrillOverdue
        eval_time: 65m
        exp_alerts:
          - exp_labels: {job: tidemark, severity: warning, code: RESTORE_DRILL_OVERDUE}
            exp_annotations:
              summary: No restore drill has passed recently.
              runbook: docs/runbooks/restore-drill.md#what-can-go-wrong
      - {alertname: TidemarkRestoreDrillOverdue, eval_time: 71m}

  - name: one node cannot unwrap its key file for ten minutes, and another for one
    interval: 1m
    input_series:
      - {series: 'tidemark_key_unwrap_failing{job="tidemark",instance="a"}', values: '0x4 1x9 0x9'}
      - {series: 'tidemark_key_unwrap_failing{job="tidemark",instance="b"}', values: '0x6 1 0x16'}
    alert_rule_test:
      - {alertname: TidemarkKeyUnwrapFailing, eval_time: 6m}
      - alertname: TidemarkKeyUnwrapFailing
        eval_time: 8m
        exp_alerts:
          - exp_labels: {job: tidemark, instance: a, severity: warning, code: KEY_UNWRAP_FAILING}
            exp_annotations:
              summary: a cannot unwrap its key file. Do not restart it.
              runbook: docs/runbooks/alerts.md#keys-cannot-be-unwrapped
      - {alertname: TidemarkKeyUnwrapFailing, eval_time: 16m}

  - name: one node reports each fault of the witness, and later both find automatic promotion off
    interval: 1m
    input_series:
      - {series: 'tidemark_witness_unusable{job="tidemark",instance="a"}', values: '0x4 1x25'}
      - {series: 'tidemark_witness_unusable{job="tidemark",instance="b"}', values: '0x30'}
      - {series: 'tidemark_witness_overridden{job="tidemark",instance="a"}', values: '0x4 1x25'}
      - {series: 'tidemark_witness_overridden{job="tidemark",instance="b"}', values: '0x30'}
      - {series: 'tidemark_automatic_promotion_off{job="tidemark",instance="a"}', values: '0x4 1x25'}
      - {series: 'tidemark_automatic_promotion_off{job="tidemark",instance="b"}', values: '0x9 1x20'}
      - {series: 'tidemark_promoted_automatically{job="tidemark",instance="a"}', values: '0x4 1x25'}
      - {series: 'tidemark_promoted_automatically{job="tidemark",instance="b"}', values: '0x30'}
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '1x100'}
      - {series: 'tidemark_ready{job="tidemark",instance="b"}', values: '1x100'}
      - {series: 'tidemark_service_down{job="tidemark",instance="a"}', values: '0x100'}
      - {series: 'tidemark_service_down{job="tidemark",instance="b"}', values: '0x100'}
    alert_rule_test:
      - {alertname: TidemarkWitnessUnusable, eval_time: 6m}
      - alertname: TidemarkWitnessUnusable
        eval_time: 8m
        exp_alerts:
          - exp_labels: {job: tidemark, severity: warning, code: WITNESS_UNUSABLE}
            exp_annotations:
              summary: "Nodes that cannot use the witness: 1."
              runbook: docs/runbooks/witness.md#the-witness-is-unreachable
      - {alertname: TidemarkWitnessOverridden, eval_time: 9m}
      - alertname: TidemarkWitnessOverridden
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: tidemark, severity: warning, code: WITNESS_OVERRIDDEN}
            exp_annotations:
              summary: The witness is overridden, and may grant a promotion that loses writes.
              runbook: docs/runbooks/witness.md#the-primary-has-lost-both-the-witness-and-the-secondary
      - {alertname: TidemarkAutomaticPromotionOff, eval_time: 19m}
      - alertname: TidemarkAutomaticPromotionOff
        eval_time: 21m
        exp_alerts:
          - exp_labels: {job: tidemark, severity: warning, code: AUTOMATIC_PROMOTION_OFF}
            exp_annotations:
              summary: The secondary would not promote itself if the primary failed.
              runbook: docs/runbooks/alerts.md#automatic-promotion-is-off
      - {alertname: TidemarkPromotedAutomatically, eval_time: 4m}
      - alertname: TidemarkPromotedAutomatically
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: tidemark, severity: critical, code: PROMOTED_AUTOMATICALLY}
            exp_annotations:
              summary: The secondary promoted itself, and the old primary is not reinstated.
              runbook: docs/runbooks/witness.md#after-an-automatic-promotion

  - name: the only portal stops
    interval: 1m
    input_series:
      - {series: 'up{job="tidemark",instance="p",component="portal"}', values: '1x4 0x10'}
    alert_rule_test:
      - {alertname: TidemarkPortalNotReady, eval_time: 6m}
      - alertname: TidemarkPortalNotReady
        eval_time: 8m
        exp_alerts:
          - exp_labels: {job: tidemark, instance: p, severity: warning}
            exp_annotations:
              summary: The portal at p is down, or no node serves it.
              runbook: docs/runbooks/alerts.md#a-portal-is-not-ready
      - {alertname: TidemarkPortalDown, eval_time: 5m}
      - alertname: TidemarkPortalDown
        eval_time: 7m
        exp_alerts:
          - exp_labels: {job: tidemark, severity: critical}
            exp_annotations:
              summary: No portal is ready, so nobody can log in through one.
              runbook: docs/runbooks/alerts.md#a-portal-is-not-ready

  - name: the replicas diverge
    interval: 1m
    input_series:
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '1x10'}
      - {series: 'tidemark_finding{job="tidemark",instance="a",code="REPLICAS_DIVERGED",severity="critical"}', values: '1x10'}
    alert_rule_test:
      - {alertname: TidemarkFinding, eval_time: 4m}
      - alertname: TidemarkFinding
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: tidemark, severity: critical, code: REPLICAS_DIVERGED}
            exp_annotations:
              summary: The nodes report REPLICAS_DIVERGED. Run tidemark status.
              runbook: docs/runbooks/alerts.md#any-other-finding

  - name: the last front end is refused at one node, then the nodes say no, then that is an outage
    interval: 1m
    input_series:
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '1x30'}
      - {series: 'tidemark_ready{job="tidemark",instance="b"}', values: '1x30'}
      - {series: 'tidemark_finding{job="tidemark",instance="a",code="FRONT_END_MISSING",severity="critical"}', values: '_x4 1x3 stale'}
      - {series: 'tidemark_login_state{job="tidemark",instance="a",state="no"}', values: '0x3 1x26'}
      - {series: 'tidemark_login_state{job="tidemark",instance="b",state="yes"}', values: '1x12 0x17'}
      - {series: 'tidemark_service_down{job="tidemark",instance="a"}', values: '0x19 1x10'}
    alert_rule_test:
      - {alertname: TidemarkLoginImpossible, eval_time: 4m}
      - alertname: TidemarkLoginImpossible
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: tidemark, severity: critical, code: FRONT_END_MISSING}
            exp_annotations:
              summary: The nodes report that people cannot log in. Run tidemark status.
              runbook: docs/runbooks/alerts.md#people-cannot-log-in
      - {alertname: TidemarkLoginImpossible, eval_time: 11m}
      - alertname: TidemarkLoginImpossible
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: tidemark, severity: critical}
            exp_annotations:
              summary: The nodes report that people cannot log in. Run tidemark status.
              runbook: docs/runbooks/alerts.md#people-cannot-log-in
      - {alertname: TidemarkLoginImpossible, eval_time: 22m}

  - name: an address fails for one prober in closed hours, then in a session, then the probes stop
    interval: 1m
    input_series:
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '1x30'}
      - {series: 'tidemark_login_state{job="tidemark",instance="a",state="no_as_planned"}', values: '1x9 0x20'}
      - {series: 'tidemark_address_reachable{job="tidemark",instance="p",kind="portal",address="u"}', values: '1x3 0x11 stale'}
      - {series: 'tidemark_address_reachable{job="tidemark",instance="q",kind="portal",address="u"}', values: '1x19 stale'}
    alert_rule_test:
      - {alertname: TidemarkAddressImpaired, eval_time: 5m}
      - alertname: TidemarkAddressImpaired
        eval_time: 8m
        exp_alerts:
          - exp_labels: {job: tidemark, kind: portal, address: u, code: ADDRESS_UNREACHABLE, severity: warning}
            exp_annotations:
              summary: The portal u works only in part, or fails in closed hours.
              runbook: docs/runbooks/alerts.md#a-public-address-is-unreachable
      - {alertname: TidemarkAddressUnreachable, eval_time: 8m}
      - {alertname: TidemarkAddressUnreachable, eval_time: 10m}
      - alertname: TidemarkAddressUnreachable
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: tidemark, kind: portal, address: u, code: ADDRESS_UNREACHABLE, severity: critical}
            exp_annotations:
              summary: People cannot log in through the portal u.
              runbook: docs/runbooks/alerts.md#a-public-address-is-unreachable
      - {alertname: TidemarkProbesMissing, eval_time: 21m}
      - alertname: TidemarkProbesMissing
        eval_time: 23m
        exp_alerts:
          - exp_labels: {job: tidemark, severity: warning}
            exp_annotations:
              summary: No portal probes the public addresses any more.
              runbook: docs/runbooks/alerts.md#a-public-address-is-unreachable

  - name: no node serves, then one balancer has every server disabled, then the other stops
    interval: 1m
    input_series:
      - {series: 'up{job="tidemark",instance="a"}', values: '1x30'}
      - {series: 'tidemark_serving{job="tidemark",instance="a"}', values: '0x4 1x25'}
      - {series: 'up{job="tidemark",instance="e",component="balancer"}', values: '1x30'}
      - {series: 'up{job="tidemark",instance="w",component="balancer"}', values: '1x11 0x18'}
      - {series: 'haproxy_backend_active_servers{job="tidemark",instance="e",component="balancer",proxy="tidemark"}', values: '0x30'}
      - {series: 'haproxy_backend_active_servers{job="tidemark",instance="w",component="balancer",proxy="tidemark"}', values: '0x4 3x6 stale'}
    alert_rule_test:
      - {alertname: TidemarkBalancerFailing, eval_time: 4m}
      - {alertname: TidemarkBalancersDown, eval_time: 4m}
      - {alertname: TidemarkBalancersDown, eval_time: 10m}
      - alertname: TidemarkBalancerFailing
        eval_time: 8m
        exp_alerts:
          - exp_labels: {job: tidemark, instance: e, severity: warning}
            exp_annotations:
              summary: The balancer at e is down, or has no active server.
              runbook: docs/runbooks/alerts.md#a-balancer-is-failing
      - alertname: TidemarkBalancersDown
        eval_time: 13m
        exp_alerts:
          - exp_labels: {job: tidemark, severity: critical}
            exp_annotations:
              summary: No balancer works, so no front end can log people in through one.
              runbook: docs/runbooks/alerts.md#a-balancer-is-failing
      - {alertname: TidemarkNodeDown, eval_time: 20m}

  - name: every portal pod is gone, and then operators declare that it is on purpose
    interval: 1m
    input_series:
      - {series: 'up{job="tidemark",instance="p",component="portal"}', values: '1x4 stale'}
      - {series: 'tidemark:retired{job="tidemark",component="portal"}', values: '_x15 1x10'}
    alert_rule_test:
      - {alertname: TidemarkPortalDown, eval_time: 5m}
      - alertname: TidemarkPortalDown
        eval_time: 14m
        exp_alerts:
          - exp_labels: {job: tidemark, severity: critical}
            exp_annotations:
              summary: No portal is ready, so nobody can log in through one.
              runbook: docs/runbooks/alerts.md#a-portal-is-not-ready
      - {alertname: TidemarkPortalDown, eval_time: 16m}
