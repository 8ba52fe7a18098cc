# docs/operate/kubernetes.md explains the chart.

# With false, the chart makes nothing. A chart that depends on this one can use it as its `condition`.
enabled: true
# Added to all objects and pods.
labels: {}

image:
  # Build it from packaging/container/Containerfile, and push it where your machines can pull it.
  repository: quorate
  # By default the chart's appVersion.
  tag: ""
  # Like sha256:0123…; it replaces the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Like [{ name: my-registry }].
  pullSecrets: []

# The cluster's name; by default that of the StatefulSet. A name that has never been used here begins an empty cluster.
cluster: ""
# The name of another cluster, from whose newest backup a cluster that has never run begins.
restoreFrom: ""
# TOML that is added to the file of every node, like `[bounds]` or `[workflows]`.
config: ""
# Further variables, volumes and mounts of the nodes.
env: []
volumes: []
volumeMounts: []
clusterDomain: cluster.local

# Whether a policy gives pods their user and group. If not, they run as 65532. On OpenShift this counts as true.
assignedUser: false
# Merged into the `securityContext` of all pods.
podSecurityContext: {}

# The Services for clients. Put their outside names into `tls.hosts`.
service:
  type: ClusterIP
  # For the type NodePort; 0 lets Kubernetes choose.
  nodePort: 0
  annotations: {}

# With it, only nodes reach the port for nodes.
networkPolicy:
  enabled: false
  # What else may reach the ports for clients and for metrics, like [{ podSelector: { matchLabels: { app: shop } } }]. Empty is anybody.
  clientsFrom: []
  metricsFrom: []

nodes:
  # At least 3; or 1, which survives no loss, and can grow later.
  replicas: 3
  storage:
    size: 10Gi
    className: ""
  # Helm merges yours with these, so lower the requests together with any limits.
  resources:
    requests: { cpu: 500m, memory: 1Gi }
  nodeSelector: {}
  tolerations: []
  affinity: {}
  podLabels: {}
  podAnnotations: {}
  priorityClassName: ""
  # How long a pod that is scaled away may take to hand over its keyspaces. Any other pod stops within seconds.
  terminationGracePeriodSeconds: 600

# Further nodes that run only workflows. With any, the nodes above run none. Each key of `nodes` can be overridden here.
workflowNodes:
  # 0, or at least 3.
  replicas: 0

zones:
  # Tells each node the zone of its machine. That needs a ClusterRole that may read Nodes.
  fromMachines: true
  # With DoNotSchedule, a pod waits rather than let zones or machines differ by more than one pod.
  whenUnsatisfiable: ScheduleAnyway

tls:
  # Whether clients need a certificate. Without that, anybody who reaches the Service may do anything until you add users.
  clientCertificates: true
  # Each of these users gets a certificate, in the Secret NAME-client-USER.
  users: []
  # Further names and IP addresses at which clients reach the nodes.
  hosts: []
  # Lets cert-manager make and renew the certificates. Its Issuer NAME-clients also signs yours.
  certManager: false
  # Secrets with tls.crt, tls.key and ca.crt. The chart makes those that are not named, for ten years.
  peerSecret: ""
  serverSecret: ""
  clientSecret: ""
  proxySecret: ""
  # 64 hexadecimal digits; by default drawn at the installation.
  gossipKey: ""

backup:
  # Like 30m or 24h.
  interval: 1h
  keep: 24
  # A PersistentVolumeClaim that all nodes can write at once. Or else:
  claim: ""
  s3:
    # Like s3://BUCKET/PREFIX.
    url: ""
    endpoint: ""
    region: us-east-1
    # A Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
    secret: ""

monitoring:
  # A PodMonitor and alerts for the Prometheus Operator, whose resources must exist.
  prometheusOperator: false
  # A ConfigMap with the label by which Grafana's sidecar finds dashboards.
  dashboard: false
  # The labels by which your Prometheus selects them.
  labels: {}

proxies:
  replicas: 0
  serviceType: ClusterIP
  serviceAnnotations: {}
  # Each `targetPort` is one on which a service of Quorate listens.
  ports:
    - { name: http, port: 80, targetPort: 8080 }
  resources:
    requests: { cpu: 250m, memory: 128Mi }
  nodeSelector: {}
  tolerations: []
  affinity: {}
  podLabels: {}
  podAnnotations: {}
  priorityClassName: ""
