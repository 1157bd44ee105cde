default:
  values: {}
  added: ""
  removed: ""

extended:
  values:
    security:
      clusterName: lake
      superusers: [ann]
      serviceAccounts: {enabled: true}
    properties: {goosefs.security.superusers: bob}
    serviceAccount:
      annotations: {example.com/role: cache}
    rootStore: {uri: 's3://root/', secretName: root-keys}
    namespaces:
      lake: {uri: 's3://lake/', secretName: lake-keys}
    gateway: {enabled: true}
    csi:
      controller: {enabled: true}
  added: |
    CSIDriver csi.goosefs.io has tokenRequests [{audience: goosefs, expirationSeconds: 86400}]
    ClusterRole csi.goosefs.io-provisioner allows {apiGroups: [''], resources: [events], verbs: [create, update, patch]}
    ClusterRole csi.goosefs.io-provisioner allows {apiGroups: [''], resources: [nodes], verbs: [get, list, watch]}
    ClusterRole csi.goosefs.io-provisioner allows {apiGroups: [''], resources: [persistentvolumeclaims], verbs: [get, list, watch, update]}
    ClusterRole csi.goosefs.io-provisioner allows {apiGroups: [''], resources: [persistentvolumes], verbs: [get, list, watch, create, patch, delete]}
    ClusterRole csi.goosefs.io-provisioner allows {apiGroups: [storage.k8s.io], resources: [storageclasses, csinodes], verbs: [get, list, watch]}
    ClusterRoleBinding csi.goosefs.io-provisioner gives ClusterRole csi.goosefs.io-provisioner to {kind: ServiceAccount, name: goosefs-csi-controller, namespace: storage}
    ConfigMap goosefs-admin goosefs.security.tls.cluster.name=lake
    ConfigMap goosefs-client goosefs.security.tls.cluster.name=lake
    ConfigMap goosefs-gateway goosefs.security.superusers=admin,ann,bob
    ConfigMap goosefs-gateway goosefs.security.tls.cluster.name=lake
    ConfigMap goosefs-gateway goosefs.security.tls.mode=require
    ConfigMap goosefs-master goosefs.security.oidc.k8s.audience=goosefs
    ConfigMap goosefs-master goosefs.security.oidc.k8s.groups=k8s_{kubernetes.io/namespace}
    ConfigMap goosefs-master goosefs.security.oidc.k8s.keys.url=https://kubernetes.default.svc/openid/v1/jwks
    ConfigMap goosefs-master goosefs.security.oidc.k8s.user=k8s_{kubernetes.io/namespace}_{kubernetes.io/serviceaccount/name}
    ConfigMap goosefs-master goosefs.security.superusers=admin,ann,bob
    ConfigMap goosefs-master goosefs.security.tls.cluster.name=lake
    ConfigMap goosefs-worker-default goosefs.security.superusers=admin,ann,bob
    ConfigMap goosefs-worker-default goosefs.security.tls.cluster.name=lake
    Deployment goosefs-csi-controller has securityContext {fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch, runAsGroup: 10001, runAsNonRoot: true, runAsUser: 10001, seccompProfile: {type: RuntimeDefault}}
    Deployment goosefs-csi-controller has serviceAccountName goosefs-csi-controller
    Deployment goosefs-csi-controller mounts [tls.crt, tls.key] of the Secret goosefs-admin-tls
    Deployment goosefs-csi-controller runs controller with {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, readOnlyRootFilesystem: true}
    Deployment goosefs-csi-controller runs provisioner with {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, readOnlyRootFilesystem: true}
    Deployment goosefs-gateway has automountServiceAccountToken false
    Deployment goosefs-gateway has securityContext {fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch, runAsGroup: 10001, runAsNonRoot: true, runAsUser: 10001, seccompProfile: {type: RuntimeDefault}}
    Deployment goosefs-gateway mounts [tls.crt, tls.key] of the Secret goosefs-gateway-tls
    Deployment goosefs-gateway runs gateway with {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, readOnlyRootFilesystem: true}
    Job goosefs-await-namespaces has securityContext {fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch, runAsGroup: 10001, runAsNonRoot: true, runAsUser: 10001, seccompProfile: {type: RuntimeDefault}}
    Job goosefs-await-namespaces has serviceAccountName goosefs-namespaces
    Job goosefs-await-namespaces runs await with {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, readOnlyRootFilesystem: true}
    NetworkPolicy goosefs-gateway limits [Ingress] of the release's gateways
    NetworkPolicy goosefs-gateway opens [{port: 9211}] to the release's pods
    NetworkPolicy goosefs-gateway opens [{port: 9211}] to {namespaceSelector: {}}
    Role goosefs-namespaces allows {apiGroups: [''], resourceNames: [root-keys, lake-keys], resources: [secrets], verbs: [get]}
    Service goosefs-gateway exposes [9211] as ClusterIP
    ServiceAccount goosefs-master has example.com/role cache
    ServiceAccount goosefs-worker has example.com/role cache
    StatefulSet goosefs-master mounts all of the Secret root-keys
  removed: |
    ConfigMap goosefs-admin goosefs.security.tls.cluster.name=default
    ConfigMap goosefs-client goosefs.security.tls.cluster.name=default
    ConfigMap goosefs-master goosefs.security.superusers=admin
    ConfigMap goosefs-master goosefs.security.tls.cluster.name=default
    ConfigMap goosefs-worker-default goosefs.security.superusers=admin
    ConfigMap goosefs-worker-default goosefs.security.tls.cluster.name=default

