{{- if .Values.monitoring.serviceMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "tollgate.name" . }}
  labels: {{- include "tollgate.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  # Select the headless Service, because it includes pods that are not ready.
  selector:
    matchLabels: {{- include "tollgate.selector" . | nindent 6 }}
      app.kubernetes.io/component: pods
  endpoints:
    - port: http
      interval: 15s
      # The alerts and the dashboard expect one job per cluster.
      relabelings:
        - { action: replace, targetLabel: job, replacement: "{{ .Release.Namespace }}/{{ include "tollgate.name" . }}" }
        - { action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
      {{- if not .Values.insecure }}
      scheme: https
      tlsConfig:
        serverName: {{ include "tollgate.name" . }}.{{ .Release.Namespace }}.svc
        ca:
          secret: { name: {{ include "tollgate.tlsSecret" . }}, key: ca.crt }
      basicAuth:
        username: { name: {{ include "tollgate.usersSecret" . }}, key: monitor-name }
        password: { name: {{ include "tollgate.usersSecret" . }}, key: monitor-password }
      {{- end }}
{{- end }}
{{- if .Values.monitoring.prometheusRule }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "tollgate.name" . }}
  labels: {{- include "tollgate.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec: {{- .Files.Get "monitoring/rules.yaml" | trim | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.grafanaBoard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tollgate.name" . }}-board
  labels: {{- include "tollgate.labels" . | nindent 4 }}
    grafana_dashboard: "1"
data:
  tollgate.json: {{ .Files.Get "monitoring/board.json" | toJson }}
{{- end }}
