{{- if and (include "quorate.enabled" .) .Values.proxies.replicas }}
{{- $selector := merge (include "quorate.selector" . | fromYaml) (dict "app.kubernetes.io/component" "proxy") }}
apiVersion: v1
kind: Service
metadata:
  {{- include "quorate.metadata" (list . "-proxy") | nindent 2 }}
  annotations: {{ toJson .Values.proxies.serviceAnnotations }}
spec:
  type: {{ .Values.proxies.serviceType }}
  selector: {{ toJson $selector }}
  ports: {{ toJson .Values.proxies.ports }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "quorate.metadata" (list . "-proxy") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector: { matchLabels: {{ toJson $selector }} }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "quorate.metadata" (list . "-proxy") | nindent 2 }}
spec:
  replicas: {{ int .Values.proxies.replicas }}
  selector: { matchLabels: {{ toJson $selector }} }
  template:
    metadata:
      labels: {{ merge (dict) $selector (.Values.proxies.podLabels | default dict) (.Values.labels | default dict) | toJson }}
      annotations: {{ toJson .Values.proxies.podAnnotations }}
    spec:
      automountServiceAccountToken: false
      # Longer than the 30 s for which a proxy lets open connections go on.
      terminationGracePeriodSeconds: 40
      {{- include "quorate.podSecurity" . | nindent 6 }}
      {{- include "quorate.placement" (list . "proxy" .Values.proxies) | nindent 6 }}
      containers:
        - name: proxy
          {{- include "quorate.container" . | nindent 10 }}
          args:
            - proxy
            - --endpoints={{ include "quorate.endpoint" . }}
            - --admin=:2381
            - --state=/var/lib/quorate/proxy
          env:
            {{- include "quorate.clientVariables" . | nindent 12 }}
          ports:
            - { name: admin, containerPort: 2381 }
          readinessProbe:
            httpGet: { path: /health, port: admin }
            periodSeconds: 2
          resources: {{ toJson .Values.proxies.resources }}
          volumeMounts:
            - { name: state, mountPath: /var/lib/quorate }
            - { name: client, mountPath: /etc/quorate/client, readOnly: true }
      volumes:
        - { name: state, emptyDir: {} }
        - { name: client, secret: { secretName: {{ include "quorate.secret" (list . "proxy") | quote }}, defaultMode: 288 } }
{{- end }}
