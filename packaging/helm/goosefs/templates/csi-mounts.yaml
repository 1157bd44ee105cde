{{- if .Values.csi.enabled }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  {{- include "goosefs.metadata" (list . "csi-mounts") | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "goosefs.selector" (list . "csi-mounts") | nindent 6 }}
  # The old pod serves until the new one runs, so neither an image pull nor a failed upgrade pauses a volume.
  minReadySeconds: 5
  updateStrategy:
    rollingUpdate: {maxSurge: 10%, maxUnavailable: 0}
  template:
    metadata:
      labels:
        {{- include "goosefs.selector" (list . "csi-mounts") | nindent 8 }}
      annotations:
        goosefs.io/settings: {{ include "goosefs.clientSettings" . | sha256sum | quote }}
        cluster-autoscaler.kubernetes.io/enable-ds-eviction: "false"
    spec:
      {{- include "goosefs.csi.podSpec" . | nindent 6 }}
      securityContext:
        runAsNonRoot: true
        runAsUser: {{ include "goosefs.csi.id" . }}
        runAsGroup: {{ include "goosefs.csi.id" . }}
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: mounts
          image: {{ include "goosefs.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          env:
            - name: GOOSEFS_NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
          args:
            - csi
            - mounts
            - --state-dir=/state
            - -Dgoosefs.fuse.spool.dir=/spool
            - -Dgoosefs.fuse.memory.budget={{ .Values.csi.mounts.memoryBudget }}
            # Locks must outlast the replacement of this pod.
            - -Dgoosefs.fuse.session.timeout=2min
            {{- range $key, $value := .Values.csi.mounts.properties }}
            - {{ printf "-D%s=%s" $key (include "goosefs.text" $value) | quote }}
            {{- end }}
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
      volumes:
        {{- include "goosefs.csi.stateVolume" . | nindent 8 }}
        - {name: spool, emptyDir: {}}
        {{- include "goosefs.clientVolume" . | nindent 8 }}
        {{- include "goosefs.socketVolume" . | nindent 8 }}
{{- end }}
