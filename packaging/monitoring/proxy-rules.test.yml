# promtool test rules proxy-rules.test.yml: each alert fires for the job that ends with `bad`, and not for the one that ends with `good`.
# The alerts for nodes are loaded too, since none of them may fire for a proxy.
rule_files: [proxy-rules.yml, rules.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="quorate-proxy-good", instance="a"}', values: 1+0x60 }
      - { series: 'up{job="quorate-proxy-bad", instance="a"}', values: 0+0x60 }
      - { series: 'quorate_proxy_target_up{job="quorate-proxy-good", instance="a", service="web", target="a:1"}', values: 0+0x60 }
      - { series: 'quorate_proxy_target_up{job="quorate-proxy-bad", instance="a", service="web", target="a:1"}', values: 0+0x60 }
      - { series: 'quorate_proxy_target_up{job="quorate-proxy-good", instance="a", service="web", target="b:1"}', values: 1+0x60 }
      - { series: 'quorate_proxy_target_up{job="quorate-proxy-bad", instance="a", service="web", target="b:1"}', values: 0+0x60 }
      - { series: 'quorate_proxy_target_failing{job="quorate-proxy-good", instance="a", service="web", target="a:1"}', values: 0+0x60 }
      - { series: 'quorate_proxy_target_failing{job="quorate-proxy-bad", instance="a", service="web", target="a:1"}', values: 1+0x60 }
      - { series: 'quorate_proxy_responses_total{job="quorate-proxy-good", instance="a", service="web", code="200"}', values: 0+6000x60 }
      - { series: 'quorate_proxy_responses_total{job="quorate-proxy-bad", instance="a", service="web", code="200"}', values: 0+600x60 }
      - { series: 'quorate_proxy_responses_total{job="quorate-proxy-good", instance="a", service="web", code="404"}', values: 0+6000x60 }
      - { series: 'quorate_proxy_responses_total{job="quorate-proxy-bad", instance="a", service="web", code="404"}', values: 0+0x60 }
      - { series: 'quorate_proxy_responses_total{job="quorate-proxy-good", instance="a", service="web", code="502"}', values: 0+60x60 }
      - { series: 'quorate_proxy_responses_total{job="quorate-proxy-bad", instance="a", service="web", code="502"}', values: 0+60x60 }
      - { series: 'quorate_proxy_responses_total{job="quorate-proxy-good", instance="a", service="quiet", code="500"}', values: 0+1x60 }
      - { series: 'quorate_proxy_responses_total{job="quorate-proxy-bad", instance="a", service="quiet", code="500"}', values: 0+1x60 }
      - { series: 'quorate_proxy_refused_total{job="quorate-proxy-good", instance="a", service="web", reason="full"}', values: 7+0x60 }
      - { series: 'quorate_proxy_refused_total{job="quorate-proxy-bad", instance="a", service="web", reason="full"}', values: 0+60x60 }
      - { series: 'quorate_proxy_clients{job="quorate-proxy-good", instance="a"}', values: 50+0x60 }
      - { series: 'quorate_proxy_clients{job="quorate-proxy-bad", instance="a"}', values: 90+0x60 }
      - { series: 'quorate_proxy_clients_max{job="quorate-proxy-good", instance="a"}', values: 100+0x60 }
      - { series: 'quorate_proxy_clients_max{job="quorate-proxy-bad", instance="a"}', values: 100+0x60 }
      - { series: 'quorate_proxy_accept_errors_total{job="quorate-proxy-good", instance="a"}', values: 3+0x60 }
      - { series: 'quorate_proxy_accept_errors_total{job="quorate-proxy-bad", instance="a"}', values: 0+1x60 }
      - { series: 'quorate_proxy_follows_cluster{job="quorate-proxy-good", instance="a"}', values: 1+0x57 0 0 0 }
      - { series: 'quorate_proxy_follows_cluster{job="quorate-proxy-bad", instance="a"}', values: 0+0x60 }
      - { series: 'quorate_proxy_state_errors_total{job="quorate-proxy-good", instance="a"}', values: 1+0x60 }
      - { series: 'quorate_proxy_state_errors_total{job="quorate-proxy-bad", instance="a"}', values: 0+30x60 }
      - { series: 'quorate_proxy_problems{job="quorate-proxy-good", instance="a"}', values: 0+0x60 }
      - { series: 'quorate_proxy_problems{job="quorate-proxy-bad", instance="a"}', values: 1+0x60 }
      - { series: 'quorate_proxy_configurations_refused_total{job="quorate-proxy-good", instance="a"}', values: 0+0x30 1+0x29 }
      - { series: 'quorate_proxy_configurations_refused_total{job="quorate-proxy-bad", instance="a"}', values: 0+0x30 1+0x29 }
      - { series: 'quorate_proxy_configurations_total{job="quorate-proxy-good", instance="a"}', values: 1+0x40 2+0x19 }
      - { series: 'quorate_proxy_configurations_total{job="quorate-proxy-bad", instance="a"}', values: 1+0x60 }
      - { series: 'quorate_proxy_election_fence{job="quorate-proxy-good", instance="a", service="web"}', values: 5+0x50 0 9+0x8 }
      - { series: 'quorate_proxy_election_fence{job="quorate-proxy-bad", instance="a", service="web"}', values: 5+1x60 }
      - { series: 'quorate_proxy_log_lines_dropped_total{job="quorate-proxy-good", instance="a"}', values: 0+0x60 }
      - { series: 'quorate_proxy_log_lines_dropped_total{job="quorate-proxy-bad", instance="a"}', values: 0+1x60 }
      - { series: 'quorate_proxy_certificate_expiry_seconds{job="quorate-proxy-good", instance="a", service="web"}', values: 400000+0x60 }
      - { series: 'quorate_proxy_certificate_expiry_seconds{job="quorate-proxy-bad", instance="a", service="web"}', values: 50000+0x60 }
      - { series: 'quorate_proxy_certificate_failing{job="quorate-proxy-good", instance="a", service="web"}', values: 0+0x60 }
      - { series: 'quorate_proxy_certificate_failing{job="quorate-proxy-bad", instance="a", service="web"}', values: 1+0x60 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 1h
        exp_samples:
          - { labels: '{alertname="QuorateProxyDown", job="quorate-proxy-bad"}', value: 1 }
          - { labels: '{alertname="QuorateProxyNoTarget", job="quorate-proxy-bad"}', value: 1 }
          - { labels: '{alertname="QuorateProxyTargetFailing", job="quorate-proxy-bad"}', value: 1 }
          - { labels: '{alertname="QuorateProxyServerErrors", job="quorate-proxy-bad"}', value: 1 }
          - { labels: '{alertname="QuorateProxyOverloaded", job="quorate-proxy-bad"}', value: 1 }
          - { labels: '{alertname="QuorateProxyClientsNearlyUsed", job="quorate-proxy-bad"}', value: 1 }
          - { labels: '{alertname="QuorateProxyCannotAccept", job="quorate-proxy-bad"}', value: 1 }
          - { labels: '{alertname="QuorateProxyLostCluster", job="quorate-proxy-bad"}', value: 1 }
          - { labels: '{alertname="QuorateProxyCannotStoreServices", job="quorate-proxy-bad"}', value: 1 }
          - { labels: '{alertname="QuorateProxyServiceRefused", job="quorate-proxy-bad"}', value: 1 }
          - { labels: '{alertname="QuorateProxyFileRefused", job="quorate-proxy-bad"}', value: 1 }
          - { labels: '{alertname="QuorateProxyLeaderFlapping", job="quorate-proxy-bad"}', value: 1 }
          - { labels: '{alertname="QuorateProxyLogLinesDropped", job="quorate-proxy-bad"}', value: 1 }
          - { labels: '{alertname="QuorateProxyCertificateExpiresSoon", job="quorate-proxy-bad"}', value: 1 }
          - { labels: '{alertname="QuorateProxyCertificateExpires", job="quorate-proxy-bad"}', value: 1 }
  # A service that has lost all its registered targets has no series of targets.
  - interval: 1m
    input_series:
      - { series: 'quorate_proxy_refused_total{job="quorate-proxy", instance="a", service="unused", reason="no-target"}', values: 4+0x10 }
      - { series: 'quorate_proxy_refused_total{job="quorate-proxy", instance="a", service="web", reason="no-target"}', values: 0+60x10 }
    promql_expr_test:
      - expr: count by (alertname, service) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="QuorateProxyNoTarget", service="web"}', value: 1 }
