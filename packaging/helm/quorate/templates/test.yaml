{{- if include "quorate.enabled" . }}
# `helm test`: a client asks the Service, with the chart's certificate, whether the cluster serves.
apiVersion: v1
kind: Pod
metadata:
  {{- include "quorate.metadata" (list . "-test") | nindent 2 }}
  annotations:
    helm.sh/hook: test
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  {{- include "quorate.podSecurity" . | nindent 2 }}
  containers:
    - name: test
      {{- include "quorate.container" . | nindent 6 }}
      args: [status, "--endpoints={{ include "quorate.endpoint" . }}"]
      env:
        {{- include "quorate.clientVariables" . | nindent 8 }}
      resources:
        requests: { cpu: 10m, memory: 64Mi }
      volumeMounts:
        - { name: client, mountPath: /etc/quorate/client, readOnly: true }
  volumes:
    - { name: client, secret: { secretName: {{ include "quorate.secret" (list . "client") | quote }}, defaultMode: 288 } }
{{- end }}
