# Alerts about JLB for Prometheus. They apply to all jobs whose name begins with `quorate-jlb`.
groups:
  - name: quorate-jlb
    rules:
      - alert: QuorateJlbDown
        expr: up{job=~"quorate-jlb.*"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Prometheus cannot reach the machine {{ $labels.instance }} of JLB. Look at its log."
      - alert: QuorateJlbServiceFailing
        expr: max by (job, service) (quorate_jlb_probe_success{job=~"quorate-jlb.*"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No ingress gets an answer from {{ $labels.service }}. quorate jlb status says why."
      - alert: QuorateJlbProbeFailing
        expr: avg_over_time(quorate_jlb_probe_success{job=~"quorate-jlb.*"}[10m]) < 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Probes of {{ $labels.service }} through {{ $labels.instance }} fail again and again."
      - alert: QuorateJlbNoRoute
        expr: quorate_jlb_announced_addresses{job=~"quorate-jlb.*"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The ingress {{ $labels.instance }} has no route to announce. quorate events --kind jlb says why."
      - alert: QuorateJlbHostUnfit
        expr: max by (job, instance, reason) (quorate_jlb_unfit{job=~"quorate-jlb.*"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The host {{ $labels.instance }} wants no new flows: {{ $labels.reason }}."
      - alert: QuorateJlbPathBroken
        expr: quorate_jlb_detours{job=~"quorate-jlb.*"} > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reaches a peer only through another machine. quorate jlb status names it."
      - alert: QuorateJlbWithoutCluster
        expr: max by (job) (quorate_jlb_amendments{job=~"quorate-jlb.*"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The deputy has changed the fleet, since the cluster has not. A further failure may stop new flows."
      - alert: QuorateJlbKernelFault
        expr: quorate_jlb_faults{job=~"quorate-jlb.*"} > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot set up its routes or programs. quorate jlb status says why."
      - alert: QuorateJlbFlowsRefused
        expr: sum by (job) (rate(quorate_jlb_dropped_packets_total{job=~"quorate-jlb.*", reason=~"refused|unanswered|overflow"}[5m])) > 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Ingresses drop new flows, since no tracker answers or no host has room."
