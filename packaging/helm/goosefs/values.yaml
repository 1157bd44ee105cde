# The manual is docs/operate/kubernetes.md. GooseFS sizes, such as 10GB, are in powers of 1024.

image:
  # `./x image` builds it. Push it to your registry, or load it into every node.
  repository: localhost/goosefs
  tag: ""  # default: the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: []  # names of Secrets

# These two are part of the masters' addresses, and cannot change after the installation.
fullnameOverride: ""
clusterDomain: cluster.local

# Settings of all servers, from docs/reference/settings.md. They are stored in a ConfigMap, so put no credentials here.
properties: {}

security:
  # Require TLS and authentication. Without them, any pod that reaches a server can act as any user.
  enabled: true
  # The cluster's name in certificates. Clusters that share a CA need different names.
  clusterName: default
  # Users with all permissions, in addition to `admin`.
  superusers: []
  serviceAccounts:
    # Let every pod in Kubernetes log in as the user k8s_NAMESPACE_ACCOUNT, in the group k8s_NAMESPACE.
    enabled: false
    audience: goosefs
    # The lifetime of a volume's token. About a fifth of it is left at each renewal, to outlast an API server's outage.
    tokenSeconds: 86400
  certificates:
    # Issue the certificates at each installation and upgrade, and renew them from a CronJob. If false, you supply them.
    generate: true
    days: 365
    renewalSchedule: "17 3 * * *"
    # Further names for HTTPS, such as that of a load balancer.
    masterHosts: []
    gatewayHosts: []

# The store behind /, which also receives backups. Its URI cannot change after the installation. By default it is an empty
# read-only directory, so that files can be written only in namespaces.
rootStore:
  uri: ""
  attributes: {}
  # A Secret whose keys are property names, such as s3a.accessKeyId and s3a.secretKey.
  secretName: ""
  # If its keys have other names, the key of each property.
  secretKeys: {}

# Namespaces to create or update. Removing a permission or policy restores its earlier value. Removing an entry does so for
# all of them, and deletes nothing.
namespaces: {}
#  lake:
#    uri: s3://bucket/prefix
#    attributes: {goosefs.underfs.s3.region: eu-west-1}
#    secretName: lake-keys
#    secretKeys: {s3a.accessKeyId: AWS_ACCESS_KEY_ID, s3a.secretKey: AWS_SECRET_ACCESS_KEY}
#    owner: alice  # by default, only superusers may enter
#    group: analytics
#    mode: "0750"
#    readOnly: false
#    writePolicy: CACHE_THROUGH
#    readPolicy: CACHE
#    freshness: 10min
#    load: [train, models/base]  # paths in the namespace to cache after each installation and upgrade; / is all of it

# Volumes that every master and worker mounts at /mnt/NAME, such as a shared file system or a store's CA.
storeVolumes: {}
#  nas: {nfs: {server: nas.example.com, path: /export}}

serviceAccount:
  # Annotations of the masters' and workers' accounts, for example to give them a cloud role.
  annotations: {}

# Create the ResourceQuota without which GKE refuses pods of the system-critical priority classes.
criticalPodsQuota: true

# On OpenShift, set the three ids to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

# master, worker, gateway, jobs and csi.controller all accept resources, env, nodeSelector, tolerations, affinity,
# topologySpreadConstraints, priorityClassName, podLabels and podAnnotations.

master:
  # 1, 3 or 5. It cannot change after the installation, except by restoring a backup.
  replicas: 3
  storage:
    size: 20Gi
    className: ""  # default: the cluster's default class
  # A backup to restore once, onto empty volumes: a URI in the root store, or a file in one of the storeVolumes.
  restoreFrom: ""
  properties: {}
  resources:
    requests: {cpu: 100m, memory: 1Gi}
    limits: {memory: 4Gi}

