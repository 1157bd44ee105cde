{{- /* Refuses values that the schema accepts, but that would lose data. */}}
{{- range $key := list "goosefs.work.dir" "goosefs.master.journal.folder" "goosefs.master.metastore.dir" }}
{{- range concat (list $.Values $.Values.master $.Values.worker) $.Values.worker.pools }}
{{- if hasKey (.properties | default dict) $key }}
{{- fail (printf "%s cannot be set, because only the chart's own directories are persistent" $key) }}
{{- end }}
{{- end }}
{{- end }}

{{- range $name, $source := .Values.storeVolumes }}
{{- if or (empty $source) (hasKey $source "emptyDir") (hasKey $source "ephemeral") }}
{{- fail (printf "storeVolumes.%s must be shared by all pods, and outlive them" $name) }}
{{- end }}
{{- end }}

{{- /* `helm template` finds nothing here. */}}
{{- $masters := include "goosefs.selector" (list . "master") | fromYaml }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- $name := trimSuffix "-master" .metadata.name }}
{{- if and (deepEqual .spec.selector.matchLabels $masters) (ne $name (include "goosefs.fullname" $)) }}
{{- fail (printf "a new name would replace the cluster with an empty one; set fullnameOverride=%s" $name) }}
{{- end }}
{{- end }}

{{- /* The hook checks the root store once it is recorded. Until then, as after 0.3.0, healthy masters vouch for theirs. */}}
{{- $name := include "goosefs.fullname" . }}
{{- $recorded := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-state" $name) | dig "data" "root-store" "" }}
{{- $ready := lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-master" $name) | dig "status" "readyReplicas" 0 }}
{{- if and (not $recorded) (eq (int $ready) (int .Values.master.replicas)) }}
{{- $site := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-master" $name) | dig "data" "goosefs-site.properties" "" }}
{{- $root := regexFind "table[.]root[.]ufs=.*" $site | trimPrefix "table.root.ufs=" | trimSuffix "/" }}
{{- if and $root (ne $root (include "goosefs.rootUri" . | trimSuffix "/")) }}
{{- fail (printf "the root store %s cannot change; restore rootStore, and add the store to namespaces instead" $root) }}
{{- end }}
{{- end }}
