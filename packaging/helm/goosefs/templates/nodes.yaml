{{- if (.Values.nodes).enabled }}
{{- $nodes := list . "nodes" }}
{{- $name := printf "%s-nodes" (include "goosefs.fullname" .) }}
{{- $clusterWideName := printf "%s:%s" .Release.Namespace $name }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "goosefs.metadata" $nodes | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ quote $clusterWideName }}
  labels:
    {{- include "goosefs.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ quote $clusterWideName }}
  labels:
    {{- include "goosefs.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $clusterWideName }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "goosefs.metadata" $nodes | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}], verbs: [get, create, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "goosefs.metadata" $nodes | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "goosefs.metadata" $nodes | nindent 2 }}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "goosefs.selector" $nodes | nindent 6 }}
  template:
    {{- $annotations := dict "goosefs.io/settings" (include "goosefs.clientSettings" . | sha256sum) }}
    {{- include "goosefs.pod" (list . "nodes" .Values.jobs $annotations) | nindent 4 }}
      serviceAccountName: {{ $name }}
      # The process can be killed at any point.
      terminationGracePeriodSeconds: 1
      containers:
        - name: nodes
          {{- include "goosefs.container" (list . .Values.jobs) | nindent 10 }}
          args:
            {{- include "goosefs.stepArguments" . | nindent 12 }}
            - watch-nodes
            # The leader reads every inode before it forgets a worker.
            - -Dgoosefs.user.network.rpc.timeout=2h
            {{- range .Values.nodes.drainTaints }}
            - {{ printf "--drain-taint=%s" . | quote }}
            {{- end }}
          volumeMounts:
            {{- include "goosefs.clientMount" . | nindent 12 }}
      volumes:
        {{- include "goosefs.configVolume" (list . "admin" "admin") | nindent 8 }}
{{- end }}
