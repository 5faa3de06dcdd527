# Prometheus alert rules. docs/operate/monitoring.md lists them, and alerts*.test.yml test them.
# Give each cluster its own job, with a name that starts with "tidemark".
# Give its portals the label component="portal", and its balancers component="balancer".
# An alert's `code` is that of its finding in `status`.
# Runbook paths are relative to the repository, or to /usr/share/doc/tidemark.
groups:
  - name: tidemark
    rules:
      # Nodes that were removed, or replaced by a promotion.
      - record: tidemark:outdated
        expr: max by (job, instance) (tidemark_outdated == 1)

      # The nodes to believe about the cluster. One that is cut off or stalled still exports its old
      # state, so the ready nodes count. If none is ready, all count that are not outdated.
      - record: tidemark:current
        expr: |
          count by (job, instance) (tidemark_ready == 1 or (tidemark_ready unless on (job) tidemark_ready == 1))
          unless tidemark:outdated

      # The kinds of process that each cluster has now.
      - record: tidemark:present
        expr: |
          group by (job, component) (up{job=~"tidemark.*",component=~"portal|balancer"})
          or label_replace(group by (job) (tidemark_address_reachable), "component", "prober", "", "")
          or label_replace(group by (job) (up{job=~"tidemark.*",component!~"portal|balancer"}
            unless on (job, instance) tidemark:outdated), "component", "node", "", "")

      # Service discovery drops a lost pod's series, even `up`. This rule reads its own result, so it
      # remembers each kind for good, unless Prometheus stops for a day. To make it forget one, see
      # "Something is gone on purpose" in docs/operate/monitoring.md.
      - record: tidemark:expected
        expr: |
          (tidemark:present or last_over_time(tidemark:expected[1d]))
          unless on (job, component) tidemark:retired
          unless on (job) tidemark:retired{component=""}

      - record: tidemark:missing
        expr: tidemark:expected unless tidemark:present

      # Planned closed hours.
      - record: tidemark:closed
        expr: |
          group by (job) (tidemark_login_state{state="no_as_planned"} == 1 and on (job, instance) tidemark:current)
          unless on (job) (tidemark_login_state{state=~"yes|no"} == 1 and on (job, instance) tidemark:current)

      # A balancer that is down, or that has no active server although a node serves.
      - record: tidemark:failing_balancer
        expr: |
          group by (job, instance) (
            up{job=~"tidemark.*",component="balancer"}
            unless on (job, instance) haproxy_backend_active_servers{proxy="tidemark"} > 0
            unless on (job, instance) (up{component="balancer"} == 1 unless on (job) tidemark_serving == 1)
          )

      # A node reports a caller's old certificate until that caller returns to it.
      - record: tidemark:replaced_certificate
        expr: |
          tidemark_certificate_expiry_seconds{certificate=~"caller/.*"}
            < on (job, certificate) group_left () max by (job, certificate) (tidemark_certificate_expiry_seconds)

      # The logins of the last ten minutes. The first step succeeds even with a wrong password, so
      # only its faults count.
      - record: tidemark:logins:increase10m
        expr: |
          sum by (job, code) (
            increase(tidemark_answers_total{call=~"auth.v1.*/(VerifyFactor|LogInWithPasskey)"}[10m])
            or increase(tidemark_answers_total{call="auth.v1.AuthService/BeginLogin",code=~"ResourceExhausted|Internal"}[10m])
          )

      - alert: TidemarkClusterDown
        expr: |
          max by (job) (up{job=~"tidemark.*",component!~"portal|balancer"} unless on (job, instance) tidemark:outdated) == 0
          or group by (job) (tidemark:missing{component="node"})
          or on () absent(up{job=~"tidemark.*",component!~"portal|balancer"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No node of {{ or $labels.job "any cluster" }} responds to Prometheus.
          runbook: docs/runbooks/alerts.md#a-node-is-down

      # One node that reaches a serving centre proves the others wrong.
      - alert: TidemarkServiceDown
        expr: min by (job) (tidemark_service_down and on (job, instance) tidemark:current) == 1
        for: 15s
        labels: {severity: critical, code: SERVICE_DOWN}
        annotations:
          summary: A session is due, and nobody serves it.
          runbook: docs/runbooks/alerts.md#nobody-serves

      # Every other "No" of the nodes. Those that refuse a caller may be the only ones to know.
      - alert: TidemarkLoginImpossible
        expr: |
          group by (job, code) (
            tidemark_finding{code=~"FRONT_END_MISSING|BACK_END_MISSING|LOGINS_BLOCKED",severity="critical"}
            and on (job, instance) tidemark:current
          )
          or on (job) (
            group by (job) (tidemark_login_state{state="no"} == 1 and on (job, instance) tidemark:current)
            unless on (job) (tidemark_login_state{state="yes"} == 1 and on (job, instance) tidemark:current)
            unless on (job) ALERTS{alertname="TidemarkServiceDown"}
          )
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: The nodes report that people cannot log in. Run tidemark status.
          runbook: docs/runbooks/alerts.md#people-cannot-log-in

      # One prober is enough, because its status page says "No".
      - alert: TidemarkAddressUnreachable
        expr: |
          min by (job, kind, address) (tidemark_address_reachable) == 0
          unless on (job) (tidemark:closed or ALERTS{alertname="TidemarkServiceDown"})
        for: 15s
        labels: {severity: critical, code: ADDRESS_UNREACHABLE}
        annotations:
          summary: People cannot log in through the {{ $labels.kind }} {{ $labels.address }}.
          runbook: docs/runbooks/alerts.md#a-public-address-is-unreachable

      - alert: TidemarkAddressImpaired
        expr: |
          group by (job, kind, address) (
            tidemark_address_impaired == 1 or (tidemark_address_reachable == 0 and on (job) tidemark:closed)
          )
        for: 2m
        labels: {severity: warning, code: ADDRESS_UNREACHABLE}
        annotations:
          summary: The {{ $labels.kind }} {{ $labels.address }} works only in part, or fails in closed hours.
          runbook: docs/runbooks/alerts.md#a-public-address-is-unreachable

      - alert: TidemarkProbesMissing
        expr: group by (job) (tidemark:missing{component="prober"})
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: No portal probes the public addresses any more.
          runbook: docs/runbooks/alerts.md#a-public-address-is-unreachable

      - alert: TidemarkBalancerFailing
        expr: tidemark:failing_balancer
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The balancer at {{ $labels.instance }} is down, or has no active server.
          runbook: docs/runbooks/alerts.md#a-balancer-is-failing

      - alert: TidemarkBalancersDown
        expr: |
          group by (job) (tidemark:expected{component="balancer"})
          unless on (job) (up{component="balancer"} unless on (job, instance) tidemark:failing_balancer)
          unless on (job) tidemark:closed
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No balancer works, so no front end can log people in through one.
          runbook: docs/runbooks/alerts.md#a-balancer-is-failing

      - alert: TidemarkNodeDown
        expr: up{job=~"tidemark.*",component!~"portal|balancer"} == 0
        for: 2m
        labels: {severity: warning, code: NODE_UNREACHABLE}
        annotations:
          summary: "{{ $labels.instance }} does not respond to Prometheus."
          runbook: docs/runbooks/alerts.md#a-node-is-down

      - alert: TidemarkNoLeader
        expr: max by (job, line) (tidemark_line_has_leader unless on (job, instance) tidemark:outdated) == 0
        for: 1m
        labels: {severity: critical, code: NO_LEADER}
        annotations:
          summary: No node reaches a leader of line {{ $labels.line }}.
          runbook: docs/runbooks/alerts.md#no-leader

      # Replication degrades only at a write. The answer also covers a secondary that is lost while
      # nobody writes, and an old primary that is not reinstated.
      - alert: TidemarkReplicationDegraded
        expr: |
          max by (job) (tidemark_protection_degraded and on (job, instance) tidemark:current) == 1
          or min by (job) (tidemark_protection_state{state="no"} and on (job, instance) tidemark:current) == 1
        for: 1m
        labels: {severity: critical, code: REPLICATION_DEGRADED}
        annotations:
          summary: New writes are lost if the primary fails.
          runbook: docs/runbooks/protection.md

      - alert: TidemarkWitnessUnusable
        expr: sum by (job) (tidemark_witness_unusable unless on (job, instance) tidemark:outdated) > 0
        for: 2m
        labels: {severity: warning, code: WITNESS_UNUSABLE}
        annotations:
          summary: "Nodes that cannot use the witness: {{ $value }}."
          runbook: docs/runbooks/witness.md#the-witness-is-unreachable

      - alert: TidemarkKeyUnwrapFailing
        expr: tidemark_key_unwrap_failing == 1
        for: 2m
        labels: {severity: warning, code: KEY_UNWRAP_FAILING}
        annotations:
          summary: "{{ $labels.instance }} cannot unwrap its key file. Do not restart it."
          runbook: docs/runbooks/alerts.md#keys-cannot-be-unwrapped

      - alert: TidemarkWitnessOverridden
        expr: max by (job) (tidemark_witness_overridden and on (job, instance) tidemark:current) == 1
        for: 5m
        labels: {severity: warning, code: WITNESS_OVERRIDDEN}
        annotations:
          summary: The witness is overridden, and may grant a promotion that loses writes.
          runbook: docs/runbooks/witness.md#the-primary-has-lost-both-the-witness-and-the-secondary

      # A node that cannot use the witness reports 0 if it does not know.
      - alert: TidemarkAutomaticPromotionOff
        expr: |
          min by (job) (tidemark_automatic_promotion_off and on (job, instance) tidemark:current
            unless (tidemark_automatic_promotion_off == 0 and tidemark_witness_unusable == 1)) == 1
        for: 10m
        labels: {severity: warning, code: AUTOMATIC_PROMOTION_OFF}
        annotations:
          summary: The secondary would not promote itself if the primary failed.
          runbook: docs/runbooks/alerts.md#automatic-promotion-is-off

      - alert: TidemarkPromotedAutomatically
        expr: max by (job) (tidemark_promoted_automatically and on (job, instance) tidemark:current) == 1
        labels: {severity: critical, code: PROMOTED_AUTOMATICALLY}
        annotations:
          summary: The secondary promoted itself, and the old primary is not reinstated.
          runbook: docs/runbooks/witness.md#after-an-automatic-promotion

      - alert: TidemarkNodeStalled
        expr: tidemark_line_stalled == 1
        for: 1m
        labels: {severity: warning, code: NODE_STALLED}
        annotations:
          summary: "{{ $labels.instance }} makes no progress on line {{ $labels.line }}."
          runbook: docs/runbooks/alerts.md#a-node-is-stalled-or-not-ready

      - alert: TidemarkNodeNotReady
        expr: tidemark_ready == 0
        for: 5m
        labels: {severity: warning, code: NODE_NOT_READY}
        annotations:
          summary: "{{ $labels.instance }} runs, but could not serve."
          runbook: docs/runbooks/alerts.md#a-node-is-stalled-or-not-ready

      # The second gauge covers two centres that drift apart.
      - alert: TidemarkClockOffset
        expr: abs(tidemark_clock_offset_milliseconds) > 500 or tidemark_clock_distance_milliseconds > 500
        for: 2m
        labels: {severity: warning, code: CLOCK_OFFSET}
        annotations:
          summary: The clock of {{ $labels.instance }} is {{ $value }} ms from its peers'.
          runbook: docs/runbooks/alerts.md#clock-offset

      # A ready node on the same line proves that the others have missed the repair.
      - alert: TidemarkLineClockAhead
        expr: |
          max by (job, line) (tidemark_line_clock_ahead_seconds unless on (job, instance) tidemark:outdated) > 0
          unless on (job, line) (tidemark_line_clock_ahead_seconds == 0 and on (job, instance) tidemark_ready == 1)
        for: 1m
        labels: {severity: critical, code: CLOCK_AHEAD}
        annotations:
          summary: Logins fail, because the clock of line {{ $labels.line }} is ahead.
          runbook: docs/runbooks/clock.md

      - alert: TidemarkCertificateExpiresSoon
        expr: |
          tidemark_certificate_warning_seconds < time()
          unless tidemark:replaced_certificate
        for: 5m
        labels: {severity: warning, code: CERTIFICATE_EXPIRING}
        annotations:
          summary: "{{ $labels.certificate }} at {{ $labels.instance }} is overdue for renewal."
          runbook: docs/runbooks/certificates.md

      - alert: TidemarkCertificateExpiring
        expr: |
          tidemark_certificate_error_seconds < time()
          unless tidemark:replaced_certificate
        for: 5m
        labels: {severity: critical, code: CERTIFICATE_EXPIRING}
        annotations:
          summary: "{{ $labels.certificate }} at {{ $labels.instance }} is about to expire."
          runbook: docs/runbooks/certificates.md

      - alert: TidemarkRevocationListOverdue
        expr: max by (job) (tidemark_revocation_list_due_seconds and on (job, instance) tidemark:current) < time()
        for: 15m
        labels: {severity: warning, code: REVOCATION_LIST_OVERDUE}
        annotations:
          summary: The next update of a revocation list is overdue.
          runbook: docs/runbooks/alerts.md#revocation-lists

      - alert: TidemarkRevocationListExpiring
        expr: max by (job) (tidemark_revocation_list_expiry_seconds and on (job, instance) tidemark:current) - time() < 2 * 3600
        for: 5m
        labels: {severity: critical, code: REVOCATION_LIST_OVERDUE}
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
        expr: max by (job) (tidemark_revocation_uncovered_issuers and on (job, instance) tidemark:current) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Smartcards are in use that no revocation list covers.
          runbook: docs/runbooks/alerts.md#cards-without-a-revocation-list

      - alert: TidemarkDiskFilling
        expr: tidemark_disk_free_bytes / tidemark_disk_growth_bytes_per_day < 30
        for: 1h
        labels: {severity: warning, code: DISK_LOW}
        annotations:
          summary: '{{ $labels.instance }} will fill its disk in {{ $value | printf "%.0f" }} days.'
          runbook: docs/runbooks/alerts.md#disk-space

      - alert: TidemarkDiskLow
        expr: tidemark_disk_free_bytes < 0.1 * tidemark_disk_total_bytes or tidemark_disk_free_bytes < 2 * 2^30
        for: 5m
        labels: {severity: warning, code: DISK_LOW}
        annotations:
          summary: "{{ $labels.instance }} has under 10 % or 2 GiB of disk space left."
          runbook: docs/runbooks/alerts.md#disk-space

      - alert: TidemarkDiskAlmostFull
        expr: tidemark_disk_free_bytes < 0.02 * tidemark_disk_total_bytes or tidemark_disk_free_bytes < 512 * 2^20
        for: 1m
        labels: {severity: critical, code: DISK_FULL}
        annotations:
          summary: "{{ $labels.instance }} has under 2 % or 512 MiB of disk space left."
          runbook: docs/runbooks/alerts.md#disk-space

      - alert: TidemarkBackupOld
        expr: |
          min by (job) (tidemark_verified_backup_age_seconds and on (job, instance) tidemark:current) > 26 * 3600
          or max by (job) (tidemark_finding{code="BACKUP_OVERDUE",severity!="note"} and on (job, instance) tidemark:current)
        for: 5m
        labels: {severity: warning, code: BACKUP_OVERDUE}
        annotations:
          summary: The backups have stopped, or none from the last 26 hours has been verified.
          runbook: docs/runbooks/backup.md

      # The finding covers a few notices that have waited for long.
      - alert: TidemarkMailBacklog
        expr: |
          max by (job) (tidemark_notices_waiting and on (job, instance) tidemark:current) > 20
          or max by (job) (tidemark_notices_waiting and on (job, instance) tidemark:current
            and on (job, instance) tidemark_finding{code="MAIL_LATE"})
        for: 15m
        labels: {severity: warning, code: MAIL_LATE}
        annotations:
          summary: "{{ $value }} notices are waiting to be mailed."
          runbook: docs/runbooks/alerts.md#mail-is-not-delivered

      - alert: TidemarkMailAbandoned
        expr: sum by (job, kind) (increase(tidemark_mail_abandoned_total[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Mail of kind {{ $labels.kind }} was given up.
          runbook: docs/runbooks/alerts.md#mail-is-not-delivered

      # A logout that the application rejects is given up before it has waited for a minute.
      - alert: TidemarkLogoutsUnconfirmed
        expr: |
          max by (job) (tidemark_backchannel_logout_wait_seconds and on (job, instance) tidemark:current) > 60
          or sum by (job) (increase(tidemark_backchannel_logouts_failed_total[10m])) > 0
        for: 5m
        labels: {severity: warning, code: LOGOUTS_UNCONFIRMED}
        annotations:
          summary: An application does not confirm its back-channel logouts.
          runbook: docs/runbooks/alerts.md#logouts-are-not-confirmed

      - alert: TidemarkLoginFailures
        expr: |
          sum by (job) (tidemark:logins:increase10m{code!="Ok"}) > 20
          and sum by (job) (tidemark:logins:increase10m{code!="Ok"}) > 0.5 * sum by (job) (tidemark:logins:increase10m)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: More than half of all logins fail.
          runbook: docs/runbooks/alerts.md#logins-fail

      - alert: TidemarkRolloverOverdue
        expr: max by (job) (tidemark_rollover_overdue and on (job, instance) tidemark:current) == 1
        for: 5m
        labels: {severity: critical, code: ROLLOVER_PENDING}
        annotations:
          summary: A closed branch blocks the next session at the primary.
          runbook: docs/runbooks/alerts.md#the-rollover-is-overdue

      # The limit is the policy's drill_interval_ms, or eight days if it sets none.
      - alert: TidemarkDrillOverdue
        expr: |
          min by (job) (tidemark_drill_age_seconds and on (job, instance) tidemark:current)
            > (max by (job) (tidemark_drill_interval_seconds and on (job, instance) tidemark:current) > 0
              or 0 * max by (job) (tidemark_drill_interval_seconds) + 8 * 86400)
        for: 1h
        labels: {severity: warning, code: DRILL_OVERDUE}
        annotations:
          summary: No drill has passed recently.
          runbook: docs/runbooks/alerts.md#no-drill-has-passed

      # Both series exist only if the policy sets restore_drill_interval_ms.
      - alert: TidemarkRestoreDrillOverdue
        expr: |
          min by (job) (tidemark_restore_drill_age_seconds and on (job, instance) tidemark:current)
            > max by (job) (tidemark_restore_drill_interval_seconds and on (job, instance) tidemark:current)
        for: 1h
        labels: {severity: warning, code: RESTORE_DRILL_OVERDUE}
        annotations:
          summary: No restore drill has passed recently.
          runbook: docs/runbooks/restore-drill.md#what-can-go-wrong

      - alert: TidemarkPortalNotReady
        expr: max by (job, instance) (tidemark_portal_ready or up{job=~"tidemark.*",component="portal"}) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The portal at {{ $labels.instance }} is down, or no node serves it.
          runbook: docs/runbooks/alerts.md#a-portal-is-not-ready

      - alert: TidemarkPortalDown
        expr: |
          max by (job) (tidemark_portal_ready or up{job=~"tidemark.*",component="portal"}) == 0
          or group by (job) (tidemark:missing{component="portal"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No portal is ready, so nobody can log in through one.
          runbook: docs/runbooks/alerts.md#a-portal-is-not-ready

      # Every finding above a note, with its own severity, unless an alert above has its code and
      # at least that severity. This rule must come last, because it reads their results.
      - alert: TidemarkFinding
        expr: |
          max by (job, code, severity) (tidemark_finding{severity!="note"} and on (job, instance) tidemark:current)
          unless on (job, code, severity) ALERTS{alertname!="TidemarkFinding"}
          unless on (job, code) ALERTS{alertname!="TidemarkFinding",severity="critical"}
        for: 5m
        annotations:
          summary: The nodes report {{ $labels.code }}. Run tidemark status.
          runbook: docs/runbooks/alerts.md#any-other-finding
