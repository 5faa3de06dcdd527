# One release is one site: a data centre, or the witness. See docs/operate/kubernetes.md.
# `tidemark init --kubernetes` writes the values that are marked "from init". Put the others into a
# file of your own, which all sites can share.
#
# Set a default to null to drop it. An unknown key is refused.

# For the `condition` of a parent chart. With false, the chart renders nothing.
enabled: true
# A parent chart's `global` is accepted, and not used.

# From init: the cluster's id, this site's namespace, and those of all sites.
cluster: ""
namespace: ""
siteNamespaces: []
# From init: this centre's nodes, and whether they start from a backup.
nodes: []
restored: false

image:
  # Required: where you have pushed the images, such as registry.example.net/tidemark.
  repository: ""
  # The small image, for the nodes, the witness and the portal. Default: the chart's version.
  tag: ""
  # The Debian-based image, for the jobs. Default: the tag above, followed by -debian.
  jobsTag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []
# More of those. In both lists, an entry is NAME or {name: NAME}.
imagePullSecrets: []

# For every object and pod.
commonLabels: {}
commonAnnotations: {}

# With "required", no two nodes of a centre share a machine, and with "zones" no two share a zone.
# "preferred" is for a trial.
spread: required
# The user and group of every pod. With null, the platform must assign them.
userId: 10001

# The pod settings, down to storageClass. Here they apply to every pod. Write them under `node`,
# `witness`, `portal`, `balancer`, `jobs` or one job for those pods alone: a map then adds to the one
# above it, and anything else replaces it. There, `annotations` also annotates the StatefulSet, the
# Deployment, or the CronJob and its Jobs.
podLabels: {}
podAnnotations: {}
nodeSelector: {}
# Adds to the rules of `spread`.
affinity: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
runtimeClassName: ""
schedulerName: ""
hostAliases: []
dnsConfig: {}
# Overrides userId, but cannot make a pod root or unconfined.
podSecurityContext: {}
# A section's account replaces this one as a whole.
serviceAccount:
  create: false
  # Default, if it is created: tidemark, or for a section a name such as tidemark-jobs-backup.
  name: ""
  annotations: {}
  # Whether the pods get a token for the Kubernetes API. tidemark needs none.
  automount: false
# For the pods' volumes. Empty selects the default class. The storage must honour fsync.
storageClass: ""

# Each node and the witness have a Service. Its type is ClusterIP if the host is a Service's name,
# and LoadBalancer otherwise.
service:
  # Overrides that choice.
  type: ""
  # In a value, HOST stands for the host of the node or the witness.
  annotations: {}

# Who may connect, besides this cluster's own pods in the same Kubernetes cluster. Each entry is the
# name of a namespace, or an address range such as 192.0.2.0/24.
networkPolicy:
  enabled: true
  # The addresses from which the pods of all three sites reach a load balancer.
  sites: []
  # Front ends, back ends and their own load balancers. Nobody else may call the chart's balancer.
  clients: []
  # Operators and scripts. `kubectl port-forward` needs no entry.
  operators: []
  # Prometheus.
  monitoring: []
  # The ingress controller, and proxies that call /forward-auth/, for the portal.
  ingress: []

node:
  storage: 50Gi
  # A node starts one hashing thread for each CPU of its limit, or without one, of its machine. The
  # memory must hold them.
  resources:
    requests: {cpu: 2, memory: 4Gi}
    limits: {cpu: 2, memory: 4Gi}
  # For other files that node.toml names, such as a mail password, a PIN or a hook.
  extraVolumes: []
  extraVolumeMounts: []
  extraEnv: []

witness:
  # From init: the first three.
  enabled: false
  host: ""
  port: 7446
  storage: 1Gi
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {cpu: 1, memory: 256Mi}

portal:
  # From init: the first four.
  enabled: false
  url: ""
  frontEnd: ""
  backEnd: ""
  replicas: 2
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {cpu: 2, memory: 1Gi}
  ingress:
    enabled: false
    className: ""
    # The Secret with the certificate for the portal's public name. Empty selects the controller's own.
    tlsSecret: portal-tls
    annotations: {}
  # For other files that portal.toml names, such as a logo.
  extraVolumes: []
  extraVolumeMounts: []
  extraEnv: []

# HAProxy in each centre, behind the Service `balancer`. It leads to whichever centre is serving.
balancer:
  enabled: false
  # Required: an image with `haproxy` on its PATH, such as registry.example.net/haproxy:2.6.
  image: ""
  replicas: 2
  # For each pod. A connection takes up to 40 KiB of memory, and two open files.
  maxConnections: 4000
  resources:
    requests: {cpu: 100m, memory: 64Mi}
    limits: {cpu: 1, memory: 256Mi}
  service:
    # LoadBalancer, for clients outside this Kubernetes cluster.
    type: ClusterIP
    annotations: {}
# The balancer appends this to names that end in .svc.
clusterDomain: cluster.local

jobs:
  # From init: the zone of the schedules, and each job's `enabled`.
  timeZone: Etc/UTC
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {cpu: 2, memory: 4Gi}
  # Each job gets a volume of size `storage`, unless you name an `existingClaim`. `extraEnv` takes
  # the same settings as under systemd, such as TIDEMARK_BACKUP_KEEP or TIDEMARK_DRILL_FLAGS.
  drill:
    enabled: false
    schedule: "15 3 * * *"
    storage: 20Gi
    existingClaim: ""
    extraVolumes: []
    extraVolumeMounts: []
    extraEnv: []
  backup:
    enabled: false
    schedule: "40 * * * *"
    storage: 20Gi
    existingClaim: ""
    extraVolumes: []
    extraVolumeMounts: []
    extraEnv: []
  # An archive is the only copy of its records, so this job has no default storage. Set `storage`
  # or `existingClaim`, or name a remote in TIDEMARK_ARCHIVE_STORE and TIDEMARK_ARCHIVE_TO.
  archive:
    enabled: false
    schedule: "10 1 * * *"
    storage: ""
    existingClaim: ""
    extraVolumes: []
    extraVolumeMounts: []
    extraEnv: []
  # The restore drill reads a node's key file, so it runs only at a centre. Name the store in
  # TIDEMARK_BACKUP_TO, and the audit records in TIDEMARK_DRILL_FLAGS: docs/runbooks/restore-drill.md
  restore:
    enabled: false
    schedule: "15 4 * * 0"
    storage: 20Gi
    existingClaim: ""
    extraVolumes: []
    extraVolumeMounts: []
    extraEnv: []

# Resources for the Prometheus Operator, in each centre.
monitoring:
  enabled: false
  # The labels by which your Prometheus selects them.
  labels: {}
  # From init: the metrics listeners of both centres' nodes. The balancer finds the nodes here too.
  targets: []
  # The text of alerts.yml. Pass it with --set-file.
  rules: ""
