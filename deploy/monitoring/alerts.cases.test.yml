# Run with: promtool test rules alerts.cases.test.yml
# The other ways to meet an alert's condition, and the ways in which it could stay on afterwards.
# alerts.test.yml checks durations and texts. Here each check counts the firing alerts of one name.
rule_files: [alerts.yml]
tests:
  - name: node b is cut off at minute 20, and so misses the end of seven faults
    interval: 1m
    input_series:
      - {series: 'tidemark_protection_degraded{job="tidemark",instance="a"}', values: '1x19 0x20'}
      - {series: 'tidemark_protection_degraded{job="tidemark",instance="b"}', values: '1x40'}
      - {series: 'tidemark_witness_overridden{job="tidemark",instance="a"}', values: '1x19 0x20'}
      - {series: 'tidemark_witness_overridden{job="tidemark",instance="b"}', values: '1x40'}
      - {series: 'tidemark_promoted_automatically{job="tidemark",instance="a"}', values: '1x19 0x20'}
      - {series: 'tidemark_promoted_automatically{job="tidemark",instance="b"}', values: '1x40'}
      - {series: 'tidemark_rollover_overdue{job="tidemark",instance="a"}', values: '1x19 0x20'}
      - {series: 'tidemark_rollover_overdue{job="tidemark",instance="b"}', values: '1x40'}
      - {series: 'tidemark_notices_waiting{job="tidemark",instance="a"}', values: '30x19 0x20'}
      - {series: 'tidemark_notices_waiting{job="tidemark",instance="b"}', values: '30x40'}
      - {series: 'tidemark_backchannel_logout_wait_seconds{job="tidemark",instance="a"}', values: '90x19 0x20'}
      - {series: 'tidemark_backchannel_logout_wait_seconds{job="tidemark",instance="b"}', values: '90x40'}
      - {series: 'tidemark_revocation_uncovered_issuers{job="tidemark",instance="a"}', values: '1x19 0x20'}
      - {series: 'tidemark_revocation_uncovered_issuers{job="tidemark",instance="b"}', values: '1x40'}
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '1x40'}
      - {series: 'tidemark_ready{job="tidemark",instance="b"}', values: '1x19 0x20'}
      - {series: 'tidemark_service_down{job="tidemark",instance="a"}', values: '0x40'}
      - {series: 'tidemark_service_down{job="tidemark",instance="b"}', values: '0x40'}
      - {series: 'up{job="tidemark",instance="a"}', values: '1x40'}
    promql_expr_test:
      - {eval_time: 19m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkNodeNotReady"})'}
      - {eval_time: 19m, expr: 'count(ALERTS{alertstate="firing",alertname=~"Tidemark(.*)"})', exp_samples: [{value: 7}]}
      - {eval_time: 30m, expr: 'count(ALERTS{alertstate="firing",alertname=~"Tidemark(.*)"})', exp_samples: [{value: 1}]}
      - {eval_time: 30m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkNodeNotReady"})', exp_samples: [{value: 1}]}

  - name: no node is ready, so the faults that they report still count
    interval: 1m
    input_series:
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '0x20'}
      - {series: 'tidemark_protection_degraded{job="tidemark",instance="a"}', values: '1x20'}
      - {series: 'tidemark_service_down{job="tidemark",instance="a"}', values: '1x20'}
    promql_expr_test:
      - {eval_time: 3m, expr: 'count(ALERTS{alertstate="firing",alertname=~"Tidemark(ReplicationDegraded|ServiceDown)"})', exp_samples: [{value: 2}]}

  - name: a node dies with its faults at minute 10
    interval: 1m
    input_series:
      - {series: 'up{job="tidemark",instance="a"}', values: '1x30'}
      - {series: 'up{job="tidemark",instance="b"}', values: '1x9 0x20'}
      - {series: 'tidemark_ready{job="tidemark",instance="b"}', values: '1x9 stale'}
      - {series: 'tidemark_protection_degraded{job="tidemark",instance="b"}', values: '1x9 stale'}
      - {series: 'tidemark_key_unwrap_failing{job="tidemark",instance="b"}', values: '1x9 stale'}
      - {series: 'tidemark_clock_offset_milliseconds{job="tidemark",instance="b"}', values: '900x9 stale'}
    promql_expr_test:
      - {eval_time: 9m, expr: 'count(ALERTS{alertstate="firing",alertname=~"Tidemark(.*)"})', exp_samples: [{value: 3}]}
      - {eval_time: 13m, expr: 'count(ALERTS{alertstate="firing",alertname=~"Tidemark(.*)"})', exp_samples: [{value: 1}]}
      - {eval_time: 13m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkNodeDown"})', exp_samples: [{value: 1}]}

  - name: the old primary learns of a promotion at minute 10
    interval: 1m
    input_series:
      - {series: 'up{job="tidemark",instance="old"}', values: '1x30'}
      - {series: 'tidemark_ready{job="tidemark",instance="old"}', values: '1x9 0x20'}
      - {series: 'tidemark_service_down{job="tidemark",instance="old"}', values: '0x9 stale'}
      - {series: 'tidemark_outdated{job="tidemark",instance="old"}', values: '0x9 1x20'}
      - {series: 'tidemark_protection_degraded{job="tidemark",instance="old"}', values: '1x30'}
      - {series: 'tidemark_witness_unusable{job="tidemark",instance="old"}', values: '1x30'}
      - {series: 'tidemark_line_stalled{job="tidemark",instance="old",line="main"}', values: '0x30'}
      - {series: 'tidemark_line_has_leader{job="tidemark",instance="old",line="S2"}', values: '0x30'}
      - {series: 'tidemark_line_clock_ahead_seconds{job="tidemark",instance="old",line="S2"}', values: '90x30'}
    promql_expr_test:
      - {eval_time: 9m, expr: 'count(ALERTS{alertstate="firing",alertname=~"Tidemark(ReplicationDegraded|WitnessUnusable|NoLeader|LineClockAhead)"})', exp_samples: [{value: 4}]}
      - {eval_time: 11m, expr: 'count(ALERTS{alertstate="firing",alertname=~"Tidemark(ReplicationDegraded|WitnessUnusable|NoLeader|LineClockAhead)"})'}

  - name: a replaced primary that still leads itself hides neither a lost quorum nor a lost cluster
    interval: 1m
    input_series:
      - {series: 'up{job="tidemark",instance="old"}', values: '1x30'}
      - {series: 'tidemark_outdated{job="tidemark",instance="old"}', values: '1x30'}
      - {series: 'tidemark_ready{job="tidemark",instance="old"}', values: '0x30'}
      - {series: 'tidemark_line_has_leader{job="tidemark",instance="old",line="main"}', values: '1x30'}
      - {series: 'up{job="tidemark",instance="new"}', values: '1x9 0x9 1x10'}
      - {series: 'tidemark_line_has_leader{job="tidemark",instance="new",line="main"}', values: '0x9 stale _x9 1x10'}
    promql_expr_test:
      - {eval_time: 5m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkNoLeader"})', exp_samples: [{value: 1}]}
      - {eval_time: 5m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkClusterDown"})'}
      - {eval_time: 15m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkClusterDown"})', exp_samples: [{value: 1}]}
      - {eval_time: 22m, expr: 'count(ALERTS{alertstate="firing",alertname=~"Tidemark(NoLeader|ClusterDown)"})'}

  - name: a removed node with an old timetable and old lists hides no fault
    interval: 1m
    input_series:
      - {series: 'tidemark_outdated{job="tidemark",instance="removed"}', values: '1x30'}
      - {series: 'tidemark_ready{job="tidemark",instance="removed"}', values: '0x30'}
      - {series: 'tidemark_service_down{job="tidemark",instance="removed"}', values: '0x30'}
      - {series: 'tidemark_automatic_promotion_off{job="tidemark",instance="removed"}', values: '0x30'}
      - {series: 'tidemark_revocation_list_due_seconds{job="tidemark",instance="removed"}', values: '999999x30'}
      - {series: 'tidemark_revocation_list_expiry_seconds{job="tidemark",instance="removed"}', values: '999999x30'}
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '0x30'}
      - {series: 'tidemark_service_down{job="tidemark",instance="a"}', values: '1x19 0x10'}
      - {series: 'tidemark_automatic_promotion_off{job="tidemark",instance="a"}', values: '1x19 0x10'}
      - {series: 'tidemark_revocation_list_due_seconds{job="tidemark",instance="a"}', values: '0x19 999999x10'}
      - {series: 'tidemark_revocation_list_expiry_seconds{job="tidemark",instance="a"}', values: '60x19 999999x10'}
    promql_expr_test:
      - {eval_time: 19m, expr: 'count(ALERTS{alertstate="firing",alertname=~"Tidemark(ServiceDown|AutomaticPromotionOff|RevocationList.*)"})', exp_samples: [{value: 4}]}
      - {eval_time: 21m, expr: 'count(ALERTS{alertstate="firing",alertname=~"Tidemark(ServiceDown|AutomaticPromotionOff|RevocationList.*)"})'}

  - name: a secondary that cannot call the primary raises no outage
    interval: 1m
    input_series:
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '1x20'}
      - {series: 'tidemark_service_down{job="tidemark",instance="a"}', values: '0x20'}
      - {series: 'tidemark_ready{job="tidemark",instance="b"}', values: '0x20'}
      - {series: 'tidemark_service_down{job="tidemark",instance="b"}', values: '1x20'}
      - {series: 'tidemark_finding{job="tidemark",instance="b",code="SERVICE_DOWN",severity="critical"}', values: '1x20'}
    promql_expr_test:
      - {eval_time: 15m, expr: 'count(ALERTS{alertstate="firing",alertname=~"Tidemark(ServiceDown|Finding)"})'}
      - {eval_time: 15m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkNodeNotReady"})', exp_samples: [{value: 1}]}

  - name: discovery drops every node from minute 5 to minute 14, while a portal still responds
    interval: 1m
    input_series:
      - {series: 'up{job="tidemark",instance="a"}', values: '1x4 stale _x9 1x10'}
      - {series: 'up{job="tidemark",instance="p",component="portal"}', values: '1x25'}
    promql_expr_test:
      - {eval_time: 4m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkClusterDown"})'}
      - {eval_time: 10m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkClusterDown"})', exp_samples: [{value: 1}]}
      - {eval_time: 17m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkClusterDown"})'}

  - name: a stopped node is taken out of the targets at minute 10
    interval: 1m
    input_series:
      - {series: 'up{job="tidemark",instance="a"}', values: '1x20'}
      - {series: 'up{job="tidemark",instance="removed"}', values: '0x9 stale'}
    promql_expr_test:
      - {eval_time: 9m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkNodeDown"})', exp_samples: [{value: 1}]}
      - {eval_time: 11m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkNodeDown"})'}

  - name: the secondary is lost while nobody writes, and only a new node can say so
    interval: 1m
    input_series:
      - {series: 'tidemark_ready{job="tidemark",instance="new"}', values: '1x20'}
      - {series: 'tidemark_protection_degraded{job="tidemark",instance="new"}', values: '0x20'}
      - {series: 'tidemark_protection_state{job="tidemark",instance="new",state="no"}', values: '1x9 0x10'}
      - {series: 'tidemark_ready{job="tidemark",instance="old"}', values: '1x20'}
      - {series: 'tidemark_protection_degraded{job="tidemark",instance="old"}', values: '0x20'}
    promql_expr_test:
      - {eval_time: 5m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkReplicationDegraded"})', exp_samples: [{value: 1}]}
      - {eval_time: 11m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkReplicationDegraded"})'}

  - name: a node without the witness does not know that automatic promotion is off
    interval: 1m
    input_series:
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '1x30'}
      - {series: 'tidemark_automatic_promotion_off{job="tidemark",instance="a"}', values: '1x14 0x15'}
      - {series: 'tidemark_ready{job="tidemark",instance="b"}', values: '1x30'}
      - {series: 'tidemark_automatic_promotion_off{job="tidemark",instance="b"}', values: '0x30'}
      - {series: 'tidemark_witness_unusable{job="tidemark",instance="b"}', values: '1x30'}
    promql_expr_test:
      - {eval_time: 14m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkAutomaticPromotionOff"})', exp_samples: [{value: 1}]}
      - {eval_time: 16m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkAutomaticPromotionOff"})'}

  - name: two centres drift apart, and each agrees with itself
    interval: 1m
    input_series:
      - {series: 'tidemark_clock_offset_milliseconds{job="tidemark",instance="a"}', values: '0x20'}
      - {series: 'tidemark_clock_distance_milliseconds{job="tidemark",instance="a"}', values: '900x9 3x10'}
    promql_expr_test:
      - {eval_time: 5m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkClockOffset"})', exp_samples: [{value: 1}]}
      - {eval_time: 11m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkClockOffset"})'}

  - name: a node that is cut off misses the repair of the clock at minute 10
    interval: 1m
    input_series:
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '0x9 1x10'}
      - {series: 'tidemark_line_clock_ahead_seconds{job="tidemark",instance="a",line="main"}', values: '90x9 0x10'}
      - {series: 'tidemark_ready{job="tidemark",instance="b"}', values: '0x20'}
      - {series: 'tidemark_line_clock_ahead_seconds{job="tidemark",instance="b",line="main"}', values: '90x20'}
    promql_expr_test:
      - {eval_time: 5m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkLineClockAhead"})', exp_samples: [{value: 1}]}
      - {eval_time: 11m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkLineClockAhead"})'}

  - name: a caller presents its new certificate to one node at minute 10, and one node renews its own
    interval: 1m
    input_series:
      - {series: 'tidemark_certificate_expiry_seconds{job="tidemark",instance="a",certificate="caller/front-end/web-1"}', values: '9000x9 99999999x10'}
      - {series: 'tidemark_certificate_warning_seconds{job="tidemark",instance="a",certificate="caller/front-end/web-1"}', values: '0x9 90000000x10'}
      - {series: 'tidemark_certificate_error_seconds{job="tidemark",instance="a",certificate="caller/front-end/web-1"}', values: '0x9 90000000x10'}
      - {series: 'tidemark_certificate_expiry_seconds{job="tidemark",instance="b",certificate="caller/front-end/web-1"}', values: '9000x20'}
      - {series: 'tidemark_certificate_warning_seconds{job="tidemark",instance="b",certificate="caller/front-end/web-1"}', values: '0x20'}
      - {series: 'tidemark_certificate_error_seconds{job="tidemark",instance="b",certificate="caller/front-end/web-1"}', values: '0x20'}
      - {series: 'tidemark_certificate_expiry_seconds{job="tidemark",instance="a",certificate="node"}', values: '9000x9 99999999x10'}
      - {series: 'tidemark_certificate_warning_seconds{job="tidemark",instance="a",certificate="node"}', values: '0x9 90000000x10'}
      - {series: 'tidemark_certificate_error_seconds{job="tidemark",instance="a",certificate="node"}', values: '0x9 90000000x10'}
      - {series: 'tidemark_certificate_expiry_seconds{job="tidemark",instance="b",certificate="node"}', values: '9000x20'}
      - {series: 'tidemark_certificate_warning_seconds{job="tidemark",instance="b",certificate="node"}', values: '0x20'}
      - {series: 'tidemark_certificate_error_seconds{job="tidemark",instance="b",certificate="node"}', values: '0x20'}
    promql_expr_test:
      - {eval_time: 9m, expr: 'count(ALERTS{alertstate="firing",alertname=~"Tidemark(Certificate.*)"})', exp_samples: [{value: 8}]}
      - {eval_time: 11m, expr: 'count(ALERTS{alertstate="firing",alertname=~"Tidemark(Certificate.*)"})', exp_samples: [{value: 2}]}
      - {eval_time: 11m, expr: 'count(ALERTS{alertstate="firing",alertname=~"Tidemark(Certificate.*)",instance="b",certificate="node"})', exp_samples: [{value: 2}]}

  - name: hourly backups stop long before the last one is 26 hours old
    interval: 1m
    input_series:
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '1x20'}
      - {series: 'tidemark_verified_backup_age_seconds{job="tidemark",instance="a"}', values: '20000x9 60x10'}
      - {series: 'tidemark_finding{job="tidemark",instance="a",code="BACKUP_OVERDUE",severity="warning"}', values: '1x9 stale'}
    promql_expr_test:
      - {eval_time: 9m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkBackupOld"})', exp_samples: [{value: 1}]}
      - {eval_time: 9m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkFinding"})'}
      - {eval_time: 11m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkBackupOld"})'}

  - name: a restored cluster has no witness until minute 10
    interval: 1m
    input_series:
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '1x20'}
      - {series: 'tidemark_verified_backup_age_seconds{job="tidemark",instance="a"}', values: '600x20'}
      - {series: 'tidemark_finding{job="tidemark",instance="a",code="RESTORE_INCOMPLETE",severity="warning"}', values: '1x9 stale'}
    promql_expr_test:
      - {eval_time: 9m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkFinding",code="RESTORE_INCOMPLETE",severity="warning"})', exp_samples: [{value: 1}]}
      - {eval_time: 11m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkFinding"})'}

  - name: three notices wait for long
    interval: 1m
    input_series:
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '1x30'}
      - {series: 'tidemark_notices_waiting{job="tidemark",instance="a"}', values: '3x19 0x10'}
      - {series: 'tidemark_finding{job="tidemark",instance="a",code="MAIL_LATE",severity="warning"}', values: '1x19 stale'}
    promql_expr_test:
      - {eval_time: 19m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkMailBacklog"})', exp_samples: [{value: 1}]}
      - {eval_time: 19m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkFinding"})'}
      - {eval_time: 21m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkMailBacklog"})'}

  - name: a code and a logout are given up, and restarts at minutes 20 and 35 reset the counters
    interval: 1m
    input_series:
      - {series: 'tidemark_mail_abandoned_total{job="tidemark",instance="a",kind="login-code"}', values: '0x4 3x14 0x4 1x9 0x10'}
      - {series: 'tidemark_backchannel_logouts_failed_total{job="tidemark",instance="a",client="trading"}', values: '0x4 3x14 0x4 1x9 0x10'}
    promql_expr_test:
      - {eval_time: 11m, expr: 'count(ALERTS{alertstate="firing",alertname=~"Tidemark(MailAbandoned|LogoutsUnconfirmed)"})', exp_samples: [{value: 2}]}
      - {eval_time: 22m, expr: 'count(ALERTS{alertstate="firing",alertname=~"Tidemark(MailAbandoned|LogoutsUnconfirmed)"})'}
      - {eval_time: 31m, expr: 'count(ALERTS{alertstate="firing",alertname=~"Tidemark(MailAbandoned|LogoutsUnconfirmed)"})', exp_samples: [{value: 2}]}
      - {eval_time: 40m, expr: 'count(ALERTS{alertstate="firing",alertname=~"Tidemark(MailAbandoned|LogoutsUnconfirmed)"})'}

  - name: passkeys fail for 15 minutes, and from minute 30 the first step is refused until a restart
    interval: 1m
    input_series:
      - {series: 'tidemark_answers_total{job="tidemark",instance="a",call="auth.v1.AuthenticatorService/LogInWithPasskey",code="Unauthenticated"}', values: '0+10x15 150x29 stale'}
      - {series: 'tidemark_answers_total{job="tidemark",instance="a",call="auth.v1.AuthService/BeginLogin",code="ResourceExhausted"}', values: '0x29 0+10x15 stale'}
    promql_expr_test:
      - {eval_time: 15m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkLoginFailures"})', exp_samples: [{value: 1}]}
      - {eval_time: 28m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkLoginFailures"})'}
      - {eval_time: 45m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkLoginFailures"})', exp_samples: [{value: 1}]}
      - {eval_time: 57m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkLoginFailures"})'}

  - name: people try to log in outside business hours
    interval: 1m
    input_series:
      - {series: 'tidemark_answers_total{job="tidemark",instance="a",call="auth.v1.AuthService/BeginLogin",code="FailedPrecondition"}', values: '0+10x20'}
    promql_expr_test:
      - {eval_time: 20m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkLoginFailures"})'}

  - name: the drill interval is shortened, which a node that is cut off misses
    interval: 1m
    input_series:
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '1x80'}
      - {series: 'tidemark_drill_age_seconds{job="tidemark",instance="a"}', values: '90000x69 60x10'}
      - {series: 'tidemark_drill_interval_seconds{job="tidemark",instance="a"}', values: '86400x80'}
      - {series: 'tidemark_ready{job="tidemark",instance="b"}', values: '0x80'}
      - {series: 'tidemark_drill_age_seconds{job="tidemark",instance="b"}', values: '90000x80'}
      - {series: 'tidemark_drill_interval_seconds{job="tidemark",instance="b"}', values: '864000x80'}
    promql_expr_test:
      - {eval_time: 65m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkDrillOverdue"})', exp_samples: [{value: 1}]}
      - {eval_time: 71m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkDrillOverdue"})'}

  - name: one portal stops, then no node serves the other, then both recover
    interval: 1m
    input_series:
      - {series: 'up{job="tidemark",instance="a"}', values: '1x30'}
      - {series: 'up{job="tidemark",instance="p",component="portal"}', values: '0x19 1x10'}
      - {series: 'tidemark_portal_ready{job="tidemark",instance="p",component="portal"}', values: '_x20 1x10'}
      - {series: 'up{job="tidemark",instance="q",component="portal"}', values: '1x30'}
      - {series: 'tidemark_portal_ready{job="tidemark",instance="q",component="portal"}', values: '1x9 0x9 1x10'}
    promql_expr_test:
      - {eval_time: 5m, expr: 'count(ALERTS{alertstate="firing",alertname=~"Tidemark(.*)"})', exp_samples: [{value: 1}]}
      - {eval_time: 5m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkPortalNotReady"})', exp_samples: [{value: 1}]}
      - {eval_time: 15m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkPortalNotReady"})', exp_samples: [{value: 2}]}
      - {eval_time: 15m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkPortalDown"})', exp_samples: [{value: 1}]}
      - {eval_time: 21m, expr: 'count(ALERTS{alertstate="firing",alertname=~"Tidemark(.*)"})'}

  - name: a finding raises one alert, a note raises none, and a warning does not hide a critical finding
    interval: 1m
    input_series:
      - {series: 'up{job="tidemark",instance="a"}', values: '1x20'}
      - {series: 'tidemark_ready{job="tidemark",instance="a"}', values: '1x20'}
      - {series: 'tidemark_finding{job="tidemark",instance="a",code="APPROVAL_PENDING",severity="note"}', values: '1x20'}
      - {series: 'tidemark_finding{job="tidemark",instance="a",code="NODE_UNREACHABLE",severity="warning"}', values: '1x20'}
      - {series: 'up{job="tidemark",instance="b"}', values: '0x9 1x10'}
      - {series: 'tidemark_finding{job="tidemark",instance="a",code="NODE_STALLED",severity="critical"}', values: '1x20'}
      - {series: 'tidemark_line_stalled{job="tidemark",instance="a",line="main"}', values: '1x20'}
    promql_expr_test:
      - {eval_time: 9m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkFinding"})', exp_samples: [{value: 1}]}
      - {eval_time: 9m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkFinding",code="NODE_STALLED",severity="critical"})', exp_samples: [{value: 1}]}
      - {eval_time: 16m, expr: 'count(ALERTS{alertstate="firing",alertname="TidemarkFinding",code="NODE_UNREACHABLE"})', exp_samples: [{value: 1}]}
