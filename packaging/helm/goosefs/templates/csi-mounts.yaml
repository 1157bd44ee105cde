{{- if .Values.csi.enabled }}
{{- /* A limit without a request also counts as one. */}}
{{- $resources := .Values.csi.mounts.resources | default dict }}
{{- $requests := values ($resources.requests | default dict) }}
{{- range $name, $limit := $resources.limits }}
{{- if not (hasKey ($resources.requests | default dict) $name) }}
{{- $requests = append $requests $limit }}
{{- end }}
{{- end }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  {{- include "goosefs.metadata" (list . "csi-mounts") | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "goosefs.selector" (list . "csi-mounts") | nindent 6 }}
  minReadySeconds: 5
  updateStrategy:
    {{- if without (toStrings $requests) "0" }}
    # On a full node, a second pod with requests would preempt a workload.
    rollingUpdate: {maxSurge: 0, maxUnavailable: 10%}
    {{- else }}
    # The old pod serves until the new one runs, so neither an image pull nor a failed upgrade pauses a volume.
    rollingUpdate: {maxSurge: 10%, maxUnavailable: 0}
    {{- end }}
  template:
    metadata:
      {{- $annotations := dict "goosefs.io/settings" (include "goosefs.clientSettings" . | sha256sum) }}
      {{- include "goosefs.csi.podMetadata" (list . "csi-mounts" $annotations) | nindent 6 }}
    spec:
      {{- include "goosefs.csi.podSpec" . | nindent 6 }}
      securityContext:
        runAsNonRoot: true
        runAsUser: {{ include "goosefs.csi.id" . }}
        runAsGroup: {{ include "goosefs.csi.id" . }}
        seccompProfile: {type: RuntimeDefault}
      {{- if ($.Values.zones).fromNodes }}
      serviceAccountName: {{ include "goosefs.fullname" . }}-zones
      initContainers:
        {{- include "goosefs.zoneContainer" (list $ .Values.csi.mounts) | nindent 8 }}
      {{- end }}
      containers:
        - name: mounts
          image: {{ include "goosefs.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          env:
            - name: GOOSEFS_NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
          {{- if ($.Values.zones).fromNodes }}
          {{- include "goosefs.scriptInZone" `exec goosefs "$@"` | nindent 10 }}
          {{- end }}
          args:
            - csi
            - mounts
            - --state-dir=/state
            - --health=0.0.0.0:9808
            - -Dgoosefs.fuse.spool.dir=/spool
            - -Dgoosefs.fuse.memory.budget={{ .Values.csi.mounts.memoryBudget }}
            # Locks must outlast the replacement of this pod.
            - -Dgoosefs.fuse.session.timeout=2min
            {{- range $key, $value := .Values.csi.mounts.properties }}
            - {{ printf "-D%s=%s" $key (include "goosefs.text" $value) | quote }}
            {{- end }}
          ports: [{name: web, containerPort: 9808}]
          # This pod answers slowly on a busy node, and killing it can fail the writes of its volumes.
          {{- include "goosefs.probes" (dict "livenessTimeoutSeconds" 60) | nindent 10 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources: {{ toJson .Values.csi.mounts.resources }}
          volumeMounts:
            - {name: state, mountPath: /state, readOnly: true}
            - {name: spool, mountPath: /spool}
            {{- include "goosefs.clientMount" . | nindent 12 }}
            {{- include "goosefs.socketMount" . | nindent 12 }}
            {{- if ($.Values.zones).fromNodes }}
            {{- include "goosefs.zoneMount" $ | nindent 12 }}
            {{- end }}
      volumes:
        {{- if ($.Values.zones).fromNodes }}
        {{- include "goosefs.zoneVolumes" $ | nindent 8 }}
        {{- end }}
        {{- include "goosefs.csi.stateVolume" . | nindent 8 }}
        - {name: spool, emptyDir: {}}
        {{- include "goosefs.clientVolume" . | nindent 8 }}
        {{- include "goosefs.socketVolume" . | nindent 8 }}
{{- end }}
