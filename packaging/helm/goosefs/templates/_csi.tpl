{{/*
The user of the mount daemons, and the group through which they read the plugin's state. It differs from the servers'
user, whose processes the daemons can see.
*/}}
{{- define "goosefs.csi.id" -}}10002{{- end }}

{{/* The fields that the pods of both DaemonSets share. */}}
{{- define "goosefs.csi.podSpec" -}}
# A mount must tell its callers apart, and see which of them have been killed.
hostPID: true
automountServiceAccountToken: false
enableServiceLinks: false
priorityClassName: {{ .Values.csi.priorityClassName | quote }}
# A stopping pod waits until the other DaemonSet's pod holds all mounts.
terminationGracePeriodSeconds: {{ .Values.csi.terminationGracePeriodSeconds }}
nodeSelector: {{ toJson .Values.csi.nodeSelector }}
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
