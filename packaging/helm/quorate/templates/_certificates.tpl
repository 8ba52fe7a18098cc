{{/*
The certificates that the chart makes: for each CA, the subjects by the ends of their Secrets' names.
Nodes and clients have a CA each, so that no client's certificate passes for a node.
*/}}
{{- define "quorate.certificates" -}}
{{- $name := include "quorate.name" . }}
{{- $tls := .Values.tls }}
{{- if ne (empty $tls.serverSecret) (empty $tls.clientSecret) }}
{{- fail "`tls.serverSecret` and `tls.clientSecret` must trust each other: name both or none" }}
{{- end }}
{{- if and $tls.serverSecret .Values.proxies.replicas (not $tls.proxySecret) }}
{{- fail "with `tls.serverSecret`, the proxies need `tls.proxySecret`" }}
{{- end }}
{{- if and $tls.serverSecret (or $tls.users $tls.hosts) }}
{{- fail "with `tls.serverSecret`, your own CA makes the certificates: leave out `tls.users` and `tls.hosts`" }}
{{- end }}
{{- range $use := list "peer" "server" }}
{{- with lookup "v1" "Secret" $.Release.Namespace (printf "%s-%s" $name $use) }}
{{- $isOfCertManager := hasKey (.metadata.annotations | default dict) "cert-manager.io/certificate-name" }}
{{- if and (not (get $tls (printf "%sSecret" $use))) (ne $isOfCertManager (not (empty $tls.certManager))) }}
{{- fail "`tls.certManager` cannot change in an installation: nodes and clients would not trust the new CAs" }}
{{- end }}
{{- end }}
{{- end }}
{{- $pods := printf "*.%s" (include "quorate.domain" .) }}
{{- $hosts := list $pods "localhost" }}
{{- range $service := list $name (printf "%s-workflows" $name) }}
{{- $within := printf "%s.%s" $service $.Release.Namespace }}
{{- $hosts = concat $hosts (list $service $within (printf "%s.svc" $within) (printf "%s.svc.%s" $within $.Values.clusterDomain)) }}
{{- end }}
{{- $addresses := list "127.0.0.1" "::1" }}
{{- range $tls.hosts }}
{{- if regexMatch "^[0-9.]+$|:" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $hosts = append $hosts . }}{{ end }}
{{- end }}
{{- if not $tls.peerSecret }}
nodes:
  peer: { commonName: node, dnsNames: [{{ quote $pods }}] }
{{- end }}
{{- if not $tls.serverSecret }}
clients:
  server: { commonName: server, dnsNames: {{ toJson $hosts }}, ipAddresses: {{ toJson $addresses }} }
  client: { commonName: root }
  proxy: { commonName: proxy }
  {{- range $tls.users }}
  client-{{ . }}: { commonName: {{ quote . }} }
  {{- end }}
{{- end }}
{{- end -}}
