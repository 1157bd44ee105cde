apiVersion: v1
kind: Pod
metadata:
  {{- include "goosefs.metadata" (list . "test") | nindent 2 }}
    {{- with .Values.jobs.podLabels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  annotations: {{ merge (dict "helm.sh/hook" "test") (.Values.jobs.podAnnotations | default dict) | toJson }}
spec:
  {{- include "goosefs.podSpec" (list . .Values.jobs) | nindent 2 }}
  automountServiceAccountToken: false
  restartPolicy: Never
  activeDeadlineSeconds: 280
  containers:
    - name: read
      {{- include "goosefs.container" (list . .Values.jobs) | nindent 6 }}
      {{- include "goosefs.script" (list . "test-read") | nindent 6 }}
      volumeMounts:
        {{- include "goosefs.clientMount" . | nindent 8 }}
  volumes:
    {{- include "goosefs.configVolume" (list . "admin" "admin") | nindent 4 }}
