{{/*
The volume behind /etc/goosefs: a site file, the CA and certificates. It ends with `sources`, so that more can follow.
Takes (list $ CONFIG_MAP_SUFFIX CERTIFICATE_HOLDER...).
*/}}
{{- define "goosefs.configVolume" -}}
{{- $name := include "goosefs.fullname" (first .) -}}
- name: config
  projected:
    sources:
      - configMap: {name: {{ $name }}-{{ index . 1 }}}
      {{- if (first .).Values.security.enabled }}
      - configMap:
          name: {{ $name }}-ca
          items: [{key: ca.crt, path: ca.crt}]
      {{- range rest (rest .) }}
      - secret:
          name: {{ $name }}-{{ . }}-tls
          items:
            - {key: tls.crt, path: {{ . }}.crt}
            - {key: tls.key, path: {{ . }}.key, mode: 0440}
      {{- end }}
      {{- end }}
{{- end }}

{{/* The settings of a client that brings its own credential. */}}
{{- define "goosefs.clientVolume" -}}
{{ include "goosefs.configVolume" (list . "client") }}
{{- end }}

{{- define "goosefs.clientMount" -}}
- {name: config, mountPath: /etc/goosefs, readOnly: true}
{{- end }}

{{/* The node's directory of short-circuit sockets. Workers advertise the path, so all pods must mount it alike. */}}
{{- define "goosefs.socketVolume" -}}
- name: sockets
  hostPath:
    path: /run/goosefs-sockets/{{ .Release.Namespace }}/{{ include "goosefs.fullname" . }}
    type: DirectoryOrCreate
{{- end }}

{{- define "goosefs.socketMount" -}}
- {name: sockets, mountPath: /run/goosefs/sockets}
{{- end }}

{{/* A Secret volume's source, with one file per credential. Takes rootStore. */}}
{{- define "goosefs.storeSecret" -}}
secretName: {{ quote .secretName }}
defaultMode: 0440
{{- with .secretKeys }}
items:
  {{- range $property, $key := . }}
  - {key: {{ quote $key }}, path: {{ quote $property }}}
  {{- end }}
{{- end }}
{{- end }}

{{/* The stores of masters and workers. `root` is the default root store, unless storeVolumes has that name. */}}
{{- define "goosefs.storeVolumes" -}}
{{- if not .Values.storeVolumes.root }}
- {name: store-root, emptyDir: {}}
{{- end }}
{{- range $name, $source := .Values.storeVolumes }}
- {{ merge (dict "name" (printf "store-%s" $name)) $source | toJson }}
{{- end }}
{{- end }}

{{- define "goosefs.storeMounts" -}}
{{- if not .Values.storeVolumes.root }}
- {name: store-root, mountPath: /mnt/root, readOnly: true}
{{- end }}
{{- range $name, $_ := .Values.storeVolumes }}
- {name: store-{{ $name }}, mountPath: /mnt/{{ $name }}}
{{- end }}
{{- end }}

{{/* A further source of the config volume. With TLS, only masters need the cluster key. */}}
{{- define "goosefs.keySource" -}}
- secret:
    name: {{ include "goosefs.fullname" . }}-cluster-key
    items: [{key: secret.key, path: secret.key, mode: 0440}]
{{- end }}
