# Three nodes with stable names. Put an image with the `tollgate` program in place of "tollgate:latest", then:
#
#   kubectl apply -f tollgate.yaml
#   kubectl exec tollgate-0 -- tollgate cluster init --config /etc/tollgate/tollgate.toml \
#       --name tollgate-0 --host tollgate-0.tollgate
#
# A pod is ready when it votes and keeps up, so an update restarts the next one only then. A pod whose volume
# comes back empty joins as a new member. The ports have no login: keep others out by a NetworkPolicy.
apiVersion: v1
kind: ConfigMap
metadata:
  name: tollgate
data:
  tollgate.toml: |
    insecure = true
    data_dir = "/var/lib/tollgate/data"

    [listen]
    volt = "0.0.0.0:21212"
    http = "0.0.0.0:8080"
    kafka = "0.0.0.0:9092"
    names = ["tollgate-clients"]

    [cluster]
    listen = "0.0.0.0:3021"
    seeds = ["tollgate-0.tollgate:3021", "tollgate-1.tollgate:3021", "tollgate-2.tollgate:3021"]
---
# Gives the pods their names, before they are ready: they need each other to become so.
apiVersion: v1
kind: Service
metadata:
  name: tollgate
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: tollgate }
  ports:
    - { name: peers, port: 3021 }
---
apiVersion: v1
kind: Service
metadata:
  name: tollgate-clients
spec:
  selector: { app: tollgate }
  ports:
    - { name: volt, port: 21212 }
    - { name: http, port: 8080 }
    - { name: kafka, port: 9092 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tollgate
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: tollgate }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tollgate
spec:
  serviceName: tollgate
  replicas: 3
  # No pod is ready without a majority, so they start together.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: tollgate }
  template:
    metadata:
      labels: { app: tollgate }
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: tollgate }
      containers:
        - name: tollgate
          image: "tollgate:latest"
          command: ["tollgate"]
          args: ["serve", "--config", "/etc/tollgate/tollgate.toml",
                 "--name", "$(POD_NAME)", "--host", "$(POD_NAME).tollgate"]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
          readinessProbe:
            httpGet: { path: /api/v1/health, port: 8080 }
            periodSeconds: 1
          volumeMounts:
            - { name: config, mountPath: /etc/tollgate }
            - { name: data, mountPath: /var/lib/tollgate }
      volumes:
        - name: config
          configMap: { name: tollgate }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 50Gi }
