{{- $name := include "goosefs.fullname" . }}
{{- range list "master" "worker" }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "goosefs.metadata" (list $ .) | nindent 2 }}
  annotations: {{ toJson $.Values.serviceAccount.annotations }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "goosefs.metadata" (list . "master") | nindent 2 }}
rules:
  # Each master records its first format in an annotation of the key's Secret.
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ $name }}-cluster-key]
    verbs: [get, patch]
  # It also marks its claim, so that a lost key is never replaced.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames:
      {{- include "goosefs.claimNames" . | trim | nindent 6 }}
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "goosefs.metadata" (list . "master") | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-master}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-master, namespace: {{ quote .Release.Namespace }}}
