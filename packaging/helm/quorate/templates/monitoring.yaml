{{- if and (include "quorate.enabled" .) .Values.monitoring.prometheusOperator }}
{{- $job := printf "%s/%s" .Release.Namespace (include "quorate.name" .) }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "quorate.metadata" (list . "") | nindent 2 }}
    {{- range $label, $value := .Values.monitoring.labels }}
    {{- if not (hasKey ($.Values.labels | default dict) $label) }}
    {{ $label }}: {{ quote $value }}
    {{- end }}
    {{- end }}
spec:
  selector: { matchLabels: {{ include "quorate.selector" . | fromYaml | toJson }} }
  # The alerts tell nodes from proxies by the beginning of the job's name.
  podMetricsEndpoints:
    - port: metrics
      relabelings: [{ targetLabel: job, replacement: "quorate/{{ $job }}" }]
    - port: admin
      relabelings: [{ targetLabel: job, replacement: "quorate-proxy/{{ $job }}" }]
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "quorate.metadata" (list . "") | nindent 2 }}
    {{- range $label, $value := .Values.monitoring.labels }}
    {{- if not (hasKey ($.Values.labels | default dict) $label) }}
    {{ $label }}: {{ quote $value }}
    {{- end }}
    {{- end }}
spec:
  groups:
    {{- concat (.Files.Get "files/rules.yml" | fromYaml).groups (.Files.Get "files/proxy-rules.yml" | fromYaml).groups | toYaml | nindent 4 }}
{{- end }}
{{- if and (include "quorate.enabled" .) .Values.monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate.metadata" (list . "-dashboard") | nindent 2 }}
    grafana_dashboard: "1"
data:
  quorate.json: {{ .Files.Get "files/dashboard.json" | toJson }}
{{- end }}
