apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tollgate.name" . }}
  labels: {{- include "tollgate.labels" . | nindent 4 }}
data:
  tollgate.toml: | {{- include "tollgate.config" . | nindent 4 }}
