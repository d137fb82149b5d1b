apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "tollgate.name" . }}
  labels: {{- include "tollgate.labels" . | nindent 4 }}
spec:
  serviceName: {{ include "tollgate.name" . }}-pods
  replicas: {{ .Values.replicas }}
  # Pods start in parallel because readiness requires a quorum. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy: { type: RollingUpdate }
  # Give a restarted pod time to rejoin the client Service before the next pod is stopped.
  minReadySeconds: 5
  selector:
    matchLabels: {{- include "tollgate.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "tollgate.labels" . | nindent 8 }}
        {{- range $key, $value := .Values.podLabels }}
        {{ $key }}: {{ quote $value }}
        {{- end }}
      annotations:
        # Nodes read their configuration only at startup, so a change must restart the pods.
        checksum/config: {{ include "tollgate.config" . | sha256sum | quote }}
        {{- with (.Values.serviceAccount).annotations }}
        # A cloud identity is injected when a pod is created.
        checksum/identity: {{ toJson . | sha256sum | quote }}
        {{- end }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      serviceAccountName: {{ include "tollgate.serviceAccount" . | quote }}
      automountServiceAccountToken: false
      # Service links would add TOLLGATE_* environment variables, which could collide with those of the CLI.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add .Values.drainSeconds 30 }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      {{- if .Values.oneNodePerMachine }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "tollgate.selector" . | nindent 18 }}
      {{- end }}
      {{- range $key, $value := pick .Values "nodeSelector" "tolerations" "topologySpreadConstraints" "priorityClassName" }}
      {{- if $value }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      containers:
        - name: tollgate
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [tollgate]
          args:
            - serve
            - --config=/etc/tollgate/config/tollgate.toml
            - --name=$(POD_NAME)
            - --host=$(POD_NAME).{{ include "tollgate.podDomain" . }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            {{- if not .Values.insecure }}
            # CLI credentials for the preStop hook and `kubectl exec`.
            - { name: TOLLGATE_USER, value: admin }
            - { name: TOLLGATE_PASSWORD_FILE, value: /etc/tollgate/users/admin-password }
            - { name: TOLLGATE_CA_FILE, value: /etc/tollgate/tls/ca.crt }
            {{- end }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - { name: volt, containerPort: 21212 }
            - { name: http, containerPort: 8080 }
            - { name: kafka, containerPort: 9092 }
            - { name: postgres, containerPort: 5432 }
            - { name: peers, containerPort: 3021 }
          # A node is ready when it is a caught-up voter. There is no liveness probe, because a restart does
          # not help a node that is waiting for a quorum or replaying a long write-ahead log.
          readinessProbe:
            httpGet: { path: /api/v1/health, port: http, scheme: {{ ternary "HTTP" "HTTPS" .Values.insecure }} }
            periodSeconds: 1
            timeoutSeconds: 2
            failureThreshold: 3
          {{- if gt (int .Values.replicas) 1 }}
          lifecycle:
            preStop:
              exec:
                command: [tollgate, cluster, drain, "--url=127.0.0.1:8080", "--wait={{ .Values.drainSeconds }}s"]
          {{- end }}
          resources:
            requests: { cpu: {{ quote .Values.cpu }}, memory: {{ int .Values.memoryMiB }}Mi }
            limits: { memory: {{ int .Values.memoryMiB }}Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/tollgate }
            - { name: config, mountPath: /etc/tollgate/config, readOnly: true }
            {{- if not .Values.insecure }}
            - { name: users, mountPath: /etc/tollgate/users, readOnly: true }
            - { name: tls, mountPath: /etc/tollgate/tls, readOnly: true }
            - { name: peers, mountPath: /etc/tollgate/peers, readOnly: true }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - { name: config, configMap: { name: {{ include "tollgate.name" . }} } }
        {{- if not .Values.insecure }}
        - { name: users, secret: { secretName: {{ include "tollgate.usersSecret" . }}, defaultMode: 0440 } }
        - { name: tls, secret: { secretName: {{ include "tollgate.tlsSecret" . }}, defaultMode: 0440 } }
        - { name: peers, secret: { secretName: {{ include "tollgate.peersSecret" . }}, defaultMode: 0440 } }
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.storage.size }} }
