apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "goosefs.metadata" (list . "client") | nindent 2 }}
data:
  {{- include "goosefs.siteFile" (list .) | nindent 2 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "goosefs.metadata" (list . "admin") | nindent 2 }}
data:
  {{- include "goosefs.siteFile" (list . (include "goosefs.adminSettings" . | fromYaml)) | nindent 2 }}
