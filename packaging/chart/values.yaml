# The image is not in a public registry. Push the release's image archive to your registry and set it here.
image:
  repository: tollgate
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Number of nodes: 1, 3 or 5. Three nodes tolerate one failure and five tolerate two. Every node stores all
# data, so adding nodes does not increase throughput.
replicas: 3
# Number of partitions. Changing it later requires `tollgate restore --partitions`.
partitions: 4

# Resource requests per node. All rows are stored in memory, and a node rejects writes at 80% of memoryMiB to
# avoid being OOM-killed. There is no CPU limit, because throttling the leader would delay every client.
cpu: 2
memoryMiB: 4096

storage:
  size: 50Gi
  # Leave empty for the default storage class. Choose a low-latency disk, because commits wait for a sync.
  className: ""

# An existing Secret with the keys admin-password, monitor-password and monitor-name (set to "monitor"). If
# empty, the chart generates a Secret and preserves it across upgrades.
users:
  secretName: ""

# Existing Secrets with the keys tls.crt, tls.key and ca.crt, as created by cert-manager. See
# docs/getting-started/installation.md for the required DNS names. If empty, the chart generates certificates
# that are valid for ten years and preserves them across upgrades.
tls:
  # Certificate for the four client ports.
  secretName: ""
  # Certificate for traffic between nodes. Anyone with a certificate from the same CA can join the cluster and
  # read all data.
  peersSecretName: ""

# Disables authentication and TLS. Anyone who can reach a pod can then read and modify all data.
insecure: false

service:
  type: ClusterIP
  annotations: {}
  # Additional DNS names that clients connect to, such as the name of a load balancer.
  names: []

clusterDomain: cluster.local

# Before a pod stops, it transfers leadership and forwards calls for this many seconds while Kubernetes
# removes it from the Service.
drainSeconds: 5

# Text appended to tollgate.toml. Put plain and dotted keys (limits.connections = 8192) before tables such as
# [[export]]. Set compiled_schemas = true to enable the metro example.
extraConfig: ""
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# Schedules each pod on a different machine. Disable this only for testing, because one machine failure could
# then stop several nodes.
oneNodePerMachine: true
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}

# The identity with which pods access object storage. See docs/operations/object-storage.md.
serviceAccount:
  create: true
  # Defaults to the name of the StatefulSet, or to the namespace's default account if create is false.
  name: ""
  annotations: {}

monitoring:
  # The ServiceMonitor and PrometheusRule require the Prometheus Operator.
  serviceMonitor: false
  prometheusRule: false
  # Creates a ConfigMap with the Grafana dashboard, labeled for discovery by the Grafana sidecar.
  grafanaBoard: false
  # Labels that your Prometheus uses to select the ServiceMonitor and PrometheusRule.
  labels: {}
