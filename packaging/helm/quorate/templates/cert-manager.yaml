{{- /* cert-manager as the CAs. Nodes read a renewed certificate without a restart. */}}
{{- if and (include "quorate.enabled" .) .Values.tls.certManager }}
{{- $name := include "quorate.name" . }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "quorate.metadata" (list . "-self-signed") | nindent 2 }}
spec:
  selfSigned: {}
{{- range $group, $subjects := include "quorate.certificates" . | fromYaml }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "quorate.metadata" (list $ (printf "-%s-ca" $group)) | nindent 2 }}
spec:
  isCA: true
  commonName: {{ $name }} {{ $group }}
  duration: 87600h
  privateKey: { rotationPolicy: Never }
  secretName: {{ $name }}-{{ $group }}-ca
  issuerRef: { name: {{ $name }}-self-signed }
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "quorate.metadata" (list $ (printf "-%s" $group)) | nindent 2 }}
spec:
  ca: { secretName: {{ $name }}-{{ $group }}-ca }
{{- range $use, $subject := $subjects }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "quorate.metadata" (list $ (printf "-%s" $use)) | nindent 2 }}
spec:
  {{- toYaml $subject | nindent 2 }}
  usages: [digital signature, key encipherment, client auth{{ if $subject.dnsNames }}, server auth{{ end }}]
  secretName: {{ $name }}-{{ $use }}
  issuerRef: { name: {{ $name }}-{{ $group }} }
{{- end }}
{{- end }}
{{- end }}