restricted:
  values:
    security:
      certificates: {generate: false}
    nodes: {enabled: false}
    csi: {inlineVolumes: false}
    gateway:
      enabled: true
      service: {type: LoadBalancer}
    networkPolicy:
      clients:
      - podSelector: {}
      monitors: []
      gatewayClients:
      - ipBlock: {cidr: 192.0.2.0/24}
  added: |
    CSIDriver csi.goosefs.io has volumeLifecycleModes [Persistent]
    ConfigMap goosefs-gateway goosefs.security.superusers=admin
    ConfigMap goosefs-gateway goosefs.security.tls.cluster.name=default
    ConfigMap goosefs-gateway goosefs.security.tls.mode=require
    Deployment goosefs-gateway has automountServiceAccountToken false
    Deployment goosefs-gateway has securityContext {fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch, runAsGroup: 10001, runAsNonRoot: true, runAsUser: 10001, seccompProfile: {type: RuntimeDefault}}
    Deployment goosefs-gateway mounts [tls.crt, tls.key] of the Secret goosefs-gateway-tls
    Deployment goosefs-gateway runs gateway with {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, readOnlyRootFilesystem: true}
    NetworkPolicy goosefs-gateway limits [Ingress] of the release's gateways
    NetworkPolicy goosefs-gateway opens [{port: 9211}] to the release's pods
    NetworkPolicy goosefs-gateway opens [{port: 9211}] to {ipBlock: {cidr: 192.0.2.0/24}}
    NetworkPolicy goosefs-master opens [{port: 9200}] to {podSelector: {}}
    NetworkPolicy goosefs-worker opens [{port: 9203}] to {podSelector: {}}
    Service goosefs-gateway exposes [9211] as LoadBalancer
  removed: |
    CSIDriver csi.goosefs.io has volumeLifecycleModes [Persistent, Ephemeral]
    ClusterRole storage:goosefs-nodes allows {apiGroups: [''], resources: [nodes], verbs: [list]}
    ClusterRoleBinding storage:goosefs-nodes gives ClusterRole storage:goosefs-nodes to {kind: ServiceAccount, name: goosefs-nodes, namespace: storage}
    CronJob goosefs-renewal has securityContext {fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch, runAsGroup: 10001, runAsNonRoot: true, runAsUser: 10001, seccompProfile: {type: RuntimeDefault}}
    CronJob goosefs-renewal has serviceAccountName goosefs-renewal
    CronJob goosefs-renewal runs tls with {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, readOnlyRootFilesystem: true}
    Deployment goosefs-nodes has securityContext {fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch, runAsGroup: 10001, runAsNonRoot: true, runAsUser: 10001, seccompProfile: {type: RuntimeDefault}}
    Deployment goosefs-nodes has serviceAccountName goosefs-nodes
    Deployment goosefs-nodes mounts [tls.crt, tls.key] of the Secret goosefs-admin-tls
    Deployment goosefs-nodes runs nodes with {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, readOnlyRootFilesystem: true}
    Job goosefs-credentials runs tls with {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, readOnlyRootFilesystem: true}
    NetworkPolicy goosefs-master opens [{port: 9200}] to {namespaceSelector: {}}
    NetworkPolicy goosefs-master opens [{port: 9201}] to {namespaceSelector: {}}
    NetworkPolicy goosefs-worker opens [{port: 9203}] to {namespaceSelector: {}}
    NetworkPolicy goosefs-worker opens [{port: 9204}] to {namespaceSelector: {}}
    Role goosefs-credentials allows {apiGroups: [''], resourceNames: [goosefs-ca, goosefs-master-tls, goosefs-worker-tls, goosefs-gateway-tls, goosefs-admin-tls, goosefs-metrics-tls], resources: [secrets, configmaps], verbs: [get, create, patch]}
    Role goosefs-nodes allows {apiGroups: [''], resourceNames: [goosefs-nodes], resources: [configmaps], verbs: [get, create, patch]}
    Role goosefs-renewal allows {apiGroups: [''], resourceNames: [goosefs-ca, goosefs-master-tls, goosefs-worker-tls, goosefs-gateway-tls, goosefs-admin-tls, goosefs-metrics-tls], resources: [secrets, configmaps], verbs: [get, create, patch]}
    RoleBinding goosefs-nodes gives Role goosefs-nodes to {kind: ServiceAccount, name: goosefs-nodes, namespace: storage}
    RoleBinding goosefs-renewal gives Role goosefs-renewal to {kind: ServiceAccount, name: goosefs-renewal, namespace: storage}

