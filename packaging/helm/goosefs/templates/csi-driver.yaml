{{- if .Values.csi.enabled }}
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: {{ .Values.csi.driverName }}
  labels:
    {{- include "goosefs.labels" . | nindent 4 }}
spec:
  attachRequired: false
  podInfoOnMount: true
  # The repeated calls carry the current content of each volume's Secret, and its pod's token.
  requiresRepublish: true
  {{- with include "goosefs.audience" . }}
  tokenRequests:
    - audience: {{ quote . }}
      expirationSeconds: {{ $.Values.security.serviceAccounts.tokenSeconds | default 86400 | int }}
  {{- end }}
  # The driver applies fsGroup as a mount option, so the kubelet must not change any owner.
  fsGroupPolicy: None
  volumeLifecycleModes:
    - Persistent
    {{- if .Values.csi.inlineVolumes }}
    - Ephemeral
    {{- end }}
{{- end }}
