# The release's image archive is in no registry: push it to yours, and name it here.
image:
  repository: tollgate
  # Empty: the chart's version.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Of three nodes any one may fail, of five any two. More nodes are safer, not faster.
replicas: 3
# Fixed when the cluster is founded.
partitions: 4

# What each node is guaranteed. All rows are in memory: at four fifths of it writes are refused, so that the
# node is not killed. Processors have no limit, for a throttled leader makes every caller wait.
cpu: 2
memoryMiB: 4096

storage:
  size: 50Gi
  # Empty: the default class. Every answer waits for a sync of this disk.
  className: ""

# A Secret of yours with the keys admin-password, monitor-password and monitor-name (which is "monitor").
# Empty: the chart makes one, and keeps it over upgrades.
users:
  secretName: ""

# Secrets of yours with the keys tls.crt, tls.key and ca.crt, as cert-manager writes them. Empty: the chart
# makes them, good for ten years, and keeps them over upgrades. docs/getting-started/installation.md lists the names they need.
tls:
  # For the four ports of clients.
  secretName: ""
  # For the nodes among themselves: whoever has a certificate of its authority may join and gets all data.
  peersSecretName: ""

# true: no users and no TLS. Whoever reaches a pod reads and changes everything.
insecure: false

service:
  type: ClusterIP
  annotations: {}
  # More names by which clients ask, such as a load balancer's.
  names: []

clusterDomain: cluster.local

# Before a pod stops, it hands over and passes calls on for so long, while it is taken out of the Service.
drainSeconds: 5

# More of tollgate.toml: plain keys, dotted keys (limits.connections = 8192), then tables such as [[export]].
# compiled_schemas = true enables the metro example.
extraConfig: ""
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# false lets nodes share a machine, and fail with it: for trials only.
oneNodePerMachine: true
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
podAnnotations: {}

monitoring:
  # These two need the Prometheus operator.
  serviceMonitor: false
  prometheusRule: false
  # A ConfigMap with the board, labelled for Grafana's sidecar.
  grafanaBoard: false
  # Labels by which your Prometheus selects the first two.
  labels: {}