unsecured:
  values:
    security: {enabled: false}
    csi: {enabled: false}
  added: |
    DaemonSet goosefs-worker-default mounts [secret.key] of the Secret goosefs-cluster-key
    NetworkPolicy goosefs-master opens [{port: 9200}] to {podSelector: {}}
    NetworkPolicy goosefs-worker opens [{port: 9203}] to {podSelector: {}}
  removed: |
    CSIDriver csi.goosefs.io has fsGroupPolicy None
    CSIDriver csi.goosefs.io has volumeLifecycleModes [Persistent, Ephemeral]
    ConfigMap goosefs-admin goosefs.security.tls.cluster.name=default
    ConfigMap goosefs-admin goosefs.security.tls.mode=require
    ConfigMap goosefs-client goosefs.security.tls.cluster.name=default
    ConfigMap goosefs-client goosefs.security.tls.mode=require
    ConfigMap goosefs-master goosefs.security.superusers=admin
    ConfigMap goosefs-master goosefs.security.tls.cluster.name=default
    ConfigMap goosefs-master goosefs.security.tls.mode=require
    ConfigMap goosefs-worker-default goosefs.security.superusers=admin
    ConfigMap goosefs-worker-default goosefs.security.tls.cluster.name=default
    ConfigMap goosefs-worker-default goosefs.security.tls.mode=require
    CronJob goosefs-renewal has securityContext {fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch, runAsGroup: 10001, runAsNonRoot: true, runAsUser: 10001, seccompProfile: {type: RuntimeDefault}}
    CronJob goosefs-renewal has serviceAccountName goosefs-renewal
    CronJob goosefs-renewal runs tls with {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, readOnlyRootFilesystem: true}
    DaemonSet goosefs-csi-mounts has automountServiceAccountToken false
    DaemonSet goosefs-csi-mounts has hostPID true
    DaemonSet goosefs-csi-mounts has securityContext {runAsGroup: 10002, runAsNonRoot: true, runAsUser: 10002, seccompProfile: {type: RuntimeDefault}}
    DaemonSet goosefs-csi-mounts mounts the host's /run/goosefs-csi/csi.goosefs.io
    DaemonSet goosefs-csi-mounts mounts the host's /run/goosefs-sockets/storage/goosefs
    DaemonSet goosefs-csi-mounts runs mounts with {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, readOnlyRootFilesystem: true}
    DaemonSet goosefs-csi-plugin has automountServiceAccountToken false
    DaemonSet goosefs-csi-plugin has hostPID true
    DaemonSet goosefs-csi-plugin has securityContext {runAsGroup: 10002, runAsUser: 0}
    DaemonSet goosefs-csi-plugin mounts the host's /run/goosefs-csi/csi.goosefs.io
    DaemonSet goosefs-csi-plugin mounts the host's /var/lib/kubelet/plugins/csi.goosefs.io
    DaemonSet goosefs-csi-plugin mounts the host's /var/lib/kubelet/plugins_registry
    DaemonSet goosefs-csi-plugin mounts the host's /var/lib/kubelet/pods
    DaemonSet goosefs-csi-plugin runs plugin with {privileged: true, readOnlyRootFilesystem: true}
    DaemonSet goosefs-csi-plugin runs registrar with {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, readOnlyRootFilesystem: true, seccompProfile: {type: RuntimeDefault}}
    DaemonSet goosefs-worker-default mounts [tls.crt, tls.key] of the Secret goosefs-worker-tls
    Deployment goosefs-namespaces mounts [tls.crt, tls.key] of the Secret goosefs-admin-tls
    Deployment goosefs-nodes mounts [tls.crt, tls.key] of the Secret goosefs-admin-tls
    Job goosefs-credentials runs tls with {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, readOnlyRootFilesystem: true}
    NetworkPolicy goosefs-master opens [{port: 9200}] to {namespaceSelector: {}}
    NetworkPolicy goosefs-worker opens [{port: 9203}] to {namespaceSelector: {}}
    Pod goosefs-test mounts [tls.crt, tls.key] of the Secret goosefs-admin-tls
    Role goosefs-credentials allows {apiGroups: [''], resourceNames: [goosefs-ca, goosefs-master-tls, goosefs-worker-tls, goosefs-gateway-tls, goosefs-admin-tls, goosefs-metrics-tls], resources: [secrets, configmaps], verbs: [get, create, patch]}
    Role goosefs-renewal allows {apiGroups: [''], resourceNames: [goosefs-ca, goosefs-master-tls, goosefs-worker-tls, goosefs-gateway-tls, goosefs-admin-tls, goosefs-metrics-tls], resources: [secrets, configmaps], verbs: [get, create, patch]}
    RoleBinding goosefs-renewal gives Role goosefs-renewal to {kind: ServiceAccount, name: goosefs-renewal, namespace: storage}
    StatefulSet goosefs-master mounts [tls.crt, tls.key] of the Secret goosefs-admin-tls
    StatefulSet goosefs-master mounts [tls.crt, tls.key] of the Secret goosefs-master-tls

no-policies:
  values:
    networkPolicy: {enabled: false}
  added: ""
  removed: |
    NetworkPolicy goosefs-master limits [Ingress] of the release's masters
    NetworkPolicy goosefs-master opens [{port: 9200}] to the release's pods
    NetworkPolicy goosefs-master opens [{port: 9200}] to {namespaceSelector: {}}
    NetworkPolicy goosefs-master opens [{port: 9201}] to the release's pods
    NetworkPolicy goosefs-master opens [{port: 9201}] to {namespaceSelector: {}}
    NetworkPolicy goosefs-master opens [{port: 9202}] to the release's masters
    NetworkPolicy goosefs-master opens [{port: 9212}] to the release's workers
    NetworkPolicy goosefs-worker limits [Ingress] of the release's workers
    NetworkPolicy goosefs-worker opens [{port: 9203}] to the release's pods
    NetworkPolicy goosefs-worker opens [{port: 9203}] to {namespaceSelector: {}}
    NetworkPolicy goosefs-worker opens [{port: 9204}] to the release's pods
    NetworkPolicy goosefs-worker opens [{port: 9204}] to {namespaceSelector: {}}
