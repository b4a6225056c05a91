# Tests of the alerts for lost nodes, missing checkpoints and damaged files:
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
              description: "Read the log of `candor anchor`, and repair the bucket or directory before midnight UTC."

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
              description: "Read the log of `candor anchor`, and repair the bucket or directory before midnight UTC."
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
