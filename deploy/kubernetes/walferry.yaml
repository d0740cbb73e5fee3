# walferry for one Postgres cluster. In a release, it names that release's image. For a clone, docs/guides/install.md shows how to build one.
# Before applying this:
#
#   walferry init --config walferry.yaml
#   kubectl create secret generic walferry --from-literal=dsn='postgres://walferry:...@postgres:5432/shop?sslmode=verify-full'
#
# The slot allows one reader: of the two replicas one publishes, the other waits, ready,
# and takes over. Let Postgres notice soon that a node is gone: add
# &options=-c%20wal_sender_timeout%3D10s to the DSN (docs/guides/high-availability.md). walferry keeps
# no state of its own but a checkpoint in Kafka.
#
# A bridge that has halted before an event continues after a decision:
#
#   kubectl exec POD -- walferry dlq show
#
# If the slot is lost, the pods exit with 66 or 67. Scale them to 0, run `walferry repair` where you ran init,
# and scale them up again: see docs/guides/on-call.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: walferry
  labels: {app.kubernetes.io/name: walferry}
data:
  walferry.yaml: |
    databases:
      - name: shop
        dsn_file: /run/secrets/walferry/dsn
        slot: walferry
        publication: walferry
        audit: true
        keep: 7d # delete delivered rows at this age; without it, they stay
        outbox:
          - table: public.outbox
            topic: outbox.event.{aggregatetype}
            headers: {eventType: type}
            time_column: walferry_order # the age of a row; init gives a new table this column and its index
        retain: # WAL that Postgres keeps for `walferry replay`, in the slot walferry_retain
          max_bytes: 1GiB
          max_age: 24h
    kafka:
      brokers: kafka:9092
    admin:
      listen: :9400 # for the kubelet and Prometheus; keep it inside the cluster
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: walferry
  labels: {app.kubernetes.io/name: walferry}
spec:
  replicas: 2
  strategy:
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
  selector:
    matchLabels: {app.kubernetes.io/name: walferry}
  template:
    metadata:
      labels: {app.kubernetes.io/name: walferry}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9400"
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 1
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: {matchLabels: {app.kubernetes.io/name: walferry}}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30 # longer than drain_timeout, 10s
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: walferry
          image: walferry:dev # build and load it: docs/guides/install.md
          args: [run, --config, /etc/walferry/walferry.yaml]
          ports:
            - {name: admin, containerPort: 9400}
          # Liveness asks whether the process works, readiness whether every
          # slot is streaming. Kafka down is no reason to restart the pod.
          livenessProbe:
            httpGet: {path: /healthz, port: admin}
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 256Mi} # one database takes some 70Mi at most, twenty 130Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/walferry, readOnly: true}
            - {name: secret, mountPath: /run/secrets/walferry, readOnly: true}
            - {name: tmp, mountPath: /tmp} # for a repair of many rows, and for many dead letters
      volumes:
        - name: tmp
          emptyDir: {}
        - name: config
          configMap: {name: walferry}
        - name: secret
          secret:
            secretName: walferry
            defaultMode: 0440
