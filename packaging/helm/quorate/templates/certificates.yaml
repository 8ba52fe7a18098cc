{{- /* Nodes and clients have a CA each, so that no client's certificate passes for a node. An upgrade keeps what the installation made. */}}
{{- $name := include "quorate.name" . }}
{{- $days := 3650 }}
{{- $pods := printf "*.%s" (include "quorate.domain" .) }}
{{- $hosts := list $pods "localhost" }}
{{- range $service := list $name (printf "%s-workflows" $name) }}
{{- $within := printf "%s.%s" $service $.Release.Namespace }}
{{- $hosts = concat $hosts (list $service $within (printf "%s.svc" $within) (printf "%s.svc.%s" $within $.Values.clusterDomain)) }}
{{- end }}
{{- if ne (empty .Values.tls.serverSecret) (empty .Values.tls.clientSecret) }}
{{- fail "`tls.serverSecret` and `tls.clientSecret` must trust each other: name both or none" }}
{{- end }}
{{- if and .Values.tls.serverSecret .Values.proxies.replicas (not .Values.tls.proxySecret) }}
{{- fail "with `tls.serverSecret`, the proxies need `tls.proxySecret`" }}
{{- end }}
{{- $groups := dict }}
{{- if not .Values.tls.peerSecret }}
{{- $_ := set $groups "nodes" (dict "peer" (list "node" (list $pods))) }}
{{- end }}
{{- if not .Values.tls.serverSecret }}
{{- $_ := set $groups "clients" (dict "server" (list "server" $hosts) "client" (list "root" nil) "proxy" (list "proxy" nil)) }}
{{- end }}
{{- range $group, $uses := $groups }}
{{- $data := dict }}
{{- range $use, $_ := $uses }}
{{- with (lookup "v1" "Secret" $.Release.Namespace (printf "%s-%s" $name $use)).data }}{{ $_ := set $data $use . }}{{ end }}
{{- end }}
{{- if ne (len $data) (len $uses) }}
{{- $ca := genCA (printf "%s %s" $name $group) $days }}
{{- range $use, $subject := $uses }}
{{- $issued := genSignedCert (first $subject) (ternary (list "127.0.0.1") nil (eq $use "server")) (last $subject) $days $ca }}
{{- $_ := set $data $use (dict "ca.crt" (b64enc $ca.Cert) "tls.crt" (b64enc $issued.Cert) "tls.key" (b64enc $issued.Key)) }}
{{- end }}
{{- end }}
{{- range $use, $files := $data }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  {{- include "quorate.metadata" (list $ (printf "-%s" $use)) | nindent 2 }}
data:
  {{- toYaml $files | nindent 2 }}
{{- end }}
{{- end }}
