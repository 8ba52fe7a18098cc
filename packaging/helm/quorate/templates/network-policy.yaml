{{- if and (include "quorate.enabled" .) (.Values.networkPolicy).enabled }}
{{- $release := include "quorate.selector" . | fromYaml }}
{{- $nodes := merge (dict "app.kubernetes.io/part-of" "nodes") $release }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "quorate.metadata" (list . "") | nindent 2 }}
spec:
  podSelector: { matchLabels: {{ toJson $nodes }} }
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: 2380, protocol: TCP }, { port: 2380, protocol: UDP }]
      from: [{ podSelector: { matchLabels: {{ toJson $nodes }} } }]
    - ports: [{ port: 2379, protocol: TCP }]
      {{- with .Values.networkPolicy.clientsFrom }}
      from: {{ append . (dict "podSelector" (dict "matchLabels" $release)) | toJson }}
      {{- end }}
    - ports: [{ port: 2381, protocol: TCP }]
      {{- with .Values.networkPolicy.metricsFrom }}
      from: {{ toJson . }}
      {{- end }}
{{- end }}
