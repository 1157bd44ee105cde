{{- if .Values.namespaces }}
{{- $names := keys .Values.namespaces | sortAlpha -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "goosefs.metadata" (list . "namespaces") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 2
  activeDeadlineSeconds: 3600
  template:
    {{- include "goosefs.pod" (list . "namespaces" .Values.jobs (dict)) | nindent 4 }}
      automountServiceAccountToken: false
      restartPolicy: Never
      containers:
        {{- range $index, $name := $names }}
        {{- $namespace := get $.Values.namespaces $name }}
        - name: namespace-{{ $index }}
          {{- include "goosefs.container" (list $ $.Values.jobs) | nindent 10 }}
            - {name: NAME, value: {{ quote $name }}}
            - {name: READ_ONLY, value: {{ $namespace.readOnly | default false | quote }}}
            {{- range list "uri" "owner" "group" "mode" "writePolicy" "readPolicy" "freshness" }}
            - {name: {{ snakecase . | upper }}, value: {{ get $namespace . | replace "$" "$$" | quote }}}
            {{- end }}
          {{- include "goosefs.script" (list $ "apply-namespace") | nindent 10 }}
            {{- range $key, $value := $namespace.attributes }}
            - {{ printf "--attribute=%s=%s" $key (include "goosefs.text" $value) | replace "$" "$$" | quote }}
            {{- end }}
            {{- if $namespace.secretName }}
            - --secret-file=/secrets
            {{- end }}
          volumeMounts:
            {{- include "goosefs.clientMount" $ | nindent 12 }}
            {{- if $namespace.secretName }}
            - {name: secret-{{ $index }}, mountPath: /secrets, readOnly: true}
            {{- end }}
        {{- end }}
      volumes:
        {{- include "goosefs.configVolume" (list . "admin" "admin") | nindent 8 }}
        {{- range $index, $name := $names }}
        {{- $namespace := get $.Values.namespaces $name }}
        {{- if $namespace.secretName }}
        - name: secret-{{ $index }}
          secret:
            {{- include "goosefs.storeSecret" $namespace | nindent 12 }}
        {{- end }}
        {{- end }}
{{- end }}
