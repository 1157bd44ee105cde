{{- /* GKE admits pods of these classes only to a namespace whose quota names them. The limit is not meant to be reached. */}}
{{- $classes := list "system-node-critical" "system-cluster-critical" }}
{{- $components := concat (list .Values.master .Values.worker .Values.gateway .Values.jobs) .Values.worker.pools }}
{{- $isNeeded := false }}
{{- range ternary (concat $components (compact (list .Values.csi .Values.csi.controller))) $components .Values.csi.enabled }}
{{- $isNeeded = or $isNeeded (has .priorityClassName $classes) }}
{{- end }}
{{- if and .Values.criticalPodsQuota $isNeeded }}
apiVersion: v1
kind: ResourceQuota
metadata:
  {{- include "goosefs.metadata" (list . "critical-pods") | nindent 2 }}
spec:
  hard: {pods: 1G}
  scopeSelector:
    matchExpressions:
      - {scopeName: PriorityClass, operator: In, values: {{ toJson $classes }}}
{{- end }}
