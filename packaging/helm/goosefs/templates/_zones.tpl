{{/* The init container that reads the node's zone. No other container gets its token. Takes (list $ COMPONENT_VALUES). */}}
{{- define "goosefs.zoneContainer" -}}
- name: zone
  {{- include "goosefs.container" . | nindent 2 }}
    - name: NODE_NAME
      valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
  args:
    - kubernetes
    - --name={{ include "goosefs.fullname" (first .) }}
    - --masters={{ (first .).Values.master.replicas }}
    - read-zone
    - --node=$(NODE_NAME)
    - --output=/run/goosefs/zone/name
  volumeMounts:
    {{- include "goosefs.zoneMount" . | nindent 4 }}
    - {name: zone-account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
{{- end }}

{{- define "goosefs.zoneMount" -}}
- {name: zone, mountPath: /run/goosefs/zone}
{{- end }}

{{- define "goosefs.zoneVolumes" -}}
- {name: zone, emptyDir: {}}
- name: zone-account
  projected:
    sources:
      - serviceAccountToken: {path: token}
      - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
      - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
{{- end }}

{{/* Like goosefs.script, with the node's zone in the environment. Takes the script's text. */}}
{{- define "goosefs.scriptInZone" -}}
command:
  - /bin/sh
  - -c
  - |
    if [ -s /run/goosefs/zone/name ]; then
      read -r zone </run/goosefs/zone/name
      export GOOSEFS_ZONE="${GOOSEFS_ZONE:-$zone}"
    fi
    {{- trim . | nindent 4 }}
  - goosefs
{{- end }}
