{{/*
The user of the mount daemons, and the group through which they read the plugin's state. It differs from the servers'
user, whose processes the daemons can see.
*/}}
{{- define "goosefs.csi.id" -}}10002{{- end }}

{{/* A driver pod's labels and annotations. Takes (list $ COMPONENT EXTRA_ANNOTATIONS). */}}
{{- define "goosefs.csi.podMetadata" -}}
{{- $csi := (first .).Values.csi }}
{{- $annotations := dict "cluster-autoscaler.kubernetes.io/enable-ds-eviction" "false" -}}
labels: {{ merge (include "goosefs.selector" (slice . 0 2) | fromYaml) ($csi.podLabels | default dict) | toJson }}
annotations: {{ merge (dict) ($csi.podAnnotations | default dict) $annotations (last .) | toJson }}
{{- end }}

{{/* The fields that the pods of both DaemonSets share. */}}
{{- define "goosefs.csi.podSpec" -}}
# A mount must tell its callers apart, and see which of them have been killed.
hostPID: true
automountServiceAccountToken: false
enableServiceLinks: false
priorityClassName: {{ .Values.csi.priorityClassName | quote }}
# A stopping pod waits until the other DaemonSet's pod holds all mounts.
terminationGracePeriodSeconds: {{ .Values.csi.terminationGracePeriodSeconds }}
{{ include "goosefs.nodeSelector" .Values.csi }}
{{- with .Values.csi.affinity }}
affinity: {{ toJson . }}
{{- end }}
tolerations: {{ toJson .Values.csi.tolerations }}
{{ include "goosefs.pullSecrets" . }}
{{- end }}

{{/* The state directory holds credentials, so it is on the node's tmpfs. */}}
{{- define "goosefs.csi.stateVolume" -}}
- name: state
  hostPath:
    path: /run/goosefs-csi/{{ .Values.csi.driverName }}
    type: DirectoryOrCreate
{{- end }}
