# The content of walferry.yaml; required. The chart sets admin.listen, and refuses passwords here. See ../example.yaml.
config: {}

# Secrets that exist in the namespace. Each key is a file in all pods: /run/secrets/NAME/KEY.
secrets: []

# As in a container, for all pods: for ${NAME} in config, and for OTEL_* (docs/guides/operate.md).
env: []
envFrom: []

# The chart of a release names that release's image. For a clone, docs/guides/install.md shows how to build one.
image:
  repository: walferry
  tag: "" # the chart's appVersion
  pullPolicy: IfNotPresent
imagePullSecrets: []

# One instance publishes, and the others stand by.
replicas: 2

# More flags of `walferry run`, such as --recover.
args: []

# Longer than drain_timeout.
terminationGracePeriodSeconds: 30

# The admin port has no login: docs/guides/security.md.
adminPort: 9400

resources:
  requests: {cpu: 100m, memory: 64Mi}
  limits: {memory: 256Mi}

# With more than one replica, a drain of nodes leaves one running.
disruptionBudget:
  enabled: true

# `walferry init` runs before each install and upgrade. If it fails, nothing is changed in the cluster.
init:
  enabled: true
  # More flags, such as --backfill or --no-backfill if the table has rows. Those two apply only to a database that is not set up yet.
  installArgs: []
  # {name: SECRET, key: KEY} of an administrator's DSN without a pooler, to create role, table and publication. The job for commands gets it too.
  adminDSN: {}
  # A backfill may need more. Give helm a --timeout to match.
  activeDeadlineSeconds: 240
  resources:
    requests: {cpu: 100m, memory: 64Mi}
    limits: {memory: 512Mi}

# The job in which you run commands while no instance runs: README.md.
command:
  activeDeadlineSeconds: 21600
  resources:
    requests: {cpu: 100m, memory: 64Mi}
    limits: {memory: 512Mi}

# `walferry prune` deletes old rows that are delivered.
prune:
  enabled: false
  schedule: "17 3 * * *"
  keep: 7d
  args: []
  # {name: SECRET, key: KEY} of a DSN of the tables' owner, if walferry's role may not delete. Use no administrator: the tables' triggers run with this role.
  adminDSN: {}
  activeDeadlineSeconds: 21600
  resources:
    requests: {cpu: 100m, memory: 64Mi}
    limits: {memory: 512Mi}

# `walferry reconcile` compares tables and topics. Its job fails if they do not agree.
reconcile:
  enabled: false
  schedule: "17 2 * * *"
  args: []
  activeDeadlineSeconds: 21600
  resources:
    requests: {cpu: 100m, memory: 384Mi}
    limits: {memory: 512Mi}

# These two need the Prometheus Operator. Its selectors may ask for labels.
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}

# The alerts cover every walferry that a Prometheus scrapes: enable them in one release only.
prometheusRule:
  enabled: false
  labels: {}

# A service account that exists, for a login by AWS IAM. walferry does not use Kubernetes' API.
serviceAccountName: ""

# On OpenShift, set the three IDs to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile: {type: RuntimeDefault}

podLabels: {}
podAnnotations: {}

# For the jobs and their pods, where they override podAnnotations.
jobAnnotations: {}

# As in a pod, for all pods. An init container with restartPolicy: Always is a sidecar, such as a database proxy.
initContainers: []
volumes: []
volumeMounts: []

priorityClassName: ""
nodeSelector: {}
tolerations: []

# Of the instances. By default they prefer different nodes.
affinity: {}
