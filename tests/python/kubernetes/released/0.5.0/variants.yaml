default:
  values: {}
  added: ""
  removed: ""

zones:
  values:
    zones: {fromNodes: true}
    gateway: {enabled: true}
  added: |
    ClusterRole storage:goosefs-zones allows {apiGroups: [''], resources: [nodes], verbs: [get]}
    ClusterRoleBinding storage:goosefs-zones gives ClusterRole storage:goosefs-zones to {kind: ServiceAccount, name: goosefs-worker, namespace: storage}
    ClusterRoleBinding storage:goosefs-zones gives ClusterRole storage:goosefs-zones to {kind: ServiceAccount, name: goosefs-zones, namespace: storage}
    ConfigMap goosefs-gateway goosefs.security.superusers=admin
    ConfigMap goosefs-gateway goosefs.security.tls.cluster.name=default
    ConfigMap goosefs-gateway goosefs.security.tls.mode=require
    DaemonSet goosefs-csi-mounts has serviceAccountName goosefs-zones
    DaemonSet goosefs-csi-mounts runs zone with {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, readOnlyRootFilesystem: true}
    DaemonSet goosefs-worker-default runs zone with {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, readOnlyRootFilesystem: true}
    Deployment goosefs-gateway has automountServiceAccountToken false
    Deployment goosefs-gateway has securityContext {fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch, runAsGroup: 10001, runAsNonRoot: true, runAsUser: 10001, seccompProfile: {type: RuntimeDefault}}
    Deployment goosefs-gateway has serviceAccountName goosefs-zones
    Deployment goosefs-gateway mounts [tls.crt, tls.key] of the Secret goosefs-gateway-tls
    Deployment goosefs-gateway runs gateway with {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, readOnlyRootFilesystem: true}
    Deployment goosefs-gateway runs zone with {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, readOnlyRootFilesystem: true}
    NetworkPolicy goosefs-gateway limits [Ingress] of the release's gateways
    NetworkPolicy goosefs-gateway opens [{port: 9211}] to the release's pods
    NetworkPolicy goosefs-gateway opens [{port: 9211}] to {namespaceSelector: {}}
    Service goosefs-gateway exposes [9211] as ClusterIP
  removed: ""
