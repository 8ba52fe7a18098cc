# promtool test rules rules.test.yml: the alerts that compute something fire for the node `bad`, and not for the node `good`.
rule_files: [rules.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'quorate_tls_certificate_expiry_days{job="quorate", instance="good"}', values: 60+0x60 }
      - { series: 'quorate_tls_certificate_expiry_days{job="quorate", instance="bad"}', values: 10+0x60 }
      - { series: 'quorate_auth_login_failures_total{job="quorate", instance="good"}', values: 0+1x60 }
      - { series: 'quorate_auth_login_failures_total{job="quorate", instance="bad"}', values: 0+60x60 }
      - { series: 'quorate_backup_last_success_timestamp_seconds{job="quorate", instance="good"}', values: 0+60x60 }
      - { series: 'quorate_backup_last_success_timestamp_seconds{job="quorate", instance="bad"}', values: 0+0x60 }
      - { series: 'quorate_backup_interval_seconds{job="quorate", instance="good"}', values: 600+0x60 }
      - { series: 'quorate_backup_interval_seconds{job="quorate", instance="bad"}', values: 600+0x60 }
      - { series: 'etcd_mvcc_db_total_size_in_bytes{job="quorate", instance="good"}', values: 50+0x60 }
      - { series: 'etcd_mvcc_db_total_size_in_bytes{job="quorate", instance="bad"}', values: 90+0x60 }
      - { series: 'etcd_server_quota_backend_bytes{job="quorate", instance="good"}', values: 100+0x60 }
      - { series: 'etcd_server_quota_backend_bytes{job="quorate", instance="bad"}', values: 100+0x60 }
      - { series: 'quorate_chain_members{job="quorate", instance="good", keyspace="default"}', values: 2+0x60 }
      - { series: 'quorate_chain_members{job="quorate", instance="bad", keyspace="default"}', values: 1+0x60 }
      - { series: 'quorate_chain_least_copies{job="quorate", instance="good", keyspace="default"}', values: 2+0x60 }
      - { series: 'quorate_chain_least_copies{job="quorate", instance="bad", keyspace="default"}', values: 2+0x60 }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 1h
        exp_samples:
          - { labels: '{alertname="QuorateCertificateExpiresSoon", instance="bad"}', value: 1 }
          - { labels: '{alertname="QuorateChainBelowLeastCopies", instance="bad"}', value: 1 }
          - { labels: '{alertname="QuorateLoginsFailing", instance="bad"}', value: 1 }
          - { labels: '{alertname="QuorateBackupOverdue", instance="bad"}', value: 1 }
          - { labels: '{alertname="QuorateQuotaNearlyUsed", instance="bad"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'quorate_workflow_executions_parked{job="quorate-good", instance="a"}', values: 0+0x10 }
      - { series: 'quorate_workflow_executions_parked{job="quorate-bad", instance="a"}', values: 2+0x10 }
      - { series: 'quorate_workflow_executions_parked{job="quorate-bad", instance="b"}', values: 2+0x10 }
      - { series: 'quorate_workflow_executions_stuck{job="quorate-good", instance="a"}', values: 0+0x10 }
      - { series: 'quorate_workflow_executions_stuck{job="quorate-bad", instance="a"}', values: 1+0x10 }
      - { series: 'quorate_commit_branches_in_doubt{job="quorate-good", instance="a"}', values: 0+0x10 }
      - { series: 'quorate_commit_branches_in_doubt{job="quorate-bad", instance="a"}', values: 0+0x10 }
      - { series: 'quorate_commit_branches_in_doubt{job="quorate-bad", instance="b"}', values: 1+0x10 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="QuorateCompensationParked", job="quorate-bad"}', value: 1 }
          - { labels: '{alertname="QuorateExecutionStuck", job="quorate-bad"}', value: 1 }
          - { labels: '{alertname="QuorateCommitNeedsPerson", job="quorate-bad"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'quorate_workflow_executions_recently_ended{job="quorate", instance="a", machine="good"}', values: 1+0x10 }
      - { series: 'quorate_workflow_executions_recently_failed{job="quorate", instance="a", machine="good"}', values: 1+0x10 }
      - { series: 'quorate_workflow_executions_recently_ended{job="quorate", instance="b", machine="good"}', values: 3+0x10 }
      - { series: 'quorate_workflow_executions_recently_failed{job="quorate", instance="b", machine="good"}', values: 0+0x10 }
      - { series: 'quorate_workflow_executions_recently_ended{job="quorate", instance="a", machine="idle"}', values: 0+0x10 }
      - { series: 'quorate_workflow_executions_recently_failed{job="quorate", instance="a", machine="idle"}', values: 0+0x10 }
      - { series: 'quorate_workflow_executions_recently_ended{job="quorate", instance="a", machine="bad"}', values: 40+0x10 }
      - { series: 'quorate_workflow_executions_recently_failed{job="quorate", instance="a", machine="bad"}', values: 11+0x10 }
      - { series: 'quorate_workflow_queue_age_seconds{job="quorate", instance="a", activity="long"}', values: 0+60x10 }
      - { series: 'quorate_workflow_queue_last_poll_age_seconds{job="quorate", instance="a", activity="long"}', values: 0+60x10 }
      - { series: 'quorate_workflow_queue_last_poll_age_seconds{job="quorate", instance="b", activity="long"}', values: 2+0x10 }
      - { series: 'quorate_workflow_queue_age_seconds{job="quorate", instance="a", activity="empty"}', values: 0+0x10 }
      - { series: 'quorate_workflow_queue_last_poll_age_seconds{job="quorate", instance="a", activity="empty"}', values: 0+60x10 }
      - { series: 'quorate_workflow_queue_age_seconds{job="quorate", instance="a", activity="left"}', values: 0+60x10 }
      - { series: 'quorate_workflow_queue_last_poll_age_seconds{job="quorate", instance="a", activity="left"}', values: 0+60x10 }
      - { series: 'quorate_workflow_queue_age_seconds{job="quorate", instance="a", activity="never"}', values: 0+60x10 }
    promql_expr_test:
      - expr: count by (alertname, machine, activity) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="QuorateWorkflowFailing", machine="bad"}', value: 1 }
          - { labels: '{alertname="QuorateQueueWithoutWorker", activity="left"}', value: 1 }
          - { labels: '{alertname="QuorateQueueWithoutWorker", activity="never"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'quorate_workflow_triggers_failing{job="quorate", instance="a"}', values: 0+0x20 }
      - { series: 'quorate_workflow_triggers_failing{job="quorate", instance="b"}', values: 1+0x20 }
      - { series: 'quorate_workflow_notices_total{job="quorate", audience="bus", outcome="delivered"}', values: 0+5x20 }
      - { series: 'quorate_workflow_notices_total{job="quorate", audience="bus", outcome="failed"}', values: 0 3+0x19 }
      - { series: 'quorate_workflow_notices_total{job="quorate", audience="webhook", outcome="failed"}', values: 0+5x20 }
    promql_expr_test:
      - expr: count by (alertname, audience) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="QuorateTriggerFailing"}', value: 1 }
          - { labels: '{alertname="QuorateNoticesUndelivered", audience="webhook"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'quorate_keyspace_copies_missing{job="quorate", keyspace="good"}', values: 0+0x10 }
      - { series: 'quorate_keyspace_copies_missing{job="quorate", keyspace="bad"}', values: 2+0x10 }
      - { series: 'quorate_keyspace_copies_missing{job="quorate", keyspace="chain"}', values: 1+0x10 }
      - { series: 'quorate_chain_members_missing{job="quorate", keyspace="chain"}', values: 1+0x10 }
    promql_expr_test:
      - expr: count by (alertname, keyspace) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="QuorateKeyspaceShort", keyspace="bad"}', value: 1 }
          - { labels: '{alertname="QuorateChainShort", keyspace="chain"}', value: 1 }
  - interval: 1m
    input_series:
      - { series: 'quorate_node_unfit{job="quorate", node="2", trouble="distance"}', values: 1+0x10 }
      - { series: 'quorate_node_unfit{job="quorate", node="3", trouble="full_disk"}', values: 1+0x10 }
      - { series: 'quorate_links_detoured{job="quorate"}', values: 1+0x10 }
    promql_expr_test:
      - expr: count by (alertname, node) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="QuorateNodeUnfit", node="3"}', value: 1 }
          - { labels: '{alertname="QuorateLinkBroken"}', value: 1 }
