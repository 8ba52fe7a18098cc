{{/* The name of the StatefulSet. It is short enough for the labels that Kubernetes makes of it and of its workflow nodes. */}}
{{- define "quorate.name" -}}
{{- $name := ternary .Release.Name (printf "%s-quorate" .Release.Name) (contains "quorate" .Release.Name) -}}
{{- if or (gt (len $name) 42) (not (regexMatch "^[a-z][a-z0-9-]*$" $name)) -}}
{{- fail (printf "%s cannot name pods and Services: use at most 42 letters, digits and dashes, with a letter first" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* Not empty unless the chart is off. `--reuse-values` lacks all values that are newer than the installation, so each may be missing. */}}
{{- define "quorate.enabled" -}}
{{ if ne (toString .Values.enabled) "false" }}true{{ end }}
{{- end -}}

{{- define "quorate.domain" -}}
{{ include "quorate.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "quorate.selector" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "quorate.labels" -}}
{{ include "quorate.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- with omit (.Values.labels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance" }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* The metadata of an object, from the root and the end of its name. */}}
{{- define "quorate.metadata" -}}
{{- $root := index . 0 -}}
name: {{ include "quorate.name" $root }}{{ index . 1 }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "quorate.labels" $root | nindent 2 }}
{{- end -}}

{{/* The name of a Secret with a certificate, from the root and its use. */}}
{{- define "quorate.secret" -}}
{{- $root := index . 0 -}}
{{ get $root.Values.tls (printf "%sSecret" (index . 1)) | default (printf "%s-%s" (include "quorate.name" $root) (index . 1)) }}
{{- end -}}

{{/* The StatefulSets, by component. */}}
{{- define "quorate.sets" -}}
store: {{ merge (dict "suffix" "") .Values.nodes | toJson }}
{{- if .Values.workflowNodes.replicas }}
workflows: {{ mergeOverwrite (deepCopy .Values.nodes) .Values.workflowNodes (dict "suffix" "-workflows") | toJson }}
{{- end }}
{{- end -}}

{{- define "quorate.podSecurity" -}}
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") -}}
{{- if not (or .Values.assignedUser (.Capabilities.APIVersions.Has "security.openshift.io/v1")) -}}
{{- $context = merge $context (dict "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532) -}}
{{- end -}}
enableServiceLinks: false
securityContext: {{ mergeOverwrite $context (.Values.podSecurityContext | default dict) | toJson }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- end -}}

{{- define "quorate.container" -}}
{{- $image := .Values.image -}}
{{- $version := ternary (printf ":%v" (ternary (int64 $image.tag) $image.tag (kindIs "float64" $image.tag) | default .Chart.AppVersion)) (printf "@%s" $image.digest) (empty $image.digest) -}}
image: {{ print $image.repository $version | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end -}}

{{/* The variables with which `quorate` shows the certificate in /etc/quorate/client. */}}
{{- define "quorate.clientVariables" -}}
- { name: ETCDCTL_CACERT, value: /etc/quorate/client/ca.crt }
- { name: ETCDCTL_CERT, value: /etc/quorate/client/tls.crt }
- { name: ETCDCTL_KEY, value: /etc/quorate/client/tls.key }
{{- end -}}

{{/* The address of the Service for clients. */}}
{{- define "quorate.endpoint" -}}
https://{{ include "quorate.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:2379
{{- end -}}

{{/* Where the pods of a component run, from the root, the component and its values. They spread over zones and machines. */}}
{{- define "quorate.placement" -}}
{{- $root := index . 0 -}}
{{- $selector := merge (include "quorate.selector" $root | fromYaml) (dict "app.kubernetes.io/component" (index . 1)) -}}
topologySpreadConstraints:
  {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
  - topologyKey: {{ . }}
    maxSkew: 1
    whenUnsatisfiable: {{ $root.Values.zones.whenUnsatisfiable }}
    labelSelector: { matchLabels: {{ toJson $selector }} }
  {{- end }}
{{- range $key, $value := pick (index . 2) "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
{{- with $value }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The file of the nodes of a component, without its gossip key. */}}
{{- define "quorate.config" -}}
{{- $root := index . 0 -}}
{{- $values := $root.Values -}}
cluster = {{ $values.cluster | default (include "quorate.name" $root) | toJson }}
data = "/var/lib/quorate/data"
listen_client = "[::]:2379"
listen_peer = "[::]:2380"
listen_metrics = ["http://[::]:2381"]
{{- if $values.workflowNodes.replicas }}
roles = [{{ ternary "store" "workflow" (eq (index . 1) "store") | quote }}]
{{- end }}

{{ $values.config }}

[peer_tls]
cert_file = "/etc/quorate/peer/tls.crt"
key_file = "/etc/quorate/peer/tls.key"
trusted_ca_file = "/etc/quorate/peer/ca.crt"

[client_tls]
cert_file = "/etc/quorate/server/tls.crt"
key_file = "/etc/quorate/server/tls.key"
{{- if $values.tls.clientCertificates }}
trusted_ca_file = "/etc/quorate/server/ca.crt"
client_cert_auth = true
{{- end }}
{{- with $values.backup }}
{{- if and .claim .s3.url }}{{ fail "backups go to `backup.claim` or to `backup.s3.url`: name only one" }}{{ end }}
{{- if or .claim .s3.url }}

[backup]
to = {{ .s3.url | default "/var/backups/quorate" | toJson }}
interval_ms = {{ toJson .interval }}
keep = {{ int .keep }}
{{- else if $values.restoreFrom }}{{ fail "`restoreFrom` needs `backup.claim` or `backup.s3.url`, where the backups are" }}
{{- end }}
{{- if .s3.url }}

[backup.s3]
endpoint = {{ required "`backup.s3.url` needs `backup.s3.endpoint`" .s3.endpoint | toJson }}
region = {{ toJson .s3.region }}
{{- end }}
{{- end }}
{{- end -}}
