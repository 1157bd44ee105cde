clusterDomain: cluster.local
criticalPodsQuota: true
csi:
  affinity: {}
  controller:
    enabled: false
    resources:
      requests: {cpu: 10m, memory: 32Mi}
  driverName: csi.goosefs.io
  enabled: true
  inlineVolumes: true
  kubeletDir: /var/lib/kubelet
  maxVolumesPerNode: 64
  mounts:
    memoryBudget: 256MB
    properties: {}
    resources:
      requests: {cpu: '0', memory: '0'}
  nodeSelector: {}
  plugin:
    resources:
      requests: {cpu: 10m, memory: 32Mi}
  podAnnotations: {}
  podLabels: {}
  priorityClassName: system-node-critical
  provisioner:
    image: registry.k8s.io/sig-storage/csi-provisioner:v6.3.0
    resources:
      requests: {cpu: 10m, memory: 64Mi}
  registrar:
    image: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.15.0
    resources:
      requests: {cpu: 5m, memory: 16Mi}
  terminationGracePeriodSeconds: 600
  tolerations:
  - {operator: Exists}
fullnameOverride: ''
gateway:
  enabled: false
  properties: {}
  replicas: 2
  resources:
    limits: {memory: 2Gi}
    requests: {cpu: 100m, memory: 512Mi}
  service:
    annotations: {}
    type: ClusterIP
image:
  pullPolicy: IfNotPresent
  pullSecrets: []
  repository: localhost/goosefs
  tag: ''
jobs:
  resources:
    limits: {memory: 256Mi}
    requests: {cpu: 10m, memory: 32Mi}
master:
  properties: {}
  replicas: 3
  resources:
    limits: {memory: 4Gi}
    requests: {cpu: 100m, memory: 1Gi}
  restoreFrom: ''
  storage: {className: '', size: 20Gi}
monitoring:
  alerts: false
  interval: 30s
  labels: {}
  podMonitors: false
namespaces: {}
networkPolicy:
  enabled: true
  gatewayClients:
  - namespaceSelector: {}
  monitors:
  - namespaceSelector: {}
nodes:
  drainTaints: [ToBeDeletedByClusterAutoscaler, karpenter.sh/disrupted, node.kubernetes.io/unschedulable]
  enabled: true
podSecurityContext:
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  runAsGroup: 10001
  runAsNonRoot: true
  runAsUser: 10001
  seccompProfile: {type: RuntimeDefault}
properties: {}
rootStore:
  attributes: {}
  secretKeys: {}
  secretName: ''
  uri: ''
security:
  certificates:
    days: 365
    gatewayHosts: []
    generate: true
    masterHosts: []
    renewalSchedule: 17 3 * * *
  clusterName: default
  enabled: true
  serviceAccounts: {audience: goosefs, enabled: false, tokenSeconds: 86400}
  superusers: []
serviceAccount:
  annotations: {}
storeVolumes: {}
worker:
  drainSeconds: 300
  hostPath: /var/lib/goosefs-kubernetes
  maxUnavailable: 1
  pools:
  - {name: default}
  properties: {}
  resources:
    requests: {cpu: 100m, memory: 1Gi}
  tiers:
  - {medium: SSD, quota: 10GB}
zones: {fromNodes: false}
