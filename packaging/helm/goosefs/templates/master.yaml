{{- define "goosefs.masterSettings" -}}
{{ include "goosefs.serverSettings" (list . "master") }}
{{ include "goosefs.adminSettings" . }}
{{- with include "goosefs.audience" . }}
goosefs.security.oidc.k8s.audience: {{ quote . }}
goosefs.security.oidc.k8s.user: k8s_{kubernetes.io/namespace}_{kubernetes.io/serviceaccount/name}
goosefs.security.oidc.k8s.groups: k8s_{kubernetes.io/namespace}
goosefs.security.oidc.k8s.keys.url: https://kubernetes.default.svc/openid/v1/jwks
goosefs.security.oidc.k8s.ca.file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
goosefs.security.oidc.k8s.token.file: /var/run/secrets/kubernetes.io/serviceaccount/token
{{- end }}
goosefs.master.embedded.journal.addresses: {{ include "goosefs.masterAddresses" (list . 9202) }}
goosefs.master.mount.table.root.ufs: {{ include "goosefs.rootUri" . | quote }}
{{- range $key, $value := .Values.rootStore.attributes }}
goosefs.master.mount.table.root.option.{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}

{{- define "goosefs.masterContainer" -}}
{{ include "goosefs.container" (list . .Values.master) }}
  - {name: GOOSEFS_MASTER_HOSTNAME, value: "$(POD_NAME).{{ include "goosefs.masterDomain" . }}"}
  - {name: GOOSEFS_CONFIG_FILE, value: /run/goosefs/goosefs-site.properties}
volumeMounts:
  - {name: metadata, mountPath: /var/lib/goosefs}
  - {name: site, mountPath: /run/goosefs}
  - {name: tmp, mountPath: /tmp}
  {{- if .Values.rootStore.secretName }}
  - {name: root-secret, mountPath: /secrets, readOnly: true}
  {{- end }}
  {{- include "goosefs.clientMount" . | nindent 2 }}
  {{- include "goosefs.storeMounts" . | trim | nindent 2 }}
{{- end }}

{{- $name := include "goosefs.fullname" . }}
{{- $master := list . "master" }}
{{- $settings := include "goosefs.masterSettings" . | fromYaml }}
{{- $site := include "goosefs.siteFile" (list . $settings .Values.properties .Values.master.properties) -}}
# Only its creation time matters: older claims may hold metadata without being marked. It must precede the StatefulSet.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "goosefs.metadata" (list . "master" "installed") | nindent 2 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "goosefs.metadata" $master | nindent 2 }}
data:
  {{- $site | nindent 2 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "goosefs.metadata" $master | nindent 2 }}
spec:
  clusterIP: None
  # A master becomes ready only after it has found the others.
  publishNotReadyAddresses: true
  selector:
    {{- include "goosefs.selector" $master | nindent 4 }}
  ports:
    - {name: rpc, port: 9200}
    - {name: web, port: 9201}
    - {name: raft, port: 9202}
    - {name: internal, port: 9212}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "goosefs.metadata" $master | nindent 2 }}
spec:
  serviceName: {{ $name }}-master
  replicas: {{ .Values.master.replicas }}
  # No master is ready before a majority runs. Updates still replace one at a time, and wait until it has caught up.
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels:
      {{- include "goosefs.selector" $master | nindent 6 }}
  template:
    {{- $annotations := dict "goosefs.io/settings" (sha256sum $site) "kubectl.kubernetes.io/default-container" "master" }}
    {{- include "goosefs.pod" (list . "master" .Values.master $annotations) | nindent 4 }}
      {{- if not .Values.master.affinity }}
      {{- include "goosefs.spread" $master | nindent 6 }}
      {{- end }}
      serviceAccountName: {{ $name }}-master
      terminationGracePeriodSeconds: 60
      initContainers:
        - name: prepare
          {{- include "goosefs.masterContainer" . | nindent 10 }}
          {{- include "goosefs.script" (list . "prepare-master") | nindent 10 }}
          args:
            {{- include "goosefs.stepArguments" . | nindent 12 }}
      containers:
        - name: master
          {{- include "goosefs.masterContainer" . | nindent 10 }}
          {{- include "goosefs.script" (list . "start-master") | nindent 10 }}
          {{- include "goosefs.probes" . | nindent 10 }}
          ports:
            - {name: rpc, containerPort: 9200}
            - {name: web, containerPort: 9201}
            - {name: raft, containerPort: 9202}
            - {name: internal, containerPort: 9212}
      volumes:
        {{- include "goosefs.configVolume" (list . "master" "master" "admin") | nindent 8 }}
              {{- include "goosefs.keySource" . | nindent 14 }}
        - {name: site, emptyDir: {medium: Memory}}
        - {name: tmp, emptyDir: {}}
        {{- if .Values.rootStore.secretName }}
        - name: root-secret
          secret:
            {{- include "goosefs.storeSecret" .Values.rootStore | nindent 12 }}
        {{- end }}
        {{- include "goosefs.storeVolumes" . | trim | nindent 8 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: metadata
        labels: {goosefs.io/cluster: {{ quote $name }}}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.master.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.master.storage.size }}}
