{{- if include "quorate.enabled" . }}
{{- $name := include "quorate.name" . }}
{{- $earlier := (lookup "v1" "Secret" .Release.Namespace (printf "%s-config" $name)).data | default dict }}
{{- $key := .Values.tls.gossipKey | default (get $earlier "gossip-key" | b64dec) | default (randBytes 32 | sha256sum) }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "quorate.metadata" (list . "-config") | nindent 2 }}
data:
  gossip-key: {{ b64enc $key }}
  {{- range $component, $_ := include "quorate.sets" . | fromYaml }}
  {{ $component }}.toml: {{ printf "gossip_keys = [%q]\n%s\n" $key (include "quorate.config" (list $ $component)) | b64enc }}
  {{- end }}
---
# Each founder records its first start here, and never founds a cluster of that name again. So this outlives the release, as the volumes do.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate.metadata" (list . "-founders") | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
{{- end }}
