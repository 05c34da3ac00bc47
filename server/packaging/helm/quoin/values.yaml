# docs/helm.md explains the procedures; values.schema.json refuses unknown keys.

image:
  # Required: where you pushed the image.
  repository: ""
  # Defaults to the chart's appVersion. A digest (sha256:...) takes precedence.
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The number of members. Change it with `helm upgrade`, not with `kubectl scale`.
replicas: 3

# A member whose files are damaged replaces them from the others.
selfRepair: true
# A store that nears its quota compacts history early, and clears its NOSPACE alarm itself.
manageSpace: false

# More flags of the server, without the dashes. null removes a default.
flags:
  auto-compaction-retention: 1h

# Quoin sizes its caches and budgets by the memory limit.
resources:
  requests: {cpu: 250m, memory: 1Gi}
  limits: {memory: 1Gi}

# Each member's volume. A plain upgrade can change neither value.
persistence:
  size: 8Gi
  # null is the default class, and "" is no class.
  storageClass: null
# For a driver that ignores fsGroup: an init container gives each member's volume to its user.
# It runs as root, which the restricted Pod Security Standard forbids.
chownVolumes: false

tls:
  # Where the certificates come from: helm, cert-manager, secrets, or none for plain HTTP.
  # `helm` must read its Secrets back, which Argo CD and `helm template` cannot do.
  source: helm
  # Whether clients need a certificate. Peers always do.
  clientAuth: true
  # With helm or cert-manager: users that get a certificate, in the Secret NAME-client-USER.
  clients: []
  # With helm or cert-manager: more names under which clients reach the members.
  dnsNames: []
  # With cert-manager: the issuer for the client port and the clients, in place of a new CA.
  # Whoever gets the common name root from it is root.
  issuerRef: {}
  # With secrets: their names. Each has tls.crt, tls.key and ca.crt.
  secrets:
    server: ""
    peer: ""
    root: ""

auth:
  # Adds the user root and enables authentication. false leaves the cluster's users as they are.
  enabled: true
  # A Secret with the key `password`. Without one, Helm generates the Secret NAME-root.
  # Required if there is a backup and clients have no certificates.
  existingSecret: ""

encryption:
  # A Secret whose key `key` is a file from `quoinctl encryption new-key`.
  existingSecret: ""

# The continuous backup. A cluster that has lost all volumes restores itself from it.
archive:
  # s3://BUCKET/PREFIX?region=..., or file:///archive/FOLDER with existingClaim.
  url: ""
  # Another cluster's archive, from which this one is founded.
  restoreFrom: ""
  # A Secret with variables such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  existingSecret: ""
  # A ReadWriteMany claim, which every member mounts at /archive. Their user must be able to write
  # to it: most drivers do not apply fsGroup to shared volumes.
  existingClaim: ""

# After most volumes were lost: the Pod, such as quoin-1, that runs alone and drops all other
# members. This can lose writes; follow the steps in docs/helm.md.
forceNewClusterFrom: ""

# A CronJob that saves snapshots to a volume.
backup:
  enabled: false
  schedule: "17 3 * * *"
  # Older snapshots are deleted only if the cluster is proven to continue their history.
  keep: 7
  # A snapshot's file name, from which the first Pod alone starts; see docs/helm.md for the steps.
  restore: ""
  # Without a claim of yours, the chart makes one. 24Gi hold eight snapshots at the default quota.
  existingClaim: ""
  size: 24Gi
  storageClass: null
  # For all containers of the chart that need a shell, which Quoin's image lacks.
  image: busybox:1.37

# Copies a running etcd or Quoin, for a move or as a standby.
follow:
  # The client URLs of all its members.
  endpoints: []
  # A Secret with ca.crt, which verifies them.
  caSecret: ""
  # A Secret with tls.crt and tls.key, if they require a certificate.
  certSecret: ""
  # A Secret with the key `password` of this user, if they require one.
  passwordSecret: ""
  user: root

service:
  type: ClusterIP
  annotations: {}
  # How the Services find the members: by a label that only they have (member), by
  # app.kubernetes.io/name (name), or by the first where that is safe (auto). See docs/helm.md.
  selectBy: auto

# Only members reach the peer port. The lists hold NetworkPolicyPeers; an empty one admits none.
networkPolicy:
  enabled: true
  # The Pods of this namespace. Clients outside the cluster or on the host network need an ipBlock.
  clients:
    - podSelector: {}
  # The Pods of all namespaces.
  metrics:
    - namespaceSelector: {}

# The first two need the Prometheus operator; `labels` are for its selectors.
podMonitor:
  enabled: false
  interval: 30s
  labels: {}
prometheusRule:
  enabled: false
  labels: {}
  # Names of alerts to leave out.
  disabled: []
# A ConfigMap for Grafana's sidecar.
dashboard:
  enabled: false
  labels: {grafana_dashboard: "1"}

# How members are spread over nodes and over zones:
#   exclusive  at most one in each; further members stay Pending
#   even       a second in one only when each has a member; nodes need the topology label
#   preferred  apart where the scheduler can
#   none
spread:
  nodes: even
  zones: preferred
# These three apply to the Jobs too.
nodeSelector: {}
tolerations: []
priorityClassName: ""
nodeAffinity: {}

# Keeps a started member unready until DNS caches have dropped its former address. Otherwise two
# members that restart in a row may not reach each other when the third stops. At least DNS's TTL.
# A single replica does not wait.
readinessDelaySeconds: 30

podDisruptionBudget:
  enabled: true

# The members' account. It has no permissions; annotate it for a cloud's workload identity.
serviceAccount:
  create: true
  name: ""
  annotations: {}

# These meet the restricted Pod Security Standard. OpenShift assigns the three ids: set them to null.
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

# Additions to the members' Pods.
podLabels: {}
podAnnotations: {}
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []

# The Pods of hooks, backups and `helm test`. They decline the sidecars of Istio, Linkerd, Kuma and
# Consul, unless these labels or annotations ask for one.
jobs:
  podLabels: {}
  podAnnotations: {}
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 256Mi}

# NAME, with which all objects' names begin. The default is RELEASE-quoin, or RELEASE if that
# contains "quoin".
fullnameOverride: ""
clusterDomain: cluster.local

# Renders manifests for kubectl that fit any namespace. They have no hooks, so they do not scale.
portable: false
