{{- /*
The Deployment applies the values in the ConfigMap, and the Secrets that they name. It also runs without namespaces, to take
back the permissions of the last one. The hook only asks it for a pass with warm-up, and reports the result.
*/}}
{{- define "goosefs.storeValues" -}}
{{- $values := deepCopy (dict "rootStore" .Values.rootStore "namespaces" (.Values.namespaces | default dict)) }}
{{- range $store := append (values $values.namespaces) $values.rootStore }}
{{- range $key, $value := $store.attributes }}
{{- $_ := set $store.attributes $key (include "goosefs.text" $value) }}
{{- end }}
{{- end }}
{{- toPrettyJson $values }}
{{- end }}

{{- define "goosefs.awaitNamespacesPod" -}}
{{- $annotations := dict "goosefs.io/settings" (include "goosefs.storeValues" . | sha256sum) -}}
{{ include "goosefs.pod" (list . "await-namespaces" .Values.jobs $annotations) }}
  serviceAccountName: {{ include "goosefs.fullname" . }}-namespaces
  restartPolicy: Never
  containers:
    - name: await
      {{- include "goosefs.container" (list . .Values.jobs) | nindent 6 }}
      args:
        {{- include "goosefs.stepArguments" . | nindent 8 }}
        - await-namespaces
        - --request=$(POD_NAME)
{{- end }}

{{- $name := include "goosefs.fullname" . }}
{{- $component := list . "namespaces" }}
{{- $secrets := list .Values.rootStore.secretName }}
{{- range .Values.namespaces }}
{{- $secrets = append $secrets .secretName }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "goosefs.metadata" $component | nindent 2 }}
data:
  values.json: |
    {{- include "goosefs.storeValues" . | nindent 4 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "goosefs.metadata" $component | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "goosefs.metadata" $component | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $name }}-namespaces]
    verbs: [get]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $name }}-state]
    verbs: [get, create, patch]
  {{- /* An empty list of names would permit all Secrets. */}}
  {{- with compact $secrets }}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: {{ uniq . | toJson }}
    verbs: [get]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "goosefs.metadata" $component | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-namespaces}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-namespaces, namespace: {{ quote .Release.Namespace }}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "goosefs.metadata" $component | nindent 2 }}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "goosefs.selector" $component | nindent 6 }}
  template:
    {{- $annotations := dict "goosefs.io/settings" (include "goosefs.clientSettings" . | sha256sum) }}
    {{- include "goosefs.pod" (list . "namespaces" .Values.jobs $annotations) | nindent 4 }}
      serviceAccountName: {{ $name }}-namespaces
      containers:
        - name: manager
          {{- include "goosefs.container" (list . .Values.jobs) | nindent 10 }}
          args:
            {{- include "goosefs.stepArguments" . | nindent 12 }}
            - manage-namespaces
          volumeMounts:
            {{- include "goosefs.clientMount" . | nindent 12 }}
      volumes:
        {{- include "goosefs.configVolume" (list . "admin" "admin") | nindent 8 }}
{{- if .Values.namespaces }}
---
{{- $pod := include "goosefs.awaitNamespacesPod" . }}
{{ include "goosefs.hookJob" (list . "await-namespaces" "post-install,post-upgrade,post-rollback" 2 $pod) }}
{{- end }}
