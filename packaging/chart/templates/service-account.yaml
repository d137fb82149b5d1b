{{- if (.Values.serviceAccount).create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "tollgate.serviceAccount" . | quote }}
  labels: {{- include "tollgate.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
# Nodes do not call the Kubernetes API. Workload identity mounts a separate token.
automountServiceAccountToken: false
{{- end }}
