# Headless Service. It publishes pods that are not ready, because they must reach each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tollgate.name" . }}-pods
  labels: {{- include "tollgate.labels" . | nindent 4 }}
    app.kubernetes.io/component: pods
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "tollgate.selector" . | nindent 4 }}
  ports:
    - { name: peers, port: 3021, targetPort: peers }
    - { name: http, port: 8080, targetPort: http }
---
# Client Service. It routes to any ready pod, since every node can serve every request.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tollgate.name" . }}
  labels: {{- include "tollgate.labels" . | nindent 4 }}
  annotations: {{- toYaml .Values.service.annotations | nindent 4 }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "tollgate.selector" . | nindent 4 }}
  ports:
    - { name: volt, port: 21212, targetPort: volt }
    - { name: http, port: 8080, targetPort: http }
    - { name: kafka, port: 9092, targetPort: kafka }
    - { name: postgres, port: 5432, targetPort: postgres }
