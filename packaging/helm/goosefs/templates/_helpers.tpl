{{/* The prefix of all names. It leaves space for the suffixes of CronJobs and StatefulSets. */}}
{{- define "goosefs.fullname" -}}
{{- $name := ternary .Release.Name (printf "%s-goosefs" .Release.Name) (contains "goosefs" .Release.Name) }}
{{- $name = .Values.fullnameOverride | default $name }}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,35}$" $name) }}
{{- fail (printf "%s must start with a letter and have at most 36 letters, digits and hyphens; set fullnameOverride" $name) }}
{{- end }}
{{- $name }}
{{- end }}

{{- define "goosefs.selectorLabels" -}}
app.kubernetes.io/name: goosefs
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{- define "goosefs.labels" -}}
{{ include "goosefs.selectorLabels" . }}
app.kubernetes.io/version: {{ quote .Chart.AppVersion }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The labels that select a component's pods. Takes (list $ COMPONENT). */}}
{{- define "goosefs.selector" -}}
{{ include "goosefs.selectorLabels" (first .) }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* An object's name, namespace and labels. Takes (list $ COMPONENT), or (list $ COMPONENT NAME_SUFFIX). */}}
{{- define "goosefs.metadata" -}}
{{- $ := first . -}}
name: {{ include "goosefs.fullname" $ }}-{{ last . }}
namespace: {{ quote $.Release.Namespace }}
labels:
  {{- include "goosefs.labels" $ | nindent 2 }}
  app.kubernetes.io/component: {{ index . 1 }}
{{- end }}

{{- define "goosefs.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- define "goosefs.pullSecrets" -}}
{{- with .Values.image.pullSecrets -}}
imagePullSecrets:
{{- range . }}
  - name: {{ quote . }}
{{- end }}
{{- end }}
{{- end }}

{{/* A pod's metadata, and the first fields of its spec. Takes (list $ COMPONENT ITS_VALUES EXTRA_ANNOTATIONS). */}}
{{- define "goosefs.pod" -}}
{{- $ := first . }}
{{- $values := index . 2 -}}
metadata:
  labels:
    {{- merge (include "goosefs.selector" (slice . 0 2) | fromYaml) ($values.podLabels | default dict) | toYaml | nindent 4 }}
  annotations: {{ merge (dict) ($values.podAnnotations | default dict) (last .) | toJson }}
spec:
  {{- include "goosefs.podSpec" (list $ $values) | nindent 2 }}
{{- end }}

{{/* Takes (list $ COMPONENT_VALUES). */}}
{{- define "goosefs.podSpec" -}}
enableServiceLinks: false
securityContext: {{ (last .).podSecurityContext | default (first .).Values.podSecurityContext | default dict | toJson }}
{{ include "goosefs.nodeSelector" (last .) }}
{{- range $key, $value := pick (last .) "tolerations" "affinity" "topologySpreadConstraints" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- with include "goosefs.pullSecrets" (first .) }}
{{ . }}
{{- end }}
{{- end }}

{{/* Takes a component's values. */}}
{{- define "goosefs.nodeSelector" -}}
nodeSelector: {{ merge (dict "kubernetes.io/os" "linux") (.nodeSelector | default dict) | toJson }}
{{- end }}

{{/*
A hook's Job. A Job's pod cannot change, so the name ends with its hash, for tools that apply hooks like other objects.
Takes (list $ COMPONENT EVENTS RETRIES POD_TEMPLATE).
*/}}
{{- define "goosefs.hookJob" -}}
{{- $component := index . 1 -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "goosefs.metadata" (list (first .) $component (printf "%s-%.8s" $component (sha256sum (last .)))) | nindent 2 }}
  annotations:
    helm.sh/hook: {{ index . 2 }}
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: {{ index . 3 }}
  activeDeadlineSeconds: 3600
  template:
    {{- last . | nindent 4 }}
{{- end }}

{{/* The names of the masters' claims, as a list. */}}
{{- define "goosefs.claimNames" -}}
{{- range until (int .Values.master.replicas) }}
- metadata-{{ include "goosefs.fullname" $ }}-master-{{ . }}
{{- end }}
{{- end }}

{{/* The default affinity of replicas. Takes (list $ COMPONENT). */}}
{{- define "goosefs.spread" -}}
affinity:
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
      - weight: 100
        podAffinityTerm:
          topologyKey: {{ . }}
          labelSelector:
            matchLabels:
              {{- include "goosefs.selector" $ | nindent 14 }}
      {{- end }}
{{- end }}

{{/* The fields that containers share. It ends with `env`, so that variables can follow. Takes (list $ COMPONENT_VALUES). */}}
{{- define "goosefs.container" -}}
image: {{ include "goosefs.image" (first .) }}
imagePullPolicy: {{ (first .).Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
resources: {{ (last .).resources | default dict | toJson }}
env:
  - name: POD_NAME
    valueFrom: {fieldRef: {fieldPath: metadata.name}}
  {{- range (last .).env }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{/* Runs a script from files/. Values reach it only as arguments and variables. Takes (list $ NAME). */}}
{{- define "goosefs.script" -}}
command:
  - /bin/sh
  - -c
  - |
    {{- (first .).Files.Get (printf "files/%s.sh" (last .)) | trim | nindent 4 }}
  - {{ last . }}
{{- end }}

{{/* The first arguments of `goosefs kubernetes`. */}}
{{- define "goosefs.stepArguments" -}}
- kubernetes
- --name={{ include "goosefs.fullname" . }}
- --masters={{ .Values.master.replicas }}
{{- with .Values.master.restoreFrom }}
- {{ printf "--restore-from=%s" . | quote }}
{{- end }}
{{- end }}

{{/* A server may take an hour to replay its journal or scan its cache. Liveness never depends on other servers. */}}
{{- /* Takes $, or (dict "livenessTimeoutSeconds" SECONDS). */}}
{{- define "goosefs.probes" -}}
startupProbe:
  httpGet: {path: /healthz, port: web}
  periodSeconds: 1
  timeoutSeconds: 5
  failureThreshold: 3600
livenessProbe:
  httpGet: {path: /healthz, port: web}
  periodSeconds: 10
  timeoutSeconds: {{ .livenessTimeoutSeconds | default 5 }}
  failureThreshold: 12
readinessProbe:
  httpGet: {path: /readyz, port: web}
  periodSeconds: 2
  timeoutSeconds: 5
{{- end }}
