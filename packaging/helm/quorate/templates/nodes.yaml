{{- if include "quorate.enabled" . }}
{{- $name := include "quorate.name" . }}
{{- $workflows := lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-workflows" $name) }}
{{- if and $workflows (not .Values.workflowNodes.replicas) }}
{{- fail (printf "the pods of %s hold the workflows, and would end without handing them over: keep `workflowNodes.replicas` at 3 or more" $workflows.metadata.name) }}
{{- end }}
{{- $isAlone := eq (int .Values.nodes.replicas) 1 }}
{{- if and $isAlone (gt (int (dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" .Release.Namespace $name))) 1) }}
{{- fail "one pod has no majority of the present ones: keep `nodes.replicas` at 3 or more, or restore a backup into a new installation" }}
{{- end }}
{{- if and $isAlone .Values.workflowNodes.replicas }}
{{- fail "`workflowNodes` needs `nodes.replicas` of 3 or more" }}
{{- end }}
# Gives each pod its name, also before it is ready and while it hands over its keyspaces.
apiVersion: v1
kind: Service
metadata:
  {{- include "quorate.metadata" (list . "-nodes") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "quorate.selector" . | nindent 4 }}
    app.kubernetes.io/part-of: nodes
  ports:
    - { name: clients, port: 2379 }
    - { name: nodes, port: 2380 }
{{- range $component, $set := include "quorate.sets" . | fromYaml }}
{{- $selector := merge (include "quorate.selector" $ | fromYaml) (dict "app.kubernetes.io/component" $component) }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "quorate.metadata" (list $ $set.suffix) | nindent 2 }}
  annotations: {{ toJson ($.Values.service).annotations }}
spec:
  type: {{ ($.Values.service).type | default "ClusterIP" }}
  selector: {{ toJson $selector }}
  ports:
    - name: clients
      port: 2379
      {{- if and ($.Values.service).nodePort (not $set.suffix) }}
      nodePort: {{ int $.Values.service.nodePort }}
      {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "quorate.metadata" (list $ $set.suffix) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector: { matchLabels: {{ toJson $selector }} }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "quorate.metadata" (list $ $set.suffix) | nindent 2 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ int $set.replicas }}
  # No founder is ready before another one has started.
  podManagementPolicy: Parallel
  # Readiness speaks of the default keyspace. This leaves time for the others.
  minReadySeconds: 10
  selector: { matchLabels: {{ toJson $selector }} }
  template:
    metadata:
      labels: {{ merge (dict "app.kubernetes.io/part-of" "nodes") $selector ($set.podLabels | default dict) ($.Values.labels | default dict) | toJson }}
      annotations: {{ merge (dict "checksum/config" (include "quorate.config" (list $ $component) | sha256sum)) $set.podAnnotations | toJson }}
    spec:
      serviceAccountName: {{ $name }}
      terminationGracePeriodSeconds: {{ int $set.terminationGracePeriodSeconds }}
      {{- include "quorate.podSecurity" $ | nindent 6 }}
      {{- include "quorate.placement" (list $ $component $set) | nindent 6 }}
      containers:
        - name: quorate
          {{- include "quorate.container" $ | nindent 10 }}
          args:
            - serve
            - --config=/etc/quorate/config/{{ $component }}.toml
            - --stateful-set={{ $name }}
            - --domain={{ include "quorate.domain" $ }}
            {{- if $isAlone }}
            - --begin-alone
            {{- end }}
            {{- with $.Values.restoreFrom }}
            - {{ printf "--restore-from=%s" . | quote }}
            {{- end }}
          env:
            {{- if $.Values.zones.fromMachines }}
            - { name: QUORATE_KUBERNETES_NODE, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            {{- end }}
            # For `kubectl exec POD -- quorate status`.
            - { name: QUORATE_ENDPOINTS, value: "https://localhost:2379" }
            {{- include "quorate.clientVariables" $ | nindent 12 }}
            {{- range $.Values.env }}
            - {{ toJson . }}
            {{- end }}
          {{- with $.Values.backup.s3.secret }}
          envFrom:
            - secretRef: { name: {{ quote . }} }
          {{- end }}
          ports:
            - { name: clients, containerPort: 2379 }
            - { name: nodes, containerPort: 2380 }
            - { name: metrics, containerPort: 2381 }
          # A pod opens no port while it waits for its number or restores a backup.
          startupProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 2
            failureThreshold: 5400
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: "/readyz?spare=true", port: metrics }
            periodSeconds: 2
            timeoutSeconds: 5
          resources: {{ toJson $set.resources }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorate }
            {{- range list "config" "peer" "server" "client" }}
            - { name: {{ . }}, mountPath: /etc/quorate/{{ . }}, readOnly: true }
            {{- end }}
            {{- if $.Values.backup.claim }}
            - { name: backups, mountPath: /var/backups/quorate }
            {{- end }}
            {{- range $.Values.volumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - { name: config, secret: { secretName: {{ $name }}-config, defaultMode: 288 } }
        {{- range list "peer" "server" "client" }}
        - { name: {{ . }}, secret: { secretName: {{ include "quorate.secret" (list $ .) | quote }}, defaultMode: 288 } }
        {{- end }}
        {{- with $.Values.backup.claim }}
        - { name: backups, persistentVolumeClaim: { claimName: {{ quote . }} } }
        {{- end }}
        {{- range $.Values.volumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: {{ quote $set.storage.size }} } }
        {{- with $set.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
{{- end }}
{{- end }}
