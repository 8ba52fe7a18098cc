{{- /* Helm as the CAs. An upgrade keeps them and all certificates. If a CA's key is gone, a new CA is trusted beside it. */}}
{{- if and (include "quorate.enabled" .) (not .Values.tls.certManager) }}
{{- $name := include "quorate.name" . }}
{{- $days := 3650 }}
{{- range $group, $subjects := include "quorate.certificates" . | fromYaml }}
{{- $ca := dict }}
{{- with (lookup "v1" "Secret" $.Release.Namespace (printf "%s-%s-ca" $name $group)).data }}
{{- $ca = buildCustomCert (get . "tls.crt") (get . "tls.key") }}
{{- else }}
{{- $ca = genCA (printf "%s %s CA" $name $group) $days }}
{{- end }}
{{- $secrets := dict }}
{{- $trusted := "" }}
{{- range $use, $_ := $subjects }}
{{- $_ := set $secrets $use (lookup "v1" "Secret" $.Release.Namespace (printf "%s-%s" $name $use)) }}
{{- $trusted = $trusted | default (dig $use "data" "ca.crt" "" $secrets | b64dec) }}
{{- end }}
{{- if not (contains $ca.Cert $trusted) }}{{ $trusted = print $trusted $ca.Cert }}{{ end }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  {{- include "quorate.metadata" (list $ (printf "-%s-ca" $group)) | nindent 2 }}
data: {{ dict "tls.crt" (b64enc $ca.Cert) "tls.key" (b64enc $ca.Key) | toJson }}
{{- range $use, $subject := $subjects }}
{{- $hosts := ternary (join "," $.Values.tls.hosts) "" (eq $use "server") }}
{{- $files := dig $use "data" dict $secrets }}
{{- if or (not $files) (ne $hosts (dig $use "metadata" "annotations" "quorate/hosts" "" $secrets)) }}
{{- $issued := genSignedCert $subject.commonName ($subject.ipAddresses | default list) ($subject.dnsNames | default list) $days $ca }}
{{- $files = dict "tls.crt" (b64enc $issued.Cert) "tls.key" (b64enc $issued.Key) }}
{{- end }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  {{- include "quorate.metadata" (list $ (printf "-%s" $use)) | nindent 2 }}
  {{- with $hosts }}
  annotations: { quorate/hosts: {{ quote . }} }
  {{- end }}
data: {{ set $files "ca.crt" (b64enc $trusted) | toJson }}
{{- end }}
{{- end }}
{{- end }}
