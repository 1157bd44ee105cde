{{- if .Values.gateway.enabled }}
{{- $gateway := list . "gateway" }}
{{- $settings := include "goosefs.serverSettings" $gateway | fromYaml }}
{{- $site := include "goosefs.siteFile" (list . $settings .Values.properties .Values.gateway.properties) -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "goosefs.metadata" $gateway | nindent 2 }}
data:
  {{- $site | nindent 2 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "goosefs.metadata" $gateway | nindent 2 }}
  annotations: {{ toJson .Values.gateway.service.annotations }}
spec:
  type: {{ .Values.gateway.service.type }}
  {{- if and (.Values.zones).fromNodes (semverCompare ">=1.31-0" .Capabilities.KubeVersion.Version) }}
  trafficDistribution: PreferClose
  {{- end }}
  selector:
    {{- include "goosefs.selector" $gateway | nindent 4 }}
  ports:
    - {name: s3, port: 9211}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "goosefs.metadata" $gateway | nindent 2 }}
spec:
  replicas: {{ .Values.gateway.replicas }}
  selector:
    matchLabels:
      {{- include "goosefs.selector" $gateway | nindent 6 }}
  template:
    {{- include "goosefs.pod" (list . "gateway" .Values.gateway (dict "goosefs.io/settings" (sha256sum $site))) | nindent 4 }}
      {{- if not .Values.gateway.affinity }}
      {{- include "goosefs.spread" $gateway | nindent 6 }}
      {{- end }}
      automountServiceAccountToken: false
      {{- if ($.Values.zones).fromNodes }}
      serviceAccountName: {{ include "goosefs.fullname" . }}-zones
      initContainers:
        {{- include "goosefs.zoneContainer" (list $ .Values.gateway) | nindent 8 }}
      {{- end }}
      containers:
        - name: gateway
          {{- include "goosefs.container" (list . .Values.gateway) | nindent 10 }}
          {{- include "goosefs.probes" . | nindent 10 }}
          {{- if ($.Values.zones).fromNodes }}
          {{- include "goosefs.scriptInZone" `exec goosefs "$@"` | nindent 10 }}
          {{- end }}
          args: [proxy]
          ports:
            - {name: web, containerPort: 9211}
          # New connections keep arriving until every node has removed the pod from the Service.
          lifecycle:
            preStop: {exec: {command: [/bin/sleep, "5"]}}
          volumeMounts:
            {{- include "goosefs.clientMount" . | nindent 12 }}
            {{- if ($.Values.zones).fromNodes }}
            {{- include "goosefs.zoneMount" $ | nindent 12 }}
            {{- end }}
      volumes:
        {{- if ($.Values.zones).fromNodes }}
        {{- include "goosefs.zoneVolumes" $ | nindent 8 }}
        {{- end }}
        {{- include "goosefs.configVolume" (list . "gateway" "gateway") | nindent 8 }}
              {{- if not .Values.security.enabled }}
              {{- include "goosefs.keySource" . | nindent 14 }}
              {{- end }}
{{- end }}
