{{- if (.Values.zones).fromNodes }}
{{- $name := include "goosefs.fullname" . }}
{{- $clusterWideName := printf "%s:%s-zones" .Release.Namespace $name }}
# The account of the gateways and the volumes' daemons. Workers have their own.
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "goosefs.metadata" (list . "zones") | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ quote $clusterWideName }}
  labels:
    {{- include "goosefs.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ quote $clusterWideName }}
  labels:
    {{- include "goosefs.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $clusterWideName }}}
subjects:
  {{- range list "worker" "zones" }}
  - {kind: ServiceAccount, name: {{ $name }}-{{ . }}, namespace: {{ quote $.Release.Namespace }}}
  {{- end }}
{{- end }}
