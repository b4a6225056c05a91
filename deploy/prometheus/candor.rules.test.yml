# Tests of when the alerts fire. `.ci/long faults` runs them on the series of real programs.
# promtool test rules candor.rules.test.yml
rule_files: [candor.rules.yml]
evaluation_interval: 1m

tests:
  - name: a lost node is a warning, a lost majority is critical
    interval: 1m
    input_series:
      - {series: 'up{job="candor", instance="node-1"}', values: "1x20"}
      - {series: 'up{job="candor", instance="node-2"}', values: "1x9 0x10"}
      - {series: 'up{job="candor", instance="node-3"}', values: "0x20"}
      - {series: 'candor_raft_leading{job="candor", instance="node-1"}', values: "0x20"}
      - {series: 'candor_raft_leading{job="candor", instance="node-2"}', values: "1x9 stale"}
    alert_rule_test:
      - alertname: CandorNodeDown
        eval_time: 9m
        exp_alerts:
          - exp_labels: {severity: warning, job: candor, instance: node-3}
            exp_annotations:
              summary: node-3 is unreachable
              description: "Start the node. If its data directory is lost, replace the node: docs/operate/members.md."
      - {alertname: CandorNoLeader, eval_time: 9m, exp_alerts: []}
      - alertname: CandorNoLeader
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, job: candor}
            exp_annotations:
              summary: The cluster has no leader, so nothing can be recorded or looked up
              description: "Start the missing nodes, or repair their network: `candor cluster status` names them."

  - name: any alarm that lasts is a warning, and a second writer is critical at once
    interval: 1m
    input_series:
      - {series: 'candor_alarm{job="candor", instance="node-3", code="CLOCK_UNSURE"}', values: "1x20"}
      - {series: 'candor_alarm{job="candor", instance="node-2", code="CATCHING_UP"}', values: "1x5 0x15"}
      - {series: 'candor_alarm{job="candor", instance="node-1", code="SECOND_WRITER"}', values: "1x20"}
    alert_rule_test:
      - alertname: CandorAlarm
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, job: candor, instance: node-3, code: CLOCK_UNSURE}
            exp_annotations:
              summary: node-3 has the alarm CLOCK_UNSURE
              description: "`candor cluster status` has its message. Look its code up in docs/operate/monitoring.md, Alarms."
      - alertname: CandorSecondWriter
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, job: candor}
            exp_annotations:
              summary: Another cluster continues this ledger too
              description: "Stop one of them: docs/operate/recovery.md, If the old cluster comes back."

  - name: a cluster of which no node answers has no leader either
    interval: 1m
    input_series:
      - {series: 'up{job="candor", instance="node-1"}', values: "0x5"}
    alert_rule_test:
      - alertname: CandorNoLeader
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: candor}
            exp_annotations:
              summary: The cluster has no leader, so nothing can be recorded or looked up
              description: "Start the missing nodes, or repair their network: `candor cluster status` names them."

  - name: entries without checkpoints are critical, an idle cluster is not
    interval: 1m
    input_series:
      - {series: 'candor_ledger_entries{job="candor", instance="node-1"}', values: "10x10 11+1x10"}
      - {series: 'candor_ledger_sealed_entries{job="candor", instance="node-1"}', values: "10x21"}
    alert_rule_test:
      - {alertname: CandorNotSealing, eval_time: 10m, exp_alerts: []}
      - alertname: CandorNotSealing
        eval_time: 13m
        exp_alerts:
          - exp_labels: {severity: critical, job: candor}
            exp_annotations:
              summary: There are new entries, but no checkpoint for five minutes
              description: "Check the alarms in `candor cluster status`. The log keys may be missing, or no majority agrees on the ledger."

  - name: a node that stands still is behind, one that follows a scrape late is not
    interval: 1m
    input_series:
      - {series: 'candor_ledger_entries{job="candor", instance="node-1"}', values: "100+100x30"}
      - {series: 'candor_ledger_entries{job="candor", instance="node-2"}', values: "0+100x30"}
      - {series: 'candor_ledger_entries{job="candor", instance="node-3"}', values: "100x30"}
    alert_rule_test:
      - alertname: CandorNodeBehind
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: candor, instance: node-3}
            exp_annotations:
              summary: node-3 is more than five minutes behind
              description: "Check its alarms in `candor cluster status`, and compare its disk and network with those of the other nodes."

  - name: the first damaged place is told
    interval: 1m
    input_series:
      - series: 'candor_storage_damages_total{job="candor", instance="node-1", kind="ledger"}'
        values: "0x5 1x5"
      - series: 'candor_storage_damages_total{job="candor", instance="node-2", kind="ledger"}'
        values: "1x10"
    alert_rule_test:
      - alertname: CandorDamage
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: warning, job: candor, instance: node-1, kind: ledger}
            exp_annotations:
              summary: node-1 found damage in its files
              description: "Find out why the disk is failing: docs/operate/troubleshooting.md, Damaged files."

  - name: a certificate is told two weeks before its end, and none where there is no TLS
    interval: 1m
    input_series:
      - {series: 'candor_tls_certificate_not_after_seconds{job="candor", instance="node-1"}', values: "1209000x5"}
      - {series: 'candor_tls_certificate_not_after_seconds{job="candor", instance="node-2"}', values: "1300000x5"}
      - {series: 'candor_tls_certificate_not_after_seconds{job="candor", instance="node-3"}', values: "0x5"}
    alert_rule_test:
      - alertname: CandorCertificateExpires
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, job: candor, instance: node-1}
            exp_annotations:
              summary: The certificate of node-1 expires within two weeks
              description: "Replace the certificate's files. The node reloads them automatically."

  - name: a damaged archive is critical at once, and an outage warns when it lasts
    interval: 1m
    input_series:
      - {series: 'candor_archive_damaged_objects{job="candor", instance="node-1"}', values: "0 1x20"}
      - {series: 'candor_archive_unavailable{job="candor", instance="node-1"}', values: "0 1x20"}
      - {series: 'candor_archive_unavailable{job="candor", instance="node-2"}', values: "0 1 1 0x18"}
    alert_rule_test:
      - alertname: CandorArchiveDamaged
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: candor, instance: node-1}
            exp_annotations:
              summary: node-1 found an archived object changed or missing
              description: "`candor cluster status` names it. Restore it: docs/operate/archive.md."
      - alertname: CandorArchiveFailing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: candor, instance: node-1}
            exp_annotations:
              summary: node-1 cannot use its archive
              description: "Old entries may be unreadable, and the disk is filling. The node's log has the cause."

  - name: a missing daily anchor is critical, but only where anchors are configured
    interval: 1m
    input_series:
      - {series: 'candor_anchor_anchored_day_seconds{job="candor-anchor", instance="daily"}', values: "0x1520"}
      - {series: 'candor_anchor_failures_total{job="candor-anchor", instance="daily", task="daily"}', values: "0x1520"}
      - {series: 'candor_anchor_anchored_day_seconds{job="candor-anchor", instance="heads-only"}', values: "0x1520"}
    alert_rule_test:
      - {alertname: CandorDailyAnchorMissing, eval_time: 1490m, exp_alerts: []}
      - alertname: CandorDailyAnchorMissing
        eval_time: 1510m
        exp_alerts:
          - exp_labels: {severity: critical, job: candor-anchor, instance: daily}
            exp_annotations:
              summary: Today's anchor has not been written, and every audit reports a missing day
              description: "Read the log of `candor ops anchor`, and repair the bucket or directory before midnight UTC."

  - name: a time in the future silences neither the daily anchor's alert nor the backup's
    interval: 1m
    input_series:
      - {series: 'candor_anchor_anchored_day_seconds{job="candor-anchor", instance="daily"}', values: "86400x20"}
      - {series: 'candor_anchor_failures_total{job="candor-anchor", instance="daily", task="daily"}', values: "0x20"}
      - {series: 'kube_cronjob_status_last_successful_time{cronjob="candor-backup"}', values: "2592000x20"}
    alert_rule_test:
      - alertname: CandorDailyAnchorMissing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: candor-anchor, instance: daily}
            exp_annotations:
              summary: Today's anchor has not been written, and every audit reports a missing day
              description: "Read the log of `candor ops anchor`, and repair the bucket or directory before midnight UTC."
      - alertname: CandorBackupMissing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, cronjob: candor-backup}
            exp_annotations:
              summary: No run of candor-backup has succeeded for more than a day
              description: "Read the log of its last Job, and check whether the CronJob is suspended."

  - name: a backup is missed after a day, also if it never succeeded
    interval: 1m
    input_series:
      - {series: 'kube_cronjob_created{cronjob="candor-backup"}', values: "0x1600"}
      - {series: 'kube_cronjob_created{cronjob="working-candor-backup"}', values: "0x1600"}
      - {series: 'kube_cronjob_status_last_successful_time{cronjob="working-candor-backup"}', values: "0+60x1600"}
    alert_rule_test:
      - {alertname: CandorBackupMissing, eval_time: 25h, exp_alerts: []}
      - alertname: CandorBackupMissing
        eval_time: 1590m
        exp_alerts:
          - exp_labels: {severity: warning, cronjob: candor-backup}
            exp_annotations:
              summary: No run of candor-backup has succeeded for more than a day
              description: "Read the log of its last Job, and check whether the CronJob is suspended."

  - name: a backup is old after a day, and a restart of the node does not make it so
    interval: 1h
    input_series:
      - {series: 'candor_backup_created_timestamp_seconds{job="candor", instance="node-1"}', values: "0 3600x9 0x20"}
    alert_rule_test:
      - {alertname: CandorBackupOld, eval_time: 1590m, exp_alerts: []}
      - alertname: CandorBackupOld
        eval_time: 28h
        exp_alerts:
          - exp_labels: {severity: critical, job: candor}
            exp_annotations:
              summary: No backup has succeeded for more than a day
              description: "Check the schedule of `candor backup create`, and read its log: docs/operate/backup.md."

  - name: a cluster that never had a backup gets a day
    interval: 1h
    input_series:
      - {series: 'candor_backup_created_timestamp_seconds{job="candor", instance="node-1"}', values: "0x30"}
      - {series: 'candor_backup_verified_timestamp_seconds{job="candor", instance="node-1"}', values: "0x30"}
      - {series: 'candor_backup_rehearsed_timestamp_seconds{job="candor", instance="node-1"}', values: "0x30"}
    alert_rule_test:
      - {alertname: CandorBackupOld, eval_time: 25h, exp_alerts: []}
      - alertname: CandorBackupOld
        eval_time: 28h
        exp_alerts:
          - exp_labels: {severity: critical, job: candor}
            exp_annotations:
              summary: No backup has succeeded for more than a day
              description: "Check the schedule of `candor backup create`, and read its log: docs/operate/backup.md."
      - {alertname: CandorBackupUnverified, eval_time: 28h, exp_alerts: []}

  # The clock of these tests starts at 0, so the first ages are negative times.
  - name: a backup that runs, but is no longer verified or restored
    interval: 1h
    input_series:
      - {series: 'candor_backup_created_timestamp_seconds{job="candor", instance="node-1"}', values: "1+3600x6"}
      - {series: 'candor_backup_verified_timestamp_seconds{job="candor", instance="node-1"}', values: "-770400x6"}
      - {series: 'candor_backup_rehearsed_timestamp_seconds{job="candor", instance="node-1"}', values: "-2757600x6"}
    alert_rule_test:
      - {alertname: CandorBackupUnverified, eval_time: 2h, exp_alerts: []}
      - {alertname: CandorBackupNotRehearsed, eval_time: 2h, exp_alerts: []}
      - alertname: CandorBackupUnverified
        eval_time: 4h
        exp_alerts:
          - exp_labels: {severity: warning, job: candor}
            exp_annotations:
              summary: The backup has not been verified for nine days, or ever
              description: "Run `candor backup create` with `--verify-every 7d`: docs/operate/backup.md."
      - alertname: CandorBackupNotRehearsed
        eval_time: 4h
        exp_alerts:
          - exp_labels: {severity: warning, job: candor}
            exp_annotations:
              summary: No restore has been tried for 32 days, or ever
              description: "Run `candor backup create` with `--rehearse-every 30d`: docs/operate/backup.md."
      - {alertname: CandorBackupOld, eval_time: 4h, exp_alerts: []}

  - name: a witness that refuses or is stuck is reported, one that is busy or has caught up is not
    interval: 1m
    input_series:
      - {series: 'candor_anchor_submissions_total{job="candor-anchor", instance="a", witness="w1", outcome="refused"}', values: "1+1x20"}
      - {series: 'candor_anchor_submissions_total{job="candor-anchor", instance="a", witness="w2", outcome="stuck"}', values: "1+1x20"}
      - {series: 'candor_anchor_submissions_total{job="candor-anchor", instance="a", witness="w3", outcome="busy"}', values: "1+1x20"}
      - {series: 'candor_anchor_submissions_total{job="candor-anchor", instance="a", witness="w4", outcome="stuck"}', values: "1 2x20"}
      - {series: 'candor_anchor_witnessed_entries{job="candor-anchor", instance="a", witness="w4"}', values: "5 5 9x20"}
    alert_rule_test:
      - alertname: CandorWitnessRefuses
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: candor-anchor, instance: a, witness: w1, outcome: refused}
            exp_annotations:
              summary: The witness w1 does not accept this ledger (refused)
              description: "Its operator must accept a recovery, or register the head key: docs/guides/anchoring.md, Witnesses."
      - alertname: CandorWitnessStuck
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: candor-anchor, instance: a, witness: w2, outcome: stuck}
            exp_annotations:
              summary: The witness w2 responds, but does not catch up
              description: "Ask its operator to read its log. A watcher's token may have been revoked, or the nodes may have moved."

  - name: a checker key that stays paused is reported
    interval: 1m
    input_series:
      - {series: 'candor_watch_checker_paused{job="candor-watch", instance="a"}', values: "1x20"}
      - {series: 'candor_watch_checker_paused{job="candor-watch", instance="b"}', values: "1 1 0x18"}
    alert_rule_test:
      - alertname: CandorCheckerPaused
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: candor-watch, instance: a}
            exp_annotations:
              summary: The watcher a does not cosign as a checker, for any tenant
              description: "Its log names the expiry, and what to do: docs/reference/anchor-and-watcher.md, The watcher and expiry."

  - name: a quota is a warning near its end and critical at it, and a tenant without one is neither
    interval: 1m
    input_series:
      - {series: 'candor_tenant_used_bytes{job="candor", instance="node-1", tenant="acme"}', values: "95x15 100x5"}
      - {series: 'candor_tenant_quota_bytes{job="candor", instance="node-1", tenant="acme"}', values: "100x21"}
      - {series: 'candor_tenant_used_bytes{job="candor", instance="node-1", tenant="globex"}', values: "999x21"}
    alert_rule_test:
      - alertname: CandorQuotaNearlyUsed
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: candor, tenant: acme}
            exp_annotations:
              summary: The tenant acme has used 95% of its quota
              description: "Raise the quota before its writes are refused: docs/operate/tenants.md, Quotas."
      - {alertname: CandorQuotaExceeded, eval_time: 12m, exp_alerts: []}
      - alertname: CandorQuotaExceeded
        eval_time: 18m
        exp_alerts:
          - exp_labels: {severity: critical, job: candor, tenant: acme}
            exp_annotations:
              summary: The tenant acme has used its quota, so its writes are refused
              description: "Raise the quota: docs/operate/tenants.md, Quotas."
      - {alertname: CandorQuotaNearlyUsed, eval_time: 18m, exp_alerts: []}

  - name: an open finding alerts until it is closed, and a webhook only while it fails
    interval: 1m
    input_series:
      - {series: 'candor_console_findings{tenant="acme", kind="violation", state="open"}', values: "2x10 0x40"}
      - {series: 'candor_console_findings{tenant="acme", kind="violation", state="resolved"}', values: "0x10 2x40"}
      - {series: 'candor_console_webhook_delay_seconds{webhook="down"}', values: "0+60x50"}
      - {series: 'candor_console_webhook_failures_total{webhook="down"}', values: "0+1x50"}
      - {series: 'candor_console_webhook_delay_seconds{webhook="busy"}', values: "0+60x50"}
      - {series: 'candor_console_webhook_failures_total{webhook="busy"}', values: "0x50"}
      - {series: 'candor_console_checked_timestamp_seconds{tenant="acme"}', values: "0+60x50"}
      - {series: 'candor_console_checked_timestamp_seconds{tenant="stuck"}', values: "0x50"}
    alert_rule_test:
      - alertname: CandorFindingOpen
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, tenant: acme, kind: violation, state: open}
            exp_annotations:
              summary: "Open findings of the kind violation for acme: 2"
              description: "Give each an owner on the console's page Findings, and resolve it or accept its risk."
      - {alertname: CandorFindingOpen, eval_time: 15m, exp_alerts: []}
      - {alertname: CandorCheckFailed, eval_time: 5m, exp_alerts: []}
      - {alertname: CandorWebhookFailing, eval_time: 10m, exp_alerts: []}
      - alertname: CandorWebhookFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, webhook: down}
            exp_annotations:
              summary: The webhook down has not taken a finding for 15 minutes
              description: "Run `candor findings test`, which prints the error. No message is lost meanwhile."
      - alertname: CandorFindingsStale
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: warning, tenant: stuck}
            exp_annotations:
              summary: The console of stuck may be missing findings
              description: "Its inbox and its log name the task that fails, or why the replica is behind."

  - name: a gateway that stops recording is critical, one that waits out an election is not
    interval: 1m
    input_series:
      - {series: 'candor_gateway_not_recording{instance="a", cause="outage"}', values: "0 1 0x18"}
      - {series: 'candor_gateway_not_recording{instance="a", cause="token"}', values: "0x5 1x14"}
      - {series: 'up{job="candor-gateway", instance="b"}', values: "1x5 0x14"}
      - {series: 'candor_gateway_rejected_total{instance="a", code="audit_unavailable"}', values: "0 9x19"}
      - {series: 'candor_gateway_rejected_total{instance="c", code="audit_unavailable"}', values: "0+1x20"}
      - {series: 'candor_gateway_journal_bytes{instance="a"}', values: "0+10x20"}
      - {series: 'candor_gateway_journal_max_bytes{instance="a"}', values: "200x20"}
      - {series: 'candor_gateway_dead_letters{instance="a"}', values: "0x5 1x14"}
      - {series: 'candor_gateway_reload_failed{instance="a"}', values: "0x5 1x14"}
    promql_expr_test:
      - expr: 'group by () (ALERTS{alertname="CandorGatewayNotRecording", alertstate="firing"})'
        eval_time: 4m
        exp_samples: []
      - expr: 'group by (cause) (ALERTS{alertname="CandorGatewayNotRecording", alertstate="firing"})'
        eval_time: 9m
        exp_samples: [{labels: '{cause="token"}', value: 1}]
      - expr: 'group by (instance) (ALERTS{alertname="CandorGatewayDown", alertstate="firing"})'
        eval_time: 9m
        exp_samples: [{labels: '{instance="b"}', value: 1}]
      - expr: 'group by (instance) (ALERTS{alertname="CandorGatewayRejecting", alertstate="firing"})'
        eval_time: 12m
        exp_samples: [{labels: '{instance="c"}', value: 1}]
      - expr: 'group by () (ALERTS{alertname="CandorGatewayJournalFilling", alertstate="firing"})'
        eval_time: 12m
        exp_samples: []
      - expr: 'group by (instance) (ALERTS{alertname="CandorGatewayJournalFilling", alertstate="firing"})'
        eval_time: 18m
        exp_samples: [{labels: '{instance="a"}', value: 1}]
      - expr: 'group by (instance) (ALERTS{alertname="CandorGatewayDeadLetters", alertstate="firing"})'
        eval_time: 12m
        exp_samples: [{labels: '{instance="a"}', value: 1}]
      - expr: 'group by (instance) (ALERTS{alertname="CandorGatewayReloadFailed", alertstate="firing"})'
        eval_time: 12m
        exp_samples: [{labels: '{instance="a"}', value: 1}]

  - name: a token warns in its last week, and one without an expiry never does
    interval: 1m
    input_series:
      - {series: 'candor_token_expiry_timestamp_seconds{instance="node-1", tenant="acme", actor="soon"}', values: "86400x20"}
      - {series: 'candor_token_expiry_timestamp_seconds{instance="node-1", tenant="acme", actor="later"}', values: "864000x20"}
      - {series: 'candor_gateway_token_expiry_timestamp_seconds{instance="a"}', values: "86400x20"}
      - {series: 'candor_gateway_token_expiry_timestamp_seconds{instance="b"}', values: "0x20"}
    promql_expr_test:
      - expr: 'group by (actor) (ALERTS{alertname="CandorTokenExpires", alertstate="firing"})'
        eval_time: 15m
        exp_samples: [{labels: '{actor="soon"}', value: 1}]
      - expr: 'group by (instance) (ALERTS{alertname="CandorGatewayTokenExpires", alertstate="firing"})'
        eval_time: 15m
        exp_samples: [{labels: '{instance="a"}', value: 1}]

  - name: a continuous backup warns when it lags, and is critical once witnesses get ahead of it
    interval: 1m
    input_series:
      - {series: 'candor_backup_lag_seconds{instance="a"}', values: "2 2 90 2 2+60x16"}
      - {series: 'candor_backup_stalled{instance="a"}', values: "0x14 1x5"}
      - {series: 'candor_backup_failing{instance="a", step="copy"}', values: "0x4 1x15"}
      - {series: 'candor_backup_failing{instance="a", step="probe"}', values: "0x20"}
    promql_expr_test:
      - expr: 'group by () (ALERTS{alertname="CandorBackupBehind", alertstate="firing"})'
        eval_time: 4m
        exp_samples: []
      - expr: 'group by (instance) (ALERTS{alertname="CandorBackupBehind", alertstate="firing"})'
        eval_time: 8m
        exp_samples: [{labels: '{instance="a"}', value: 1}]
      - expr: 'group by () (ALERTS{alertname="CandorBackupStalled", alertstate="firing"})'
        eval_time: 14m
        exp_samples: []
      - expr: 'group by (instance) (ALERTS{alertname="CandorBackupStalled", alertstate="firing"})'
        eval_time: 15m
        exp_samples: [{labels: '{instance="a"}', value: 1}]
      - expr: 'group by (step) (ALERTS{alertname="CandorBackupFailing", alertstate="firing"})'
        eval_time: 16m
        exp_samples: [{labels: '{step="copy"}', value: 1}]
