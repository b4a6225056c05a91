# Alerts for Candor. Name this file under `rule_files` in prometheus.yml, and scrape the nodes as job "candor", as
# deploy/docker/prometheus.yml does. Each alert says what to do.
groups:
  - name: candor
    rules:
      - alert: CandorNoLeader
        # Also fires when no node is reachable and the sum is empty.
        expr: |
          count by (job, cluster, namespace) (up{job="candor"})
            unless on (job, cluster, namespace)
          sum by (job, cluster, namespace) (candor_raft_leading) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The cluster has no leader, so nothing can be recorded or looked up
          description: "Start the missing nodes, or repair their network: `candor cluster status` names them."

      - alert: CandorNodeDown
        expr: up{job="candor"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is unreachable"
          description: "Start the node. If its data directory is lost, replace the node: docs/operate/members.md."

      - alert: CandorAlarm
        # Every alarm of a node, also one that no rule below knows. Those fire sooner, and say more.
        expr: candor_alarm{code!="SECOND_WRITER"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has the alarm {{ $labels.code }}"
          description: "`candor cluster status` has its message. Look its code up in docs/operate/monitoring.md, Alarms."

      - alert: CandorSecondWriter
        expr: max by (job, cluster, namespace) (candor_alarm{code="SECOND_WRITER"}) == 1
        labels: {severity: critical}
        annotations:
          summary: Another cluster continues this ledger too
          description: "Stop one of them: docs/operate/recovery.md, If the old cluster comes back."

      - alert: CandorNotSealing
        expr: |
          max by (job, cluster, namespace) (candor_ledger_entries)
            > max by (job, cluster, namespace) (candor_ledger_sealed_entries)
          and max by (job, cluster, namespace) (changes(candor_ledger_sealed_entries[5m])) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: There are new entries, but no checkpoint for five minutes
          description: "Check the alarms in `candor cluster status`. The log keys may be missing, or no majority agrees on the ledger."

      - alert: CandorNodeBehind
        # Fewer entries than another node had five minutes ago.
        expr: |
          candor_ledger_entries
            < on (job, cluster, namespace) group_left
          max by (job, cluster, namespace) (candor_ledger_entries offset 5m)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is more than five minutes behind"
          description: "Check its alarms in `candor cluster status`, and compare its disk and network with those of the other nodes."

      - alert: CandorDiskNearlyFull
        # Twice the default of `limits.disk_reserve_bytes`, below which a node stops leading.
        expr: candor_disk_free_bytes < 2 * 536870912
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk left"
          description: "Free disk space: docs/operate/troubleshooting.md, Disks."

      - alert: CandorDiskFilling
        expr: predict_linear(candor_disk_free_bytes[6h], 3 * 86400) < 536870912
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} will fill its disk within three days"
          description: "Free disk space: docs/operate/troubleshooting.md, Disks."

      - alert: CandorDiskSlow
        # The default of `limits.slow_write_ms`.
        expr: candor_raft_log_write_longest_microseconds > 500000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} needs {{ $value | humanize }} µs for a write to its Raft log"
          description: Look for other programs that use the disk, and for signs of disk failure.

      - alert: CandorDamage
        expr: |
          increase(candor_storage_damages_total[1h]) > 0
            or increase(candor_values_withheld_damaged_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} found damage in its files"
          description: "Find out why the disk is failing: docs/operate/troubleshooting.md, Damaged files."

      - alert: CandorWrongData
        expr: increase(candor_catch_up_refusals_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} received data that does not match the ledger"
          description: Another node sent wrong data; the log names it. Check its disk, and who has access to it.

      - alert: CandorArchiveDamaged
        expr: candor_archive_damaged_objects > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} found an archived object changed or missing"
          description: "`candor cluster status` names it. Restore it: docs/operate/archive.md."

      - alert: CandorArchiveFailing
        expr: candor_archive_unavailable == 1 or increase(candor_archive_failures_total[2h]) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its archive"
          description: "Old entries may be unreadable, and the disk is filling. The node's log has the cause."

      - alert: CandorCertificateExpires
        # The number is 0 without TLS.
        expr: 0 < candor_tls_certificate_not_after_seconds < time() + 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires within two weeks"
          description: "Replace the certificate's files. The node reloads them automatically."

      - alert: CandorCertificateRefused
        expr: candor_tls_certificate_refused == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its new certificate, and still uses the previous one"
          description: "The node's log says what is wrong with the new files."

      - alert: CandorRefusing
        expr: |
          sum by (job, cluster, namespace, code) (
            rate(candor_errors_total{code=~"QUEUE_FULL|STORAGE_FULL|STORAGE_SLOW|CLOCK_UNSURE"}[5m])
          ) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Requests are refused with {{ $labels.code }}
          description: docs/reference/errors.md says what the code means.

      - alert: CandorClockStepped
        expr: candor_clock_step_seconds > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The clock of {{ $labels.instance }} made a large step"
          description: "Correct the clock, or accept it: docs/operate/troubleshooting.md, Clocks."

      - alert: CandorLedgerTimeAhead
        expr: candor_ledger_time_ahead_seconds > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Ledger time is ahead of the clock of {{ $labels.instance }}"
          description: "Check that clock first: docs/operate/troubleshooting.md, Clocks."

      - alert: CandorPeerRefused
        expr: candor_peers_refused > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} and a member refuse each other"
          description: "`candor cluster status` says why."

      - alert: CandorTokenFilesDiffer
        expr: candor_token_files_differ > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The token file of {{ $labels.instance }} differs from a member's"
          description: "Give every node the same file. If nobody changed one, read the access trail: docs/operate/tenants.md, The access trail."

      - alert: CandorQuotaNearlyUsed
        expr: |
          0.9 < max by (job, cluster, namespace, tenant) (candor_tenant_used_bytes / candor_tenant_quota_bytes) < 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The tenant {{ $labels.tenant }} has used {{ $value | humanizePercentage }} of its quota"
          description: "Raise the quota before its writes are refused: docs/operate/tenants.md, Quotas."

      - alert: CandorQuotaExceeded
        expr: max by (job, cluster, namespace, tenant) (candor_tenant_used_bytes >= candor_tenant_quota_bytes)
        labels: {severity: critical}
        annotations:
          summary: "The tenant {{ $labels.tenant }} has used its quota, so its writes are refused"
          description: "Raise the quota: docs/operate/tenants.md, Quotas."

      - alert: CandorTokenExpires
        expr: max by (job, cluster, namespace, tenant, actor) (candor_token_expiry_timestamp_seconds) - time() < 7 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The last token of {{ $labels.actor }} in {{ $labels.tenant }} expires within a week, or has expired"
          description: "Give it a new token, or revoke the old one if it is no longer needed: docs/operate/tenants.md."

      - alert: CandorInternalError
        expr: increase(candor_errors_total{code="INTERNAL"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} hit an internal error"
          description: "Report it with the node's log."

  # Scrape each gateway as job "candor-gateway".
  - name: candor-gateway
    rules:
      - alert: CandorGatewayDown
        expr: up{job="candor-gateway"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The gateway {{ $labels.instance }} is down"
          description: "Start it on the same directory: its journal may have calls that are not recorded yet."

      - alert: CandorGatewayNotRecording
        expr: candor_gateway_not_recording == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Calls through {{ $labels.instance }} do not reach the ledger ({{ $labels.cause }})"
          description: "`candor doctor` and its /readyz say what to do: docs/operate/monitoring.md."

      - alert: CandorGatewayRejecting
        # For failures that are too brief for the rule above, but keep coming back.
        expr: rate(candor_gateway_rejected_total{code="audit_unavailable"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps rejecting calls that it could not record"
          description: "Read its log, and look for elections, slow disks or overload on the nodes."

      - alert: CandorGatewayJournalFilling
        expr: candor_gateway_journal_bytes / candor_gateway_journal_max_bytes > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The journal of {{ $labels.instance }} is more than half full"
          description: "Find out why the ledger does not keep up, or raise `max_journal_bytes`. A full journal rejects all calls."

      - alert: CandorGatewayDeadLetters
        expr: candor_gateway_dead_letters > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The ledger has rejected records of {{ $labels.instance }}"
          description: "Retry or drop them with `candor gateway dead-letters`: docs/guides/journal.md."

      - alert: CandorGatewayTokenExpires
        # The nodes cannot tell which of several tokens a gateway uses.
        expr: 0 < candor_gateway_token_expiry_timestamp_seconds < time() + 7 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The token of {{ $labels.instance }} expires within a week"
          description: "Write a new token to its token file. It needs no restart."

      - alert: CandorGatewayReloadFailed
        expr: candor_gateway_reload_failed == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its new configuration, and would not start with it"
          description: "Its log says what is wrong with the file."

  # Scrape `candor ops anchor` as job "candor-anchor", also where it only makes the backup.
  - name: candor-anchor
    rules:
      - alert: CandorAnchorDown
        expr: up{job="candor-anchor"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is down, so it backs up, time-stamps and hands to witnesses no new entry"
          description: "Start `candor ops anchor`: docs/guides/anchoring.md."

      - alert: CandorDailyAnchorMissing
        # Fires at 01:00 UTC, while most of the day is left to write its anchor. A day in the future
        # comes from a wrong clock, and is not today either.
        expr: |
          (
            time() - candor_anchor_anchored_day_seconds > 25 * 3600
              or candor_anchor_anchored_day_seconds - time() > 300
          ) and on (job, instance) candor_anchor_failures_total{task="daily"}
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Today's anchor has not been written, and every audit reports a missing day
          description: "Read the log of `candor ops anchor`, and repair the bucket or directory before midnight UTC."

      - alert: CandorWitnessSawAnotherHistory
        expr: increase(candor_anchor_submissions_total{outcome=~"ahead|inconsistent"}[10m]) > 2
        labels: {severity: critical}
        annotations:
          summary: "The witness {{ $labels.witness }} has cosigned a history that this ledger does not extend"
          description: "Find out whether the ledger was restored or forked, or the head key stolen: docs/operate/recovery.md."

      - alert: CandorWitnessRefuses
        # The anchor tries again each minute.
        expr: increase(candor_anchor_submissions_total{outcome=~"refused|unknown_key|unknown_log"}[5m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The witness {{ $labels.witness }} does not accept this ledger ({{ $labels.outcome }})"
          description: "Its operator must accept a recovery, or register the head key: docs/guides/anchoring.md, Witnesses."

      - alert: CandorWitnessStuck
        # A witness may ask for a pause of an hour between two attempts.
        expr: |
          increase(candor_anchor_submissions_total{outcome="stuck"}[65m]) > 0
            unless on (job, instance, witness) changes(candor_anchor_witnessed_entries[65m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The witness {{ $labels.witness }} responds, but does not catch up"
          description: "Ask its operator to read its log. A watcher's token may have been revoked, or the nodes may have moved."

      - alert: CandorCheckerPaused
        # For whoever runs a watcher, and scrapes it.
        expr: candor_watch_checker_paused == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The watcher {{ $labels.instance }} does not cosign as a checker, for any tenant"
          description: "Its log names the expiry, and what to do: docs/reference/anchor-and-watcher.md, The watcher and expiry."

      - alert: CandorAnchorFailing
        expr: increase(candor_anchor_failures_total[30m]) > 10
        labels: {severity: warning}
        annotations:
          summary: "The task {{ $labels.task }} of `candor ops anchor` keeps failing"
          description: "Read its log, which names the witness, authority or bucket and the cause."

  # Findings stay open until a person closes them, or their cause is gone: docs/guides/findings.md.
  - name: candor-console
    rules:
      - alert: CandorCheckFailed
        expr: candor_console_findings{kind="check_failed", state="open"} > 0
        labels: {severity: critical}
        annotations:
          summary: "A check of the ledger of {{ $labels.tenant }}, or of its replica, has failed"
          description: "Read the error on the console's page Findings, and resolve the finding once you know its cause."

      - alert: CandorFindingOpen
        expr: candor_console_findings{kind!="check_failed", state="open"} > 0
        labels: {severity: warning}
        annotations:
          summary: "Open findings of the kind {{ $labels.kind }} for {{ $labels.tenant }}: {{ $value }}"
          description: "Give each an owner on the console's page Findings, and resolve it or accept its risk."

      - alert: CandorFindingNeglected
        expr: candor_console_oldest_open_finding_seconds > 14 * 86400
        labels: {severity: critical}
        annotations:
          summary: "A finding of the kind {{ $labels.kind }} for {{ $labels.tenant }} has been open for two weeks"
          description: "Ask its owner, whom the console's page Findings names, to resolve it or accept its risk."

      - alert: CandorWebhookFailing
        # A long queue that is moving is no failure.
        expr: |
          candor_console_webhook_delay_seconds > 900
            and increase(candor_console_webhook_failures_total[65m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "The webhook {{ $labels.webhook }} has not taken a finding for 15 minutes"
          description: "Run `candor findings test`, which prints the error. No message is lost meanwhile."

      - alert: CandorFindingsStale
        expr: |
          abs(time() - candor_console_checked_timestamp_seconds) > 900
            or candor_console_failing_tasks > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The console of {{ $labels.tenant }} may be missing findings"
          description: "Its inbox and its log name the task that fails, or why the replica is behind."

      - alert: CandorConsoleDown
        expr: up{job="candor-console"} == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The console {{ $labels.instance }} is down, so nobody is told of findings"
          description: "Start it again. It then sends what it has missed."

  - name: candor-backup
    rules:
      - alert: CandorBackupBehind
        expr: candor_backup_lag_seconds > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The backup is {{ $value | humanizeDuration }} behind the ledger"
          description: "`candor doctor` and the anchor's log name the cause: docs/operate/backup.md."

      - alert: CandorBackupStalled
        expr: candor_backup_stalled == 1
        labels: {severity: critical}
        annotations:
          summary: "The backup has stalled, and witnesses now get entries that a restore would lose"
          description: "`candor doctor` and the anchor's log name the cause: docs/operate/backup.md."

      - alert: CandorBackupFailing
        expr: candor_backup_failing == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The step {{ $labels.step }} of the backup keeps failing"
          description: "`candor doctor` and the anchor's log name the cause: docs/operate/backup.md."

      # Every backup also reports its times to the nodes. A node forgets them when it restarts, so these rules look
      # back by a day and more. 0 means never.
      - alert: CandorBackupOld
        # `abs`, because a time from a clock that was ahead would silence it. A new cluster gets a day.
        expr: |
          abs(time() - max by (job, cluster, namespace) (max_over_time(candor_backup_created_timestamp_seconds[27h])))
            > 26 * 3600
          and count by (job, cluster, namespace) (count_over_time(candor_backup_created_timestamp_seconds[7d] offset 26h))
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: No backup has succeeded for more than a day
          description: "Check the schedule of `candor backup create`, and read its log: docs/operate/backup.md."

      - alert: CandorBackupUnverified
        # The default of `--verify-every`, and two days.
        expr: |
          abs(time() - max by (job, cluster, namespace) (max_over_time(candor_backup_verified_timestamp_seconds[27h])))
            > 9 * 86400
          and max by (job, cluster, namespace) (max_over_time(candor_backup_created_timestamp_seconds[27h])) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The backup has not been verified for nine days, or ever
          description: "Run `candor backup create` with `--verify-every 7d`: docs/operate/backup.md."

      - alert: CandorBackupNotRehearsed
        # The default of `--rehearse-every`, and two days.
        expr: |
          abs(time() - max by (job, cluster, namespace) (max_over_time(candor_backup_rehearsed_timestamp_seconds[27h])))
            > 32 * 86400
          and max by (job, cluster, namespace) (max_over_time(candor_backup_created_timestamp_seconds[27h])) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: No restore has been tried for 32 days, or ever
          description: "Run `candor backup create` with `--rehearse-every 30d`: docs/operate/backup.md."

      # For the Helm chart's CronJob. It needs kube-state-metrics.
      - alert: CandorBackupMissing
        # Counts from the CronJob's creation until its first success. `abs`, because a time from a
        # clock that was ahead would silence it.
        expr: |
          abs(time() - (
            kube_cronjob_status_last_successful_time{cronjob=~".*candor.*-backup"}
              or kube_cronjob_created{cronjob=~".*candor.*-backup"}
          )) > 26 * 3600
        labels: {severity: warning}
        annotations:
          summary: "No run of {{ $labels.cronjob }} has succeeded for more than a day"
          description: "Read the log of its last Job, and check whether the CronJob is suspended."
