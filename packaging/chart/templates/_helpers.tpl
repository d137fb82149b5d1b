{{/* Name of the StatefulSet and the client Service, truncated to leave space for suffixes. */}}
{{- define "tollgate.name" -}}
{{- ternary .Release.Name (print .Release.Name "-tollgate") (contains "tollgate" .Release.Name) | trunc 50 | trimSuffix "-" -}}
{{- end -}}

{{/* DNS suffix of each pod's fully qualified name. */}}
{{- define "tollgate.podDomain" -}}
{{ include "tollgate.name" . }}-pods.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* DNS names of the client Service, as a JSON array. */}}
{{- define "tollgate.serviceNames" -}}
{{- $name := include "tollgate.name" . -}}
{{- $qualified := print $name "." .Release.Namespace -}}
{{- concat (list $name $qualified (print $qualified ".svc") (print $qualified ".svc." .Values.clusterDomain)) .Values.service.names | toJson -}}
{{- end -}}

{{- define "tollgate.serviceAccount" -}}
{{- $account := .Values.serviceAccount | default dict -}}
{{- $account.name | default (ternary "default" (include "tollgate.name" .) (not $account.create)) -}}
{{- end }}

{{- define "tollgate.usersSecret" -}}
{{ .Values.users.secretName | default (print (include "tollgate.name" .) "-users") }}
{{- end -}}

{{- define "tollgate.tlsSecret" -}}
{{ .Values.tls.secretName | default (print (include "tollgate.name" .) "-tls") }}
{{- end -}}

{{- define "tollgate.peersSecret" -}}
{{ .Values.tls.peersSecretName | default (print (include "tollgate.name" .) "-peers-tls") }}
{{- end -}}

{{- define "tollgate.selector" -}}
app.kubernetes.io/name: tollgate
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "tollgate.labels" -}}
{{ include "tollgate.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{/* Contents of tollgate.toml. It uses only dotted keys, so that extraConfig can extend any table. */}}
{{- define "tollgate.config" -}}
{{- $hosts := list -}}
{{- $seeds := list -}}
{{- range until (int .Values.replicas) -}}
{{- $host := printf "%s-%d.%s" (include "tollgate.name" $) . (include "tollgate.podDomain" $) -}}
{{- $hosts = append $hosts $host -}}
{{- $seeds = append $seeds (print $host ":3021") -}}
{{- end -}}
data_dir = "/var/lib/tollgate/data"
{{- if not (regexMatch `(?m)^\s*compiled_schemas\s*=` (default "" .Values.extraConfig)) }}
compiled_schemas = "auto"
{{- end }}
partitions = {{ int .Values.partitions }}
listen.volt = "0.0.0.0:21212"
listen.http = "0.0.0.0:8080"
listen.kafka = "0.0.0.0:9092"
listen.postgres = "0.0.0.0:5432"
listen.names = {{ concat (include "tollgate.serviceNames" . | fromJsonArray) $hosts | toJson }}
cluster.listen = "0.0.0.0:3021"
cluster.seeds = {{ toJson $seeds }}
{{- if .Values.insecure }}
insecure = true
{{- else }}
cluster.tls.certificate = "/etc/tollgate/peers/tls.crt"
cluster.tls.key = "/etc/tollgate/peers/tls.key"
cluster.tls.ca = "/etc/tollgate/peers/ca.crt"
tls.certificate = "/etc/tollgate/tls/tls.crt"
tls.key = "/etc/tollgate/tls/tls.key"
users = [
  { name = "admin", password_file = "/etc/tollgate/users/admin-password", roles = ["admin"] },
  { name = "monitor", password_file = "/etc/tollgate/users/monitor-password", roles = ["monitor"] },
]
{{- end }}
{{- with .Values.extraConfig }}
{{ . }}
{{- end }}
{{- end -}}
