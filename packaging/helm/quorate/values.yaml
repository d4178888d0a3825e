# docs/operating/kubernetes.md describes how to install, scale, back up and restore.

# Number of nodes. Three tolerate one failure, and five tolerate two.
replicaCount: 3

image:
  repository: quorate
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Name of the StatefulSet and of the Service for clients. Default: derived from the release. It cannot change later.
fullnameOverride: ""
# DNS domain of the Kubernetes cluster. It cannot change later.
clusterDomain: cluster.local
# Use "[::]" in a network with IPv6.
listenAddress: 0.0.0.0

# The same fields as in [[keyspace]]. `default` (etcd clients) and `redis` (Redis clients) exist without being listed.
# They count only for a new cluster. Later, use `quorate keyspace`.
keyspaces: []
#  - {name: catalog, level: sequential}
#  - {name: carts, level: causal, data: redis, select: 1}

# More settings of `quorate serve`, without the dashes.
settings: {}
#  log-format: json
#  auto-compaction-retention: 24h

cluster:
  # A Secret with the key `peer-secret`, which proves that a node belongs to the cluster. Default: generated.
  existingSecret: ""
  # Whether the cluster has started before. A node without data then joins it, and never starts a new one.
  # `helm upgrade` detects this. Set it yourself if you use `helm template`, as Argo CD does.
  existing: false
  # Number of nodes at the first start. 0 means that the chart records it. Set it yourself if you use `helm template`.
  initialMembers: 0
  # Confirms that you have removed the members before you lower replicaCount.
  membersRemoved: false

auth:
  # Turns access control on at the first start, with the user `root`.
  enabled: true
  # A Secret with the key `root-password`. Default: generated.
  existingSecret: ""

tls:
  # TLS for etcd, HTTP and Redis clients. The chart generates a certificate for ten years, unless you choose a source.
  enabled: true
  # A Secret with the keys `tls.crt`, `tls.key` and `ca.crt`.
  existingSecret: ""
  certManager:
    # An issuer that provides `ca.crt`, such as {name: my-ca, kind: ClusterIssuer}.
    issuerRef: {}
  # More DNS names or IP addresses for the certificate, such as those of a load balancer.
  extraNames: []
  # Nodes always use TLS and the peer secret with each other. With `true`, they also verify each other's certificate.
  # Choose this before the first start.
  verifyPeers: false

# A node refuses Redis writes, or evicts keys, at 75% of its memory limit (without a limit: of its request).
# There is no CPU limit, because a throttled leader misses heartbeats.
resources:
  requests: {cpu: 500m, memory: 2Gi}
  limits: {memory: 2Gi}

# The volume of each node. A StatefulSet cannot change these later: edit the PersistentVolumeClaims to resize them.
persistence:
  size: 10Gi
  # Default: the default storage class.
  storageClass: ""

backup:
  enabled: true
  schedule: "15 2 * * *"
  # Number of backups to keep.
  keep: 7
  size: 50Gi
  storageClass: ""
  # A PersistentVolumeClaim to use instead. Do not share it between clusters: each would delete the other's backups.
  existingClaim: ""

# Creates the cluster from a backup. Only for `helm install`.
restore:
  # Name of the backup's directory.
  backup: ""
  # The PersistentVolumeClaim that contains it. Default: the one for the backups of this release.
  claim: ""
  # Raises all revisions, so that they never decrease for clients of the old cluster. 0 keeps them.
  bumpRevision: 1000000000

# Resources of the pods for backups, restores, new members and `helm test`. A restore needs memory for all Redis data.
jobResources:
  requests: {cpu: 100m, memory: 256Mi}

# required, preferred or none
spread:
  # At most one node on each machine.
  machines: required
  # The same number of nodes in each zone. With `required`, machines without a zone label are not used.
  zones: preferred

podDisruptionBudget:
  enabled: true

service:
  type: ClusterIP
  annotations: {}

networkPolicy:
  # Opens the peer port only to the nodes, and the client ports only to `clients`.
  enabled: false
  # Entries for `from` in a NetworkPolicy. Default: all pods in the namespace.
  clients:
    - podSelector: {}

# These need the Prometheus Operator.
monitoring:
  serviceMonitor: false
  prometheusRule: false
  interval: 15s
  # Labels by which your Prometheus selects both.
  labels: {}

# A node is live, but not ready, while it loads its data.
startupProbe: {periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 900}
readinessProbe: {periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 2}
livenessProbe: {periodSeconds: 10, timeoutSeconds: 10, failureThreshold: 6}
terminationGracePeriodSeconds: 60

# For all pods. They meet the Pod Security Standard `restricted`.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
serviceAccountName: ""
priorityClassName: ""
nodeSelector: {}
tolerations: []

# For the pods of the nodes.
nodeAffinity: {}
podLabels: {}
podAnnotations: {}
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
