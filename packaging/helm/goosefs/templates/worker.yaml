{{- $name := include "goosefs.fullname" . }}
{{- $seen := dict }}
{{- range $pool := .Values.worker.pools }}
{{- if hasKey $seen $pool.name }}{{ fail (printf "worker.pools has two pools named %s" $pool.name) }}{{ end }}
{{- $_ := set $seen $pool.name true }}
{{- $worker := mergeOverwrite (deepCopy $.Values.worker) $pool (dict "podLabels" (dict "goosefs.io/pool" $pool.name)) }}
{{- /* The node's directories need a fixed owner, even where the platform assigns the ids of other pods. */}}
{{- $security := mergeOverwrite (dict "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001) ($.Values.podSecurityContext | default dict) }}
{{- $_ = set $worker "podSecurityContext" $security }}
{{- $suffix := printf "worker-%s" $pool.name }}
{{- $subdirectory := printf "%s/%s-%s" $.Release.Namespace $name $pool.name }}

{{- /* $directories maps each path in the container to its path on the node, or to nothing if it is in memory. */}}
{{- $directories := dict "/var/lib/goosefs" (printf "%s/%s/work" (clean $worker.hostPath) $subdirectory) }}
{{- $settings := include "goosefs.serverSettings" (list $ "worker") | fromYaml }}
{{- $_ = set $settings "goosefs.worker.shutdown.timeout" (printf "%ds" (int $worker.drainSeconds)) }}
{{- $_ = set $settings "goosefs.worker.tieredstore.levels" (len $worker.tiers) }}
{{- range $level, $tier := $worker.tiers }}
  {{- $paths := list }}
  {{- range $tier.paths | default (list $worker.hostPath) }}
    {{- $path := printf "/cache/%s%s" (lower $tier.medium) (clean . | replace "/" "-") }}
    {{- if hasKey $directories $path }}{{ fail (printf "worker.tiers uses %s twice for %s" . $tier.medium) }}{{ end }}
    {{- $isEmptyDir := and (eq $tier.medium "MEM") (not $tier.paths) }}
    {{- $_ = set $directories $path (ternary "" (printf "%s/%s/%s" (clean .) $subdirectory (lower $tier.medium)) $isEmptyDir) }}
    {{- $paths = append $paths $path }}
  {{- end }}
  {{- range $key, $value := dict "alias" $tier.medium "dirs.quota" $tier.quota "dirs.path" (join "," $paths) }}
    {{- $_ = set $settings (printf "goosefs.worker.tieredstore.level%d.%s" $level $key) $value }}
  {{- end }}
{{- end }}
{{- $mountPaths := keys $directories | sortAlpha }}
{{- $site := include "goosefs.siteFile" (list $ $settings $.Values.properties $worker.properties) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "goosefs.metadata" (list $ "worker" $suffix) | nindent 2 }}
data:
  {{- $site | nindent 2 }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  {{- include "goosefs.metadata" (list $ "worker" $suffix) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "goosefs.selector" (list $ "worker") | nindent 6 }}
      goosefs.io/pool: {{ quote $pool.name }}
  updateStrategy:
    rollingUpdate: {maxUnavailable: {{ $worker.maxUnavailable }}}
  template:
    {{- $annotations := dict "goosefs.io/settings" (sha256sum $site) "kubectl.kubernetes.io/default-container" "worker" }}
    {{- $_ = set $annotations "cluster-autoscaler.kubernetes.io/enable-ds-eviction" "true" }}
    {{- include "goosefs.pod" (list $ "worker" $worker $annotations) | nindent 4 }}
      serviceAccountName: {{ $name }}-worker
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: {{ add $worker.drainSeconds 30 }}
      initContainers:
        # The kubelet creates host directories for root, and does not apply fsGroup to them.
        - name: chown
          image: {{ include "goosefs.image" $ }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          command: [/bin/chown, "{{ int $security.runAsUser }}:{{ int $security.runAsGroup }}"]
          args: {{ append $mountPaths "/run/goosefs/sockets" | toJson }}
          securityContext:
            runAsNonRoot: false
            runAsUser: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL], add: [CHOWN]}
          resources: {{ $worker.resources | default dict | toJson }}
          volumeMounts:
            {{- include "goosefs.socketMount" $ | nindent 12 }}
            {{- range $index, $path := $mountPaths }}
            - {name: directory-{{ $index }}, mountPath: {{ $path }}}
            {{- end }}
        {{- if ($.Values.zones).fromNodes }}
        {{- include "goosefs.zoneContainer" (list $ $worker) | nindent 8 }}
        {{- end }}
      containers:
        - name: worker
          {{- include "goosefs.container" (list $ $worker) | nindent 10 }}
            # The name of a DaemonSet's pod does not resolve.
            - name: GOOSEFS_WORKER_HOSTNAME
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: GOOSEFS_NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: GOOSEFS_WORKER_DATA_SERVER_DOMAIN_SOCKET_ADDRESS
              value: /run/goosefs/sockets/$(POD_NAME).sock
          {{- if ($.Values.zones).fromNodes }}
          {{- include "goosefs.scriptInZone" ($.Files.Get "files/start-worker.sh") | nindent 10 }}
          {{- else }}
          {{- include "goosefs.script" (list $ "start-worker") | nindent 10 }}
          {{- end }}
          {{- include "goosefs.probes" $ | nindent 10 }}
          ports:
            - {name: rpc, containerPort: 9203}
            - {name: web, containerPort: 9204}
          volumeMounts:
            {{- include "goosefs.clientMount" $ | nindent 12 }}
            {{- include "goosefs.socketMount" $ | nindent 12 }}
            {{- include "goosefs.storeMounts" $ | trim | nindent 12 }}
            {{- range $index, $path := $mountPaths }}
            - {name: directory-{{ $index }}, mountPath: {{ $path }}}
            {{- end }}
            {{- if ($.Values.zones).fromNodes }}
            {{- include "goosefs.zoneMount" $ | nindent 12 }}
            {{- end }}
      volumes:
        {{- if ($.Values.zones).fromNodes }}
        {{- include "goosefs.zoneVolumes" $ | nindent 8 }}
        {{- end }}
        {{- include "goosefs.configVolume" (list $ $suffix "worker") | nindent 8 }}
              {{- if not $.Values.security.enabled }}
              {{- include "goosefs.keySource" $ | nindent 14 }}
              {{- end }}
        {{- include "goosefs.socketVolume" $ | nindent 8 }}
        {{- include "goosefs.storeVolumes" $ | trim | nindent 8 }}
        {{- range $index, $path := $mountPaths }}
        - name: directory-{{ $index }}
          {{- with get $directories $path }}
          hostPath: {path: {{ . }}, type: DirectoryOrCreate}
          {{- else }}
          emptyDir: {medium: Memory}
          {{- end }}
        {{- end }}
{{- end }}
