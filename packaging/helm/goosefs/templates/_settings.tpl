{{/* A value as text. Helm would print a large number in scientific notation. */}}
{{- define "goosefs.text" -}}
{{ ternary . (toJson .) (kindIs "string" .) }}
{{- end }}

{{/* The URI of the root store that the masters get. */}}
{{- define "goosefs.rootUri" -}}
{{- $properties := merge (dict) (.Values.master.properties | default dict) (.Values.properties | default dict) }}
{{- coalesce (get $properties "goosefs.master.mount.table.root.ufs") .Values.rootStore.uri "/mnt/root" }}
{{- end }}

{{/* The domain of the masters' pods. */}}
{{- define "goosefs.masterDomain" -}}
{{ include "goosefs.fullname" . }}-master.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* Takes (list $ PORT). */}}
{{- define "goosefs.masterAddresses" -}}
{{- $root := first . }}
{{- range $ordinal := until (int $root.Values.master.replicas) }}
{{- if $ordinal }},{{ end }}
{{- include "goosefs.fullname" $root }}-master-{{ $ordinal }}.{{ include "goosefs.masterDomain" $root }}:{{ last $ }}
{{- end }}
{{- end }}

{{- define "goosefs.clientSettings" -}}
goosefs.master.rpc.addresses: {{ include "goosefs.masterAddresses" (list . 9200) }}
{{- if .Values.security.enabled }}
goosefs.security.tls.mode: require
goosefs.security.tls.ca.file: /etc/goosefs/ca.crt
goosefs.security.tls.cluster.name: {{ quote .Values.security.clusterName }}
{{- end }}
{{- end }}

{{- define "goosefs.adminSettings" -}}
{{- if .Values.security.enabled }}
goosefs.security.tls.client.certificate.file: /etc/goosefs/admin.crt
goosefs.security.tls.client.key.file: /etc/goosefs/admin.key
{{- end }}
{{- end }}

{{/* The audience of pods' tokens, or nothing if pods cannot log in as their service accounts. */}}
{{- define "goosefs.audience" -}}
{{- if and .Values.security.enabled (.Values.security.serviceAccounts).enabled }}
{{- .Values.security.serviceAccounts.audience | default "goosefs" }}
{{- end }}
{{- end }}

{{/* Takes (list $ ROLE). */}}
{{- define "goosefs.serverSettings" -}}
{{- $role := last . -}}
goosefs.work.dir: /var/lib/goosefs
goosefs.security.secret.key.file: /etc/goosefs/secret.key
{{- with (first .).Values.security }}
{{- if .enabled }}
goosefs.security.superusers: admin
goosefs.security.tls.{{ $role }}.certificate.file: /etc/goosefs/{{ $role }}.crt
goosefs.security.tls.{{ $role }}.key.file: /etc/goosefs/{{ $role }}.key
{{- end }}
{{- end }}
{{- end }}

{{/* A ConfigMap's data with a site file. Takes (list $ SETTINGS...); later maps override earlier ones. */}}
{{- define "goosefs.siteFile" -}}
{{- $settings := include "goosefs.clientSettings" (first .) | fromYaml }}
{{- range rest . }}
{{- range $key, $value := . }}
{{- $_ := set $settings $key $value }}
{{- end }}
{{- end }}
{{- /* The chart's own pods act as `admin`, so a property only adds superusers. */}}
{{- $security := (first .).Values.security }}
{{- $superusers := "goosefs.security.superusers" }}
{{- if and $security.enabled (hasKey $settings $superusers) }}
{{- $listed := get $settings $superusers | include "goosefs.text" | splitList "," }}
{{- $_ := set $settings $superusers (concat (list "admin") $security.superusers $listed | compact | uniq | join ",") }}
{{- end -}}
goosefs-site.properties: |
  {{- range $key, $value := $settings }}
  {{ $key }}={{ include "goosefs.text" $value | replace "\\" "\\\\" }}
  {{- end }}
{{- end }}
