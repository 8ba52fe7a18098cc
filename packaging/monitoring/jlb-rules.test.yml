# promtool test rules jlb-rules.test.yml: each alert fires for the job that ends with `bad`, and not for the one that ends with `good`.
# The alerts for nodes are loaded too, since none of them may fire for a machine of JLB.
rule_files: [jlb-rules.yml, rules.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="quorate-jlb-good", instance="a"}', values: 1+0x60 }
      - { series: 'up{job="quorate-jlb-bad", instance="a"}', values: 0+0x60 }
      - { series: 'quorate_jlb_probe_success{job="quorate-jlb-good", instance="a", service="s"}', values: 1+0x60 }
      - { series: 'quorate_jlb_probe_success{job="quorate-jlb-bad", instance="a", service="s"}', values: 0+0x60 }
      - { series: 'quorate_jlb_announced_addresses{job="quorate-jlb-good", instance="a"}', values: 1+0x60 }
      - { series: 'quorate_jlb_announced_addresses{job="quorate-jlb-bad", instance="a"}', values: 0+0x60 }
      - { series: 'quorate_jlb_unfit{job="quorate-jlb-good", instance="a", service="s", reason="queue"}', values: 1 1 stale }
      - { series: 'quorate_jlb_unfit{job="quorate-jlb-bad", instance="a", service="s", reason="queue"}', values: 1+0x60 }
      - { series: 'quorate_jlb_detours{job="quorate-jlb-good", instance="a"}', values: 0+0x60 }
      - { series: 'quorate_jlb_detours{job="quorate-jlb-bad", instance="a"}', values: 1+0x60 }
      - { series: 'quorate_jlb_amendments{job="quorate-jlb-good", instance="a"}', values: 0+0x60 }
      - { series: 'quorate_jlb_amendments{job="quorate-jlb-bad", instance="a"}', values: 2+0x60 }
      - { series: 'quorate_jlb_faults{job="quorate-jlb-good", instance="a"}', values: 0+0x60 }
      - { series: 'quorate_jlb_faults{job="quorate-jlb-bad", instance="a"}', values: 1+0x60 }
      - { series: 'quorate_jlb_dropped_packets_total{job="quorate-jlb-good", instance="a", reason="refused"}', values: 5+0x60 }
      - { series: 'quorate_jlb_dropped_packets_total{job="quorate-jlb-bad", instance="a", reason="refused"}', values: 0+600x60 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="QuorateJlbDown", job="quorate-jlb-bad"}', value: 1 }
          - { labels: '{alertname="QuorateJlbServiceFailing", job="quorate-jlb-bad"}', value: 1 }
          - { labels: '{alertname="QuorateJlbProbeFailing", job="quorate-jlb-bad"}', value: 1 }
          - { labels: '{alertname="QuorateJlbNoRoute", job="quorate-jlb-bad"}', value: 1 }
          - { labels: '{alertname="QuorateJlbHostUnfit", job="quorate-jlb-bad"}', value: 1 }
          - { labels: '{alertname="QuorateJlbPathBroken", job="quorate-jlb-bad"}', value: 1 }
          - { labels: '{alertname="QuorateJlbWithoutCluster", job="quorate-jlb-bad"}', value: 1 }
          - { labels: '{alertname="QuorateJlbKernelFault", job="quorate-jlb-bad"}', value: 1 }
          - { labels: '{alertname="QuorateJlbFlowsRefused", job="quorate-jlb-bad"}', value: 1 }
