{{- $name := include "goosefs.fullname" . }}
{{- $monitoring := .Values.monitoring }}
{{- if $monitoring.podMonitors }}
{{- range $role := compact (list "master" "worker" (ternary "gateway" "" .Values.gateway.enabled)) }}
{{- /* The alerts expect these job names. */}}
{{- $jobs := dict (printf "goosefs-%s" $role) "/metrics" }}
{{- if eq $role "master" }}{{ $_ := set $jobs "doctor" "/metrics/doctor" }}{{ end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "goosefs.metadata" (list $ $role) | nindent 2 }}
    {{- with $monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels:
      {{- include "goosefs.selector" (list $ $role) | nindent 6 }}
  podMetricsEndpoints:
    {{- range $job, $path := $jobs }}
    - port: web
      path: {{ $path }}
      interval: {{ ternary "1m" $monitoring.interval (eq $job "doctor") }}
      # The label `namespace` of a metric names a GooseFS namespace, and must not be replaced by the pod's.
      honorLabels: true
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $job }}}
        - {action: replace, targetLabel: cluster, replacement: {{ $.Release.Namespace }}/{{ $name }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
      {{- if $.Values.security.enabled }}
      scheme: https
      tlsConfig:
        serverName: {{ $role }}.{{ $.Values.security.clusterName }}.goosefs.internal
        ca:
          configMap: {name: {{ $name }}-ca, key: ca.crt}
        cert:
          secret: {name: {{ $name }}-metrics-tls, key: tls.crt}
        keySecret: {name: {{ $name }}-metrics-tls, key: tls.key}
      {{- end }}
    {{- end }}
{{- end }}
{{- end }}
{{- if $monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "goosefs.metadata" (list . "alerts") | nindent 2 }}
    {{- with $monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- .Files.Get "files/alerts.yml" | nindent 2 }}
{{- end }}
