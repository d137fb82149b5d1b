{{- /* Existing Secrets are reused, because old and new pods must trust each other during an upgrade. */}}
{{- if not .Values.insecure }}
{{- if not .Values.users.secretName }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "tollgate.usersSecret" . }}
  labels: {{- include "tollgate.labels" . | nindent 4 }}
{{- with (lookup "v1" "Secret" .Release.Namespace (include "tollgate.usersSecret" .)).data }}
data: {{- toYaml . | nindent 2 }}
{{- else }}
data:
  admin-password: {{ randAlphaNum 32 | b64enc | quote }}
  monitor-name: {{ b64enc "monitor" | quote }}
  monitor-password: {{ randAlphaNum 32 | b64enc | quote }}
{{- end }}
{{- end }}

{{- $secrets := list }}
{{- if not .Values.tls.secretName }}{{ $secrets = append $secrets (include "tollgate.tlsSecret" .) }}{{ end }}
{{- if not .Values.tls.peersSecretName }}{{ $secrets = append $secrets (include "tollgate.peersSecret" .) }}{{ end }}
{{- /* Certificates include localhost for the CLI inside a pod and for port forwarding. */}}
{{- $names := concat (include "tollgate.serviceNames" . | fromJsonArray) (list (print "*." (include "tollgate.podDomain" .)) "localhost") }}
{{- range $secret := $secrets }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ $secret }}
  labels: {{- include "tollgate.labels" $ | nindent 4 }}
{{- with (lookup "v1" "Secret" $.Release.Namespace $secret).data }}
data: {{- toYaml . | nindent 2 }}
{{- else }}
{{- /* Each Secret gets a separate CA, whose private key is discarded. */}}
{{- $authority := genCA (print $secret " authority" | trunc 64) 3650 }}
{{- $certificate := genSignedCert (include "tollgate.name" $) (list "127.0.0.1") $names 3650 $authority }}
data:
  tls.crt: {{ b64enc $certificate.Cert }}
  tls.key: {{ b64enc $certificate.Key }}
  ca.crt: {{ b64enc $authority.Cert }}
{{- end }}
{{- end }}
{{- end }}