worker:
  # Each pool is a DaemonSet, whose values are merged over those of `worker`. Let the pools select different nodes.
  # A pool's name is part of its directories, so drain its workers before you rename or remove it.
  pools:
    - name: default
  # The directory on each node for the worker's own state, and for tiers without `paths`.
  hostPath: /var/lib/goosefs-kubernetes
  # Cache tiers, fastest first. The quota applies to each path. A MEM tier counts against the memory limit.
  tiers:
    - {medium: SSD, quota: 10GB}
  #  - {medium: HDD, quota: 4TB, paths: [/mnt/disk1, /mnt/disk2]}
  # The longest time for which a stopping worker finishes its uploads and serves its clients.
  drainSeconds: 300
  maxUnavailable: 1
  properties: {}
  # A memory limit also limits the page cache that serves warm reads.
  resources:
    requests: {cpu: 100m, memory: 1Gi}

# A pod that drains the workers of leaving nodes, and forgets those of deleted ones. It has the settings of `jobs`, and a
# ClusterRole to list nodes.
nodes:
  enabled: true
  # The keys of the taints that announce a node's removal. The last one is that of `kubectl cordon` and `kubectl drain`.
  drainTaints: [ToBeDeletedByClusterAutoscaler, karpenter.sh/disrupted, node.kubernetes.io/unschedulable]

zones:
  # Give workers, gateways and volumes the zone in their node's label topology.kubernetes.io/zone. This adds a ClusterRole
  # to get nodes. See docs/operate/zones.md.
  fromNodes: false

# The S3 gateway.
gateway:
  enabled: false
  replicas: 2
  service:
    type: ClusterIP
    annotations: {}
  properties: {}
  resources:
    requests: {cpu: 100m, memory: 512Mi}
    limits: {memory: 2Gi}

# The pods that create the credentials and manage the namespaces, and that of `helm test`.
jobs:
  resources:
    requests: {cpu: 10m, memory: 32Mi}
    limits: {memory: 256Mi}

# Each list holds NetworkPolicy peers. The release's own pods, and thus all CSI volumes, are always admitted.
networkPolicy:
  enabled: true
  # Direct clients of the masters and workers. Default: all pods, or without security those in the release's namespace.
  # clients: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: training}}}]
  # Clients of the S3 gateway, and readers of its metrics. Default: all pods. Add an ipBlock for clients outside Kubernetes.
  gatewayClients: [{namespaceSelector: {}}]
  # Readers of the metrics and the web UI.
  monitors: [{namespaceSelector: {}}]

# Objects for the Prometheus Operator.
monitoring:
  podMonitors: false
  alerts: false
  interval: 30s
  # Labels by which your Prometheus selects these objects.
  labels: {}

csi:
  enabled: true
  # The name is cluster-wide, so a second release needs another one.
  driverName: csi.goosefs.io
  kubeletDir: /var/lib/kubelet
  # Whether pods may declare volumes themselves.
  inlineVolumes: true
  # Limits the different claims in use on a node, and the inline volumes of one pod.
  maxVolumesPerNode: 64
  priorityClassName: system-node-critical
  nodeSelector: {}
  affinity: {}
  podLabels: {}
  podAnnotations: {}
  tolerations: [{operator: Exists}]
  terminationGracePeriodSeconds: 600
  registrar:
    image: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.15.0
    resources:
      requests: {cpu: 5m, memory: 16Mi}
  plugin:
    resources:
      requests: {cpu: 10m, memory: 32Mi}
  mounts:
    # The memory of each volume's daemon.
    memoryBudget: 256MB
    # Client settings of all volumes.
    properties: {}
    # Without requests, an upgrade starts the new pod beside the old one, even on a full node. With any request it stops
    # the old pod first, and volumes pause until the new one runs.
    resources:
      requests: {cpu: "0", memory: "0"}
  # Dynamic provisioning for StorageClasses that name the driver.
  controller:
    enabled: false
    resources:
      requests: {cpu: 10m, memory: 32Mi}
  provisioner:
    image: registry.k8s.io/sig-storage/csi-provisioner:v6.3.0
    resources:
      requests: {cpu: 10m, memory: 64Mi}
