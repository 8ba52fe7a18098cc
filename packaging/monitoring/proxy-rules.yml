# Alerts about proxies for Prometheus. They apply to all jobs whose name begins with `quorate-proxy`.
groups:
  - name: quorate-proxy
    rules:
      - alert: QuorateProxyDown
        expr: up{job=~"quorate-proxy.*"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Prometheus cannot reach the proxy {{ $labels.instance }}. Look at its log."
      - alert: QuorateProxyNoTarget
        expr: sum by (job, instance, service) (quorate_proxy_target_up{job=~"quorate-proxy.*"}) == 0 or sum by (job, instance, service) (rate(quorate_proxy_refused_total{job=~"quorate-proxy.*", reason="no-target"}[2m])) > 0
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.service }} has no target that works at {{ $labels.instance }}. quorate service show {{ $labels.service }} says why."
      - alert: QuorateProxyTargetFailing
        expr: max by (job, service, target) (quorate_proxy_target_failing{job=~"quorate-proxy.*"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The target {{ $labels.target }} of {{ $labels.service }} is down or ejected. Mend it, or remove it."
      - alert: QuorateProxyServerErrors
        expr: sum by (job, service) (rate(quorate_proxy_responses_total{job=~"quorate-proxy.*", code=~"5.."}[5m])) / sum by (job, service) (rate(quorate_proxy_responses_total{job=~"quorate-proxy.*"}[5m])) > 0.05 and sum by (job, service) (rate(quorate_proxy_responses_total{job=~"quorate-proxy.*", code=~"5.."}[5m])) > 0.1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "More than 5 % of the responses of {{ $labels.service }} have a 5xx status. quorate service show {{ $labels.service }} has the errors of each target."
      - alert: QuorateProxyOverloaded
        expr: sum by (job, service) (rate(quorate_proxy_refused_total{job=~"quorate-proxy.*", reason!="no-target"}[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The queue of {{ $labels.service }} refuses requests. Add targets, or raise connections_max."
      - alert: QuorateProxyClientsNearlyUsed
        expr: quorate_proxy_clients{job=~"quorate-proxy.*"} / quorate_proxy_clients_max{job=~"quorate-proxy.*"} > 0.8
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has more than 80 % of the clients that it allows. Raise clients_max and LimitNOFILE, or add a proxy."
      - alert: QuorateProxyCannotAccept
        expr: increase(quorate_proxy_accept_errors_total{job=~"quorate-proxy.*"}[10m]) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has no files or memory left for clients. Raise LimitNOFILE."
      - alert: QuorateProxyLostCluster
        expr: quorate_proxy_follows_cluster{job=~"quorate-proxy.*"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} gets no changes from its cluster, and serves what it knew last. Run quorate status."
      - alert: QuorateProxyCannotStoreServices
        expr: increase(quorate_proxy_state_errors_total{job=~"quorate-proxy.*"}[10m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot store its services, so it could not start while the cluster is away. Give it a folder with --state."
      - alert: QuorateProxyServiceRefused
        expr: quorate_proxy_problems{job=~"quorate-proxy.*"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not serve all services as they are stored. quorate proxy list says why."
      - alert: QuorateProxyFileRefused
        expr: increase(quorate_proxy_configurations_refused_total{job=~"quorate-proxy.*"}[1h]) > 0 unless increase(quorate_proxy_configurations_total{job=~"quorate-proxy.*"}[1h]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has refused its changed file, and could not start with it. Its log says why."
      - alert: QuorateProxyLeaderFlapping
        expr: max by (job, service) (changes(quorate_proxy_election_fence{job=~"quorate-proxy.*"}[15m])) > 6
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The leader of {{ $labels.service }} changes again and again. quorate events says when; a longer --ttl may help."
      - alert: QuorateProxyLogLinesDropped
        expr: increase(quorate_proxy_log_lines_dropped_total{job=~"quorate-proxy.*"}[15m]) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} dropped lines of its access log. Check its disk, or lower access_log_sample."
      - alert: QuorateProxyCertificateExpiresSoon
        expr: (quorate_proxy_certificate_expiry_seconds{job=~"quorate-proxy.*"} > 0) - time() < 14 * 86400 and quorate_proxy_certificate_failing{job=~"quorate-proxy.*"} == 1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.service }} at {{ $labels.instance }} expires within 14 days, and its renewal fails. quorate service show {{ $labels.service }} says why."
      - alert: QuorateProxyCertificateExpires
        expr: quorate_proxy_certificate_expiry_seconds{job=~"quorate-proxy.*"} - time() < 86400
        for: 30m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.service }} has no certificate at {{ $labels.instance }}, or one that expires within a day. quorate service show {{ $labels.service }} says why."
