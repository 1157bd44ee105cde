{{- /*
Jobs create the keys, so that rendering is repeatable, no key enters Helm's history, and `helm uninstall` deletes none.
The hook `credentials` runs before each installation, upgrade and rollback, and the CronJob `renewal` in between.
*/}}
{{- define "goosefs.issueCertificates" -}}
{{- $name := include "goosefs.fullname" . }}
{{- $certificates := .Values.security.certificates }}
{{- $gateway := printf "%s-gateway.%s" $name .Release.Namespace }}
{{- $masterHosts := list (include "goosefs.masterDomain" .) (printf "*.%s" (include "goosefs.masterDomain" .)) }}
{{- $gatewayHosts := list (printf "%s-gateway" $name) $gateway (printf "%s.svc" $gateway) (printf "%s.svc.%s" $gateway .Values.clusterDomain) -}}
- name: tls
  {{- include "goosefs.container" (list . .Values.jobs) | nindent 2 }}
  args:
    {{- include "goosefs.stepArguments" . | nindent 4 }}
    - issue-certificates
    - -Dgoosefs.security.tls.cluster.name={{ .Values.security.clusterName }}
    - --days={{ $certificates.days }}
    {{- $hosts := dict "master" (concat $masterHosts $certificates.masterHosts) "gateway" (concat $gatewayHosts $certificates.gatewayHosts) }}
    {{- range $holder, $names := $hosts }}
    {{- range append $names "localhost" }}
    - {{ printf "--host=%s=%s" $holder . | quote }}
    {{- end }}
    {{- end }}
{{- end }}

{{- define "goosefs.credentialsPod" -}}
{{ include "goosefs.pod" (list . "credentials" .Values.jobs (dict)) }}
  serviceAccountName: {{ include "goosefs.fullname" . }}-credentials
  restartPolicy: Never
  containers:
    - name: key
      {{- include "goosefs.container" (list . .Values.jobs) | nindent 6 }}
      args:
        {{- include "goosefs.stepArguments" . | nindent 8 }}
        - create-key
        - {{ printf "--root-store=%s" (include "goosefs.rootUri" .) | replace "$" "$$" | quote }}
      volumeMounts:
        - {name: tmp, mountPath: /tmp}
    {{- if and .Values.security.enabled .Values.security.certificates.generate }}
    {{- include "goosefs.issueCertificates" . | nindent 4 }}
    {{- end }}
  volumes:
    - {name: tmp, emptyDir: {medium: Memory}}
{{- end }}

{{- $name := include "goosefs.fullname" . }}
{{- $issues := and .Values.security.enabled .Values.security.certificates.generate }}
{{- $events := "pre-install,pre-upgrade,pre-rollback" }}
{{- $hook := dict "helm.sh/hook" $events "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- range $job := compact (list "credentials" (ternary "renewal" "" $issues)) }}
{{- $annotations := ternary $hook (dict) (eq $job "credentials") | toJson }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "goosefs.metadata" (list $ $job) | nindent 2 }}
  annotations: {{ $annotations }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "goosefs.metadata" (list $ $job) | nindent 2 }}
  annotations: {{ $annotations }}
rules:
  {{- if eq $job "credentials" }}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ $name }}-cluster-key]
    verbs: [get, create, patch]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames:
      {{- include "goosefs.claimNames" $ | trim | nindent 6 }}
    verbs: [get]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $name }}-installed]
    verbs: [get]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $name }}-state]
    verbs: [get, create, patch]
  {{- end }}
  {{- if $issues }}
  - apiGroups: [""]
    resources: [secrets, configmaps]
    resourceNames:
      - {{ $name }}-ca
      {{- range list "master" "worker" "gateway" "admin" "metrics" }}
      - {{ $name }}-{{ . }}-tls
      {{- end }}
    verbs: [get, create, patch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "goosefs.metadata" (list $ $job) | nindent 2 }}
  annotations: {{ $annotations }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-{{ $job }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-{{ $job }}, namespace: {{ quote $.Release.Namespace }}}
{{- end }}
---
{{ include "goosefs.hookJob" (list . "credentials" $events 1 (include "goosefs.credentialsPod" .)) }}
{{- if $issues }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "goosefs.metadata" (list . "renewal") | nindent 2 }}
spec:
  schedule: {{ quote .Values.security.certificates.renewalSchedule }}
  concurrencyPolicy: Replace
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      template:
        {{- include "goosefs.pod" (list . "renewal" .Values.jobs (dict)) | nindent 8 }}
          serviceAccountName: {{ $name }}-renewal
          restartPolicy: Never
          containers:
            {{- include "goosefs.issueCertificates" . | nindent 12 }}
{{- end }}
