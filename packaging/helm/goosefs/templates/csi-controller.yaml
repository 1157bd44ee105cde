{{- if and .Values.csi.enabled (.Values.csi.controller).enabled }}
{{- $name := printf "%s-csi-controller" (include "goosefs.fullname" .) }}
{{- $role := printf "%s-provisioner" .Values.csi.driverName }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "goosefs.metadata" (list . "csi-controller") | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $role }}
  labels:
    {{- include "goosefs.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, list, watch, update]
  - apiGroups: [""]
    resources: [events]
    verbs: [create, update, patch]
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, watch]
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses, csinodes]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $role }}
  labels:
    {{- include "goosefs.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "goosefs.metadata" (list . "csi-controller") | nindent 2 }}
spec:
  replicas: 1
  # Only new and deleted claims wait for this pod, and a second one might not fit a full cluster.
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "goosefs.selector" (list . "csi-controller") | nindent 6 }}
  template:
    {{- $annotations := dict "goosefs.io/settings" (include "goosefs.clientSettings" . | sha256sum) }}
    {{- include "goosefs.pod" (list . "csi-controller" .Values.csi.controller $annotations) | nindent 4 }}
      serviceAccountName: {{ $name }}
      containers:
        - name: controller
          {{- include "goosefs.container" (list . .Values.csi.controller) | nindent 10 }}
          args:
            - csi
            - controller
            - --endpoint=/csi/csi.sock
            - --driver-name={{ .Values.csi.driverName }}
            - --health=0.0.0.0:9808
          ports: [{name: web, containerPort: 9808}]
          {{- include "goosefs.probes" . | nindent 10 }}
          volumeMounts:
            - {name: csi, mountPath: /csi}
            {{- include "goosefs.clientMount" . | nindent 12 }}
        - name: provisioner
          image: {{ .Values.csi.provisioner.image | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - --csi-address=/csi/csi.sock
            - --extra-create-metadata
            - --timeout=5m
            - --retry-interval-max=1m
            # The driver has no snapshots, and this account may not read them.
            - --snapshot-orphan-sweep-interval=0
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources: {{ toJson .Values.csi.provisioner.resources }}
          volumeMounts:
            - {name: csi, mountPath: /csi}
      volumes:
        - {name: csi, emptyDir: {medium: Memory}}
        {{- include "goosefs.configVolume" (list . "admin" "admin") | nindent 8 }}
{{- end }}
