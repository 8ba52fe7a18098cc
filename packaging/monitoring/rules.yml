# Alerts for Prometheus. They apply to all jobs whose name begins with `quorate`, except those of proxies: see proxy-rules.yml.
groups:
  - name: quorate
    rules:
      - alert: QuorateNodeDown
        expr: up{job=~"quorate.*", job!~"quorate-(proxy|jlb).*"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Prometheus cannot reach {{ $labels.instance }}. Look at its log with journalctl -u quorate."
      - alert: QuorateNoLeader
        expr: etcd_server_has_leader{job=~"quorate.*"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} reaches no node that orders writes. Run quorate node list."
      - alert: QuorateMemberDead
        expr: quorate_gossip_members{job=~"quorate.*", standing="dead"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} considers another node dead. Start that node, or remove it."
      - alert: QuorateNodeUnfit
        expr: max by (job, node, trouble) (quorate_node_unfit{job=~"quorate.*", trouble!~"stopping|distance"}) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Work does not get through node {{ $labels.node }}: {{ $labels.trouble }}. quorate status says what to do."
      - alert: QuorateLinkBroken
        expr: max by (job) (quorate_links_detoured{job=~"quorate.*"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Some nodes of {{ $labels.job }} reach each other only through a third one. quorate status names them."
      - alert: QuorateChainShort
        expr: max by (job, keyspace) (quorate_chain_members_missing{job=~"quorate.*"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The chain of {{ $labels.keyspace }} lacks a member, so the next failure may stop its writes. Run quorate chain show."
      - alert: QuorateKeyspaceShort
        expr: max by (job, keyspace) (quorate_keyspace_copies_missing{job=~"quorate.*"}) > 0 unless max by (job, keyspace) (quorate_chain_members_missing) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Keyspace {{ $labels.keyspace }} has fewer copies than it should have: a node is down, or a restore has left it on one node. Run quorate status."
      - alert: QuorateChainBelowLeastCopies
        expr: quorate_chain_members{job=~"quorate.*"} < quorate_chain_least_copies{job=~"quorate.*"}
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The chain of {{ $labels.keyspace }} has fewer live members than its least copies, so writes may wait. Run quorate chain show, and start or add a node."
      - alert: QuorateNotServing
        expr: quorate_chain_trouble{job=~"quorate.*"} == 1 or quorate_keyspace_trouble{job=~"quorate.*"} == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Something keeps {{ $labels.instance }} from serving a keyspace. Its log says what."
      - alert: QuorateLogFull
        expr: quorate_wal_full{job=~"quorate.*"} == 1 or quorate_keyspace_wal_full{job=~"quorate.*"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no room for writes. Free disk space, or delete keys and compact."
      - alert: QuorateQuotaNearlyUsed
        expr: etcd_mvcc_db_total_size_in_bytes{job=~"quorate.*"} / etcd_server_quota_backend_bytes{job=~"quorate.*"} > 0.8
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses more than 80 % of its quota. Compact, or raise quota_bytes."
      - alert: QuorateSlowDisk
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~"quorate.*"}[5m])) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Syncs on {{ $labels.instance }} take more than 0.5 s. Writes wait for them where a chain cannot do without it. Replace the disk."
      - alert: QuorateRequestsFailing
        expr: rate(etcd_server_proposals_failed_total{job=~"quorate.*"}[5m]) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is overloaded or cut off, and fails requests. Run quorate status."
      - alert: QuorateFilesNearlyUsed
        expr: process_open_fds{job=~"quorate.*"} / process_max_fds{job=~"quorate.*"} > 0.8
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is running out of files. Raise LimitNOFILE, or close idle clients."
      - alert: QuorateCertificateExpiresSoon
        expr: quorate_tls_certificate_expiry_days{job=~"quorate.*"} < 14 or quorate_peer_certificate_expiry_days{job=~"quorate.*"} < 14
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within 14 days. Replace it."
      - alert: QuorateCertificateExpires
        expr: quorate_tls_certificate_expiry_days{job=~"quorate.*"} < 2 or quorate_peer_certificate_expiry_days{job=~"quorate.*"} < 2
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within 2 days. Replace it now."
      - alert: QuorateCertificateNotReloaded
        expr: quorate_tls_reload_failing{job=~"quorate.*"} == 1 or increase(quorate_peer_tls_reload_failures_total{job=~"quorate.*"}[30m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} could not use new certificate files. Its log says why."
      - alert: QuorateGossipUnprotected
        expr: quorate_gossip_key_is_public{job=~"quorate.*"} == 1 and quorate_peer_tls_required{job=~"quorate.*"} == 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses TLS between nodes, but anybody can forge its gossip. Set gossip_keys."
      - alert: QuorateLoginsFailing
        expr: rate(quorate_auth_login_failures_total{job=~"quorate.*"}[5m]) > 0.2
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Logins keep failing at {{ $labels.instance }}. Its audit log has the users and addresses."
      - alert: QuorateAuditLinesDropped
        expr: increase(quorate_audit_lines_dropped_total{job=~"quorate.*"}[15m]) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} dropped lines of its audit log. Check its disk, and who causes so many lines."
      - alert: QuorateWorkflowFailing
        expr: sum by (job, machine, region, account) (quorate_workflow_executions_recently_failed{job=~"quorate.*"}) / sum by (job, machine, region, account) (quorate_workflow_executions_recently_ended{job=~"quorate.*"}) > 0.25
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the recent executions of the workflow {{ $labels.machine }} have failed or timed out. `quorate workflow list {{ $labels.machine }}` has them."
      - alert: QuorateQueueWithoutWorker
        expr: max by (job, activity, region, account) (quorate_workflow_queue_age_seconds{job=~"quorate.*"}) > 300 unless min by (job, activity, region, account) (quorate_workflow_queue_last_poll_age_seconds{job=~"quorate.*"}) < 300
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Tasks of the activity {{ $labels.activity }} have waited for {{ $value | humanizeDuration }}, and no worker asks for one. Start a worker in the region {{ $labels.region }}."
      - alert: QuorateTriggerFailing
        expr: max by (job) (quorate_workflow_triggers_failing{job=~"quorate.*"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} triggers start no execution. `quorate workflow trigger list MACHINE` and the log say why."
      - alert: QuorateNoticesUndelivered
        expr: sum by (job, audience) (increase(quorate_workflow_notices_total{job=~"quorate.*", outcome!="delivered"}[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Status events or spans do not reach the {{ $labels.audience }}. The log says why."
      - alert: QuorateCompensationParked
        expr: max by (job) (quorate_workflow_executions_parked{job=~"quorate.*"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} executions of {{ $labels.job }} are parked and wait for a person. `quorate workflow list --status parked` says why, and what to do."
      - alert: QuorateExecutionStuck
        expr: max by (job) (quorate_workflow_executions_stuck{job=~"quorate.*"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} executions of {{ $labels.job }} make no progress. `quorate workflow list --status stuck` says what they wait for."
      - alert: QuorateCommitNeedsPerson
        expr: max by (job) (quorate_commit_branches_in_doubt{job=~"quorate.*"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} branches of transactions of {{ $labels.job }} wait for a person, and may hold locks. `quorate commit list` says why."
      - alert: QuorateBackupFailing
        expr: increase(quorate_backup_failures_total{job=~"quorate.*"}[1h]) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A backup of {{ $labels.instance }} failed. Its log says why."
      - alert: QuorateBackupIncomplete
        expr: max by (job) (quorate_backup_last_lacking_keyspaces{job=~"quorate.*"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The newest backup of {{ $labels.job }} lacks {{ $value }} keyspaces. `quorate events --kind backup.incomplete` names them."
      - alert: QuorateBackupOverdue
        expr: time() - quorate_backup_last_success_timestamp_seconds{job=~"quorate.*"} > 2 * quorate_backup_interval_seconds{job=~"quorate.*"}
        for: 30m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has made no backup for two intervals. Its log says why."
      - alert: QuorateNoBackups
        expr: count by (job) (up{job=~"quorate.*", job!~"quorate-(proxy|jlb).*"}) unless count by (job) (quorate_backup_interval_seconds)
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "No running node of {{ $labels.job }} makes backups. Add [backup] to a node's configuration."
