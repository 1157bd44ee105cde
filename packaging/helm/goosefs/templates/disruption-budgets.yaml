{{- /* Workers need none, because a node drain does not evict the pods of a DaemonSet. */}}
{{- range compact (list "master" (ternary "gateway" "" .Values.gateway.enabled)) }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "goosefs.metadata" (list $ .) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "goosefs.selector" (list $ .) | nindent 6 }}
{{- end }}
