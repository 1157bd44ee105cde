{{- if .Values.csi.enabled }}
{{- $kubelet := clean .Values.csi.kubeletDir }}
{{- $socketDir := printf "%s/plugins/%s" $kubelet .Values.csi.driverName }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  {{- include "goosefs.metadata" (list . "csi-plugin") | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "goosefs.selector" (list . "csi-plugin") | nindent 6 }}
  updateStrategy:
    rollingUpdate: {maxUnavailable: 10%}
  template:
    metadata:
      {{- $annotations := dict "kubectl.kubernetes.io/default-container" "plugin" }}
      {{- include "goosefs.csi.podMetadata" (list . "csi-plugin" $annotations) | nindent 6 }}
    spec:
      {{- include "goosefs.csi.podSpec" . | nindent 6 }}
      securityContext:
        runAsUser: 0
        runAsGroup: {{ include "goosefs.csi.id" . }}
      containers:
        - name: plugin
          image: {{ include "goosefs.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - csi
            - plugin
            - --endpoint=/csi/csi.sock
            - --node-id=$(NODE_NAME)
            - --state-dir=/state
            - --driver-name={{ .Values.csi.driverName }}
            - --max-volumes={{ .Values.csi.maxVolumesPerNode }}
            - --health=0.0.0.0:9808
          ports: [{name: web, containerPort: 9808}]
          {{- include "goosefs.probes" . | nindent 10 }}
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
          securityContext:
            privileged: true
            readOnlyRootFilesystem: true
          resources: {{ toJson .Values.csi.plugin.resources }}
          volumeMounts:
            - {name: csi, mountPath: /csi}
            - {name: state, mountPath: /state}
            - {name: pods, mountPath: "{{ $kubelet }}/pods", mountPropagation: Bidirectional}
        - name: registrar
          image: {{ .Values.csi.registrar.image | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - --csi-address=/csi/csi.sock
            - --kubelet-registration-path={{ $socketDir }}/csi.sock
            - --timeout=30s
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
          resources: {{ toJson .Values.csi.registrar.resources }}
          volumeMounts:
            - {name: csi, mountPath: /csi}
            - {name: registration, mountPath: /registration}
      volumes:
        {{- include "goosefs.csi.stateVolume" . | nindent 8 }}
        - name: csi
          hostPath: {path: {{ quote $socketDir }}, type: DirectoryOrCreate}
        - name: pods
          hostPath: {path: "{{ $kubelet }}/pods", type: Directory}
        - name: registration
          hostPath: {path: "{{ $kubelet }}/plugins_registry", type: Directory}
{{- end }}
