{{- if .Values.networkPolicy.enabled }}
{{- $policy := .Values.networkPolicy }}
{{- $own := dict "podSelector" (dict "matchLabels" (include "goosefs.selectorLabels" . | fromYaml)) }}
{{- $masters := dict "podSelector" (dict "matchLabels" (include "goosefs.selector" (list . "master") | fromYaml)) }}
{{- $workers := dict "podSelector" (dict "matchLabels" (include "goosefs.selector" (list . "worker") | fromYaml)) }}
{{- /* Without security, any client can act as any user. */}}
{{- $default := list (dict (ternary "namespaceSelector" "podSelector" .Values.security.enabled) (dict)) }}
{{- /* Each list includes the release's pods. An empty one would admit everybody. */}}
{{- $clients := prepend (ternary $policy.clients $default (hasKey $policy "clients")) $own }}
{{- $monitors := prepend $policy.monitors $own }}
{{- $peers := dict
  "master" (dict "9200" $clients "9201" $monitors "9202" (list $masters) "9212" (list $workers))
  "worker" (dict "9203" $clients "9204" $monitors)
}}
{{- if .Values.gateway.enabled }}
{{- $_ := set $peers "gateway" (dict "9211" (prepend $policy.gatewayClients $own)) }}
{{- end }}
{{- range $component, $ports := $peers }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "goosefs.metadata" (list $ $component) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "goosefs.selector" (list $ $component) | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    {{- range $port, $from := $ports }}
    - ports: [{port: {{ $port }}}]
      from:
        {{- toYaml $from | nindent 8 }}
    {{- end }}
{{- end }}
{{- end }}
